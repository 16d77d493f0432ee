//! Tiering and backups within one cluster.

use ottla_broker::FetchError;
use ottla_metadata::HAS_BUCKET;
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Fault, FaultKind, Feature, SECOND, Scenario};
use ottla_types::{Offset, PartitionId};

fn wait_for_local_retention(cluster: &mut Cluster, id: PartitionId) {
    cluster.wait_until("local retention", |cluster| {
        (1..=3).all(|broker| !cluster.has_file(broker, "t-0/00000000000000000004.log"))
            && cluster.image().remote_log(id).is_some()
    });
}

#[test]
fn uploads_and_backups_catch_up_after_an_outage_of_the_object_store() {
    Scenario::default()
        .with(Feature::Backups)
        .under_load()
        .run(|cluster| {
            cluster.inject(Fault::new(FaultKind::CutBucket, 1, 2 * SECOND));
            cluster.wait_until("a read from the bucket", |cluster| {
                cluster.count("a fetch waited for the bucket") > 0
            });
            assert!(cluster.count("the store was unreachable") > 0);
        });
}

#[test]
fn a_leader_knows_the_end_offset_of_a_leader_epoch_that_is_only_in_the_bucket() {
    Scenario::default()
        .with(Feature::Bucket)
        .catches(Mutant::EpochsOnlyLocal)
        .run(|cluster| {
            let id = cluster.partition();
            let first_epoch = cluster.record(id).leader_epoch();
            cluster.produce_many(id, 2);
            cluster.elect(id, 2);
            cluster.produce_many(id, 16);
            wait_for_local_retention(cluster, id);
            let end = cluster.wait(cluster.broker(2).offset_for_leader_epoch(
                id,
                None,
                first_epoch,
            ));
            assert_eq!(end, Ok(Some((first_epoch, Offset::saturating(2)))));
        });
}

#[test]
fn a_leader_finds_and_keeps_the_uploads_that_a_recovered_quorum_has_missed() {
    Scenario::default()
        .with(Feature::Bucket)
        .with(Feature::TimeRetention)
        .catches(Mutant::NewerManifestIgnored)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.detach_controller();
            cluster.produce_many(id, 18);
            wait_for_local_retention(cluster, id);
            cluster.recover_quorum();
            // Make retention run before the leader can read the bucket.
            for broker in 1..=3 {
                cluster.inject(Fault::new(FaultKind::CutBucket, broker, 4 * SECOND));
            }
            cluster.run_for(10 * SECOND);
            assert_eq!(cluster.consume(id).len(), 18);
        });
}

#[test]
fn a_leader_waits_for_its_uploads_although_the_recovered_quorum_has_never_seen_the_bucket() {
    Scenario::default()
        .with(Feature::Bucket)
        .configure(|config| {
            config.server.remote.as_mut().unwrap().is_writable = false;
            config.declared_configs.remove(HAS_BUCKET);
        })
        .run(|cluster| {
            let id = cluster.partition();
            assert_eq!(cluster.image().bucket, None);
            cluster.detach_controller();
            for broker in 1..=3 {
                cluster.stop(broker);
                cluster.configure(broker, |_| {});
                cluster.start(broker);
                cluster.wait_in_sync(id);
            }
            cluster.produce_many(id, 18);
            wait_for_local_retention(cluster, id);
            cluster.recover_quorum();
            assert_eq!(cluster.image().bucket, None);
            for broker in 1..=3 {
                cluster.inject(Fault::new(FaultKind::CutBucket, broker, 8 * SECOND));
            }
            let leader = cluster.wait_for_leader(id);
            // This error would make a consumer skip the records in the bucket.
            let fetched = cluster.fetch(leader, id, 0);
            assert!(!matches!(fetched, Err(FetchError::OffsetOutOfRange { .. })));
            cluster.run_for(12 * SECOND);
            assert_eq!(cluster.consume(id).len(), 18);
            assert_eq!(cluster.produce(id, "next"), 18);
        });
}

#[test]
fn a_tiered_read_completes_although_one_chunk_fills_the_whole_cache() {
    Scenario::default()
        .with(Feature::Bucket)
        .tune(|params| params.bucket.as_mut().unwrap().cache_bytes = 2_048)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 18);
            wait_for_local_retention(cluster, id);
            assert_eq!(cluster.consume(id).len(), 18);
        });
}

#[test]
fn an_incomplete_restore_point_reuses_nothing_from_one_that_another_broker_has_expired() {
    Scenario::default()
        .with(Feature::Backups)
        .with(Feature::MinIsrOne)
        .tune(|params| params.bucket.as_mut().unwrap().backup_retention_ms = 1_000)
        .tune(|params| params.bucket.as_mut().unwrap().backup_ms = 15_000)
        .run(|cluster| {
            let alone = cluster.create_topic("alone", &[3]);
            cluster.produce_many(alone, 6);
            cluster.run_for(16 * SECOND);
            // Broker 2 takes over the backups between two backups of broker 1, which does not
            // notice.
            cluster.produce_many(alone, 10);
            cluster.isolate(1);
            cluster.run_for(10 * SECOND);
            cluster.repair_network();
            cluster.kill(3);
            cluster.run_for(10 * SECOND);
            assert!(cluster.count("a restore point was incomplete") > 0);
        });
}

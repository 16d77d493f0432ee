//! DeleteRecords across replicas.

use std::path::Path;

use ottla_broker::{Acks, DeleteRecordsError, FetchError, FetchRequest, NotServed};
use ottla_records::BatchBuilder;
use ottla_sim::{Cluster, Feature, SECOND, Scenario, built_batch};
use ottla_types::{BrokerId, Offset, PartitionId, PartitionIndex};

fn log_start(cluster: &Cluster, broker: i32) -> i64 {
    cluster
        .replica(broker, cluster.partition())
        .log_start_offset
        .get()
}

#[test]
fn an_acknowledged_delete_records_request_applies_to_every_replica() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce_many(id, 30);
        assert_eq!(cluster.delete_records(1, id, Some(17)), Ok(17));
        for broker in 1..=3 {
            assert_eq!(log_start(cluster, broker), 17);
        }
        let first_segment = Path::new("/disk0/t-0/00000000000000000000.log");
        cluster.wait_until("the next flush has removed the segment", |cluster| {
            (1..=3).all(|broker| {
                cluster
                    .disk(broker, 0)
                    .files
                    .content(first_segment)
                    .is_none()
            })
        });
        assert_eq!(cluster.consume(id).len(), 13);
        assert!(matches!(
            cluster.fetch(1, id, 16),
            Err(FetchError::OffsetOutOfRange { .. })
        ));
        assert_eq!(cluster.delete_records(1, id, Some(3)), Ok(17));
        let high_watermark = Offset::saturating(30);
        assert_eq!(
            cluster.delete_records(1, id, Some(31)),
            Err(DeleteRecordsError::OffsetOutOfRange { high_watermark })
        );
        assert_eq!(cluster.delete_records(1, id, None), Ok(30));
        cluster.produce(id, "next");
        assert_eq!(cluster.consume(id), ["next"]);
    });
}

#[test]
fn only_the_leader_deletes_records() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "kept");
            let not_leader =
                NotServed::NotLeader(Some((BrokerId(1), cluster.record(id).leader_epoch())));
            for broker in [2, 3] {
                assert_eq!(
                    cluster.delete_records(broker, id, None),
                    Err(not_leader.into())
                );
            }
            let unknown = PartitionId {
                partition: PartitionIndex(7),
                ..id
            };
            assert_eq!(
                cluster.delete_records(1, unknown, None),
                Err(NotServed::UnknownPartition.into())
            );
        });
}

#[test]
fn deleted_records_stay_deleted_after_a_power_loss() {
    Scenario::default().repeat(3).run(|cluster| {
        let id = cluster.partition();
        cluster.produce_many(id, 20);
        assert_eq!(cluster.delete_records(1, id, Some(11)), Ok(11));
        for broker in 1..=3 {
            cluster.cut_power(broker);
        }
        for broker in 1..=3 {
            cluster.start(broker);
            assert_eq!(log_start(cluster, broker), 11);
        }
    });
}

#[test]
fn delete_records_does_not_wait_for_a_fenced_replica_which_applies_it_later() {
    // Delete up to an offset within the fenced replica's log, and then up to one beyond its end.
    for before in [5, 15] {
        Scenario::default().run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            cluster.kill(3);
            cluster.produce_many(id, 10);
            assert_eq!(cluster.delete_records(1, id, Some(before)), Ok(before));
            cluster.start(3);
            cluster.wait_until("the log start", |cluster| log_start(cluster, 3) == before);
        });
    }
}

#[test]
fn delete_records_needs_no_disk_space_but_waits_for_a_live_replica_that_lags() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce_many(id, 5);
        cluster.fill_disk(3, 0, 10_000);
        cluster.run_for(2 * SECOND);
        cluster.produce_many(id, 5);
        assert_eq!(cluster.delete_records(1, id, Some(4)), Ok(4));
        assert_eq!(
            cluster.delete_records(1, id, Some(8)),
            Err(DeleteRecordsError::TimedOut)
        );
        assert_eq!(log_start(cluster, 1), 8);
        cluster.repair_disk(3, 0);
        assert_eq!(cluster.delete_records(1, id, Some(8)), Ok(8));
    });
}

#[test]
fn delete_records_waits_for_an_eligible_leader_replica() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce_many(id, 10);
            cluster.kill(2);
            cluster.wait_for_isr(id, &[1]);
            assert_eq!(
                cluster.delete_records(1, id, Some(8)),
                Err(DeleteRecordsError::TimedOut)
            );
            cluster.start_process(2);
            assert_eq!(cluster.delete_records(1, id, Some(8)), Ok(8));
            assert_eq!(log_start(cluster, 2), 8);
        });
}

#[test]
fn a_log_start_offset_inside_a_batch_is_durable_before_delete_records_responds() {
    Scenario::default()
        .with(Feature::TwoReplicas)
        .with(Feature::MinIsrOne)
        .tune(|params| params.checkpoint_ms = 600_000)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "first");
            cluster.kill(2);
            let mut builder = BatchBuilder::new(1);
            for _ in 0..20 {
                builder.push(1, None, Some(b"value"), &[]);
            }
            assert_eq!(
                cluster.try_produce(1, built_batch(id, builder), Acks::All),
                Ok(1)
            );
            assert_eq!(cluster.delete_records(1, id, Some(15)), Ok(15));
            cluster.start(2);
            cluster.wait_in_sync(id);
            assert_eq!(cluster.delete_records(1, id, Some(15)), Ok(15));
            cluster.kill(1);
            cluster.kill(2);
            cluster.start(2);
            assert_eq!(log_start(cluster, 2), 15);
        });
}

#[test]
fn a_fetch_that_waits_below_the_new_log_start_fails_at_once() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce_many(id, 3);
        let request = FetchRequest {
            min_bytes: 1 << 20,
            ..cluster.fetch_request(1, id, 1)
        };
        let poll = cluster.long_poll(1, request);
        cluster.delete_records(1, id, Some(2)).unwrap();
        assert!(matches!(
            cluster.wait(poll),
            Err(FetchError::OffsetOutOfRange { .. })
        ));
    });
}

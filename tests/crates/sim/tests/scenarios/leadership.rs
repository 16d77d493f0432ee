//! A leader that has been replaced must not answer from its old state.

use ottla_broker::{Acks, FetchError, Isolation, Leadership, NotServed, OffsetQuery, ProduceError};
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Feature, MS, SECOND, Scenario, batch, idempotent_batch};
use ottla_types::{BrokerId, LeaderEpoch, PartitionId};

fn confirms(cluster: &mut Cluster, broker: i32, id: PartitionId, epoch: LeaderEpoch) -> bool {
    let deadline = cluster.deadline(broker, 3 * SECOND);
    cluster.wait(
        cluster
            .broker(broker)
            .confirm_leadership(id, epoch, deadline),
    )
}

/// Elects broker 2 without telling broker 1, which continues as the leader of the old epoch.
fn depose_unnoticed(cluster: &mut Cluster, id: PartitionId) {
    cluster.withhold_metadata(1);
    cluster.elect(id, 2);
    cluster.run_for(100 * MS);
}

#[test]
fn a_former_leader_refuses_writes_and_names_its_successor() {
    Scenario::default()
        .catches(Mutant::EpochNotChecked)
        .run(|cluster| {
            let id = cluster.partition();
            cluster.produce(id, "first");
            cluster.elect(id, 2);
            cluster.wait_in_sync(id);
            let moved =
                NotServed::NotLeader(Some((BrokerId(2), cluster.record(id).leader_epoch())));
            assert_eq!(
                cluster.try_produce(1, batch(id, "late"), Acks::Leader),
                Err(moved.into())
            );
        });
}

#[test]
fn only_the_current_leader_can_confirm_its_leadership() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "first");
        let epoch = cluster.record(id).leader_epoch();
        assert!(confirms(cluster, 1, id, epoch));
        assert!(!confirms(cluster, 1, id, epoch.next()));
        assert!(!confirms(cluster, 2, id, epoch));
        depose_unnoticed(cluster, id);
        assert!(!confirms(cluster, 1, id, epoch));
    });
}

#[test]
fn a_leader_confirms_its_leadership_without_dead_followers_even_below_the_min_isr() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        let epoch = cluster.record(id).leader_epoch();
        for follower in [2, 3] {
            cluster.kill(follower);
            assert!(confirms(cluster, 1, id, epoch));
        }
        cluster.wait_for_isr(id, &[1]);
        assert!(confirms(cluster, 1, id, epoch));
    });
}

#[test]
fn a_deposed_leader_does_not_report_its_stale_log_end() {
    Scenario::default().run(|cluster| {
        let id = cluster.partition();
        let first = idempotent_batch(id, "first", 7, 0);
        assert_eq!(cluster.try_produce(1, first, Acks::All), Ok(0));
        let after_gap = |cluster: &mut Cluster| {
            cluster.try_produce(1, idempotent_batch(id, "late", 7, 5), Acks::All)
        };
        let leader = cluster.broker(1);
        let epoch = cluster.record(id).leader_epoch();
        let end_of_next_epoch = || leader.offset_for_leader_epoch(id, Some(epoch), epoch.next());
        let by_time = |cluster: &mut Cluster| {
            let query = OffsetQuery::Timestamp(i64::MAX);
            let deadline = cluster.deadline(1, 5 * SECOND);
            cluster.wait(leader.list_offset(
                id,
                None,
                query,
                Isolation::ReadUncommitted,
                &ottla_ledger::Tenant::named("client"),
                deadline,
            ))
        };
        assert!(matches!(
            cluster.fetch(1, id, 2),
            Err(FetchError::OffsetOutOfRange { .. })
        ));
        assert_eq!(cluster.wait(end_of_next_epoch()), Ok(None));
        assert_eq!(by_time(cluster), Ok(None));
        assert_eq!(after_gap(cluster), Err(ProduceError::OutOfOrderSequence));

        depose_unnoticed(cluster, id);
        let not_leader = NotServed::NotLeader(None);
        assert_eq!(cluster.fetch(1, id, 2).unwrap_err(), not_leader.into());
        assert_eq!(cluster.wait(end_of_next_epoch()), Err(not_leader.into()));
        assert_eq!(by_time(cluster), Err(not_leader.into()));
        assert_eq!(after_gap(cluster), Err(not_leader.into()));
    });
}

#[test]
fn an_isolated_leader_reports_no_success_for_acks_1_once_it_learns_of_its_successor() {
    Scenario::default().with(Feature::PageMode).run(|cluster| {
        let id = cluster.partition();
        cluster.produce(id, "first");
        cluster.isolate(1);
        cluster.run_for(4 * SECOND);
        assert_ne!(cluster.record(id).leader(), Some(BrokerId(1)));
        let lost = cluster.send(1, batch(id, "lost"), Acks::Leader);
        cluster.run_for(100 * MS);
        cluster.repair_network();
        assert_eq!(cluster.wait(lost), Err(ProduceError::OutcomeUnknown));
    });
}

#[test]
fn a_re_elected_leader_acknowledges_only_the_pending_batches_that_it_still_has() {
    Scenario::default().with(Feature::PageMode).run(|cluster| {
        let id = cluster.partition();
        let kept = cluster.send(1, batch(id, "kept"), Acks::All);
        let kept = cluster.wait(kept).unwrap();
        depose_unnoticed(cluster, id);
        let truncated = cluster.send(1, batch(id, "truncated"), Acks::Leader);
        let truncated = cluster.wait(truncated).unwrap();
        cluster.repair_network();
        assert_eq!(cluster.produce(id, "other"), truncated.base_offset.get());
        cluster.elect(id, 1);
        cluster.wait_in_sync(id);
        for (produced, expected) in [(kept, Leadership::Confirmed), (truncated, Leadership::Lost)] {
            let deadline = cluster.deadline(1, SECOND);
            assert_eq!(
                cluster.wait(cluster.broker(1).check_leadership(id, produced, deadline)),
                expected
            );
        }
    });
}

//! Tests of coordinator failover between two brokers (G-6, P-44).

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use ottla_records::{BatchBuilder, Codec};
use ottla_types::LeaderEpoch;

use super::{client::*, cluster::*, hosting::*};
use crate::groups::{DeleteGroup, GroupError, Groups, GroupsHandle};

struct TwoBrokers {
    cluster: Arc<Cluster>,
    groups: [Groups; 2],
    handles: [GroupsHandle; 2],
}

async fn two() -> TwoBrokers {
    let cluster = Cluster::new();
    cluster.create_topic("t", 10);
    let groups = BROKERS.map(|broker| cluster.host(broker));
    let handles = [groups[0].handle(), groups[1].handle()];
    let deadline = Instant::now() + Duration::from_secs(5);
    eventually(|| handles[0].find_coordinator(GROUP, deadline)).await;
    cluster.lead(BROKERS[0]);
    eventually(|| fetch(&handles[0], "t", 0)).await;
    TwoBrokers {
        cluster,
        groups,
        handles,
    }
}

#[tokio::test]
async fn a_new_coordinator_serves_no_offsets_until_loaded() {
    let TwoBrokers {
        cluster,
        groups,
        handles: [first, second],
    } = two().await;
    let joined = join(&first).await;
    first.call(sync_request(&joined)).await.unwrap();
    cluster.set_followers_lag(true);
    let mut request = commit_request("t", 0, 5);
    request.generation = Some(joined.generation);
    request.member_id = Some(joined.member_id.clone());
    first.call(request).await.unwrap();
    cluster.lead(BROKERS[1]);
    let send = |delay: u64| {
        let second = &second;
        async move {
            sleep(Duration::from_millis(2 * delay)).await;
            fetch(second, "t", 0).await
        }
    };
    for early in join_all((0..20).map(send)).await {
        let rejected = [
            Err(GroupError::CoordinatorLoadInProgress),
            Err(GroupError::NotCoordinator),
        ];
        assert!(rejected.contains(&early), "G-6: {early:?}");
    }
    assert_eq!(
        second.list(|_| true).await,
        Err(GroupError::CoordinatorLoadInProgress)
    );
    assert_eq!(
        second.call(heartbeat_request(&joined)).await,
        Ok(()),
        "heartbeats succeed while loading"
    );
    cluster.set_followers_lag(false);
    let started = Instant::now();
    assert_eq!(eventually(|| fetch(&second, "t", 0)).await, Some(5));
    assert!(started.elapsed() < Duration::from_secs(1), "one round trip");
    for groups in groups {
        groups.stop().await;
    }
}

#[tokio::test]
async fn a_request_waits_while_its_coordinator_is_being_loaded() {
    let TwoBrokers {
        cluster,
        groups,
        handles: [first, second],
    } = two().await;
    let joined = join(&first).await;
    first.call(sync_request(&joined)).await.unwrap();
    cluster.set_followers_lag(true);
    let mut request = commit_request("t", 0, 5);
    request.generation = Some(joined.generation);
    request.member_id = Some(joined.member_id.clone());
    first.call(request.clone()).await.unwrap();
    cluster.lead(BROKERS[1]);
    // Wait until the broker knows that it leads: it accepts heartbeats while loading.
    eventually(|| second.call(heartbeat_request(&joined))).await;
    request.topics[0].partitions[0].offset = 6;
    let (fetched, committed, ()) =
        tokio::join!(fetch(&second, "t", 0), second.call(request), async {
            sleep(Duration::from_millis(100)).await;
            cluster.set_followers_lag(false);
        },);
    assert_eq!(fetched, Ok(Some(5)));
    assert_eq!(committed.unwrap()[0].partitions[0].1, Ok(()));
    for groups in groups {
        groups.stop().await;
    }
}

/// Undecodable batches are skipped, because they would otherwise block the partition permanently
///
#[tokio::test]
async fn undecodable_batches_are_skipped() {
    let TwoBrokers {
        cluster,
        groups,
        handles: [first, second],
    } = two().await;
    let mut too_large = BatchBuilder::new(1).codec(Codec::Zstd);
    too_large.push(1, Some(b"key"), Some(&vec![0; 65 << 20]), &[]);
    cluster.append_foreign(BROKERS[0], &too_large.build()).await;
    let mut junk = BatchBuilder::new(1);
    for _ in 0..3 {
        junk.push(1, None, None, &[]);
    }
    cluster.append_foreign(BROKERS[0], &junk.build()).await;
    assert_eq!(commit(&first, "t", 0, 5).await, Ok(()));
    cluster.lead(BROKERS[1]);
    assert_eq!(eventually(|| fetch(&second, "t", 0)).await, Some(5));
    assert_eq!(commit(&second, "t", 0, 6).await, Ok(()));
    for groups in groups {
        groups.stop().await;
    }
}

#[tokio::test]
async fn a_restarted_broker_replays_the_tail_only_if_its_checkpoint_fits_the_log() {
    let TwoBrokers {
        cluster,
        groups: [one, two],
        handles: [first, _],
    } = two().await;
    for offset in 0..150 {
        let commits = (0..10).map(|partition| commit(&first, "t", partition, offset));
        futures::future::join_all(commits).await;
    }
    let batches = cluster.produced_batches();
    one.stop().await;
    two.stop().await;
    for rewritten in [false, true] {
        if rewritten {
            cluster.rewrite_logs(LeaderEpoch::saturating(77));
        }
        cluster.take_read_batches();
        let restarted = cluster.host(BROKERS[0]);
        let handle = restarted.handle();
        assert_eq!(eventually(|| fetch(&handle, "t", 9)).await, Some(149));
        let read = cluster.take_read_batches();
        let expected = if rewritten { batches } else { 0 };
        assert_eq!(
            read, expected,
            "of {batches} batches, rewritten: {rewritten}"
        );
        restarted.stop().await;
    }
}

/// Clients commit increasing offsets during failovers and append failures. A fetched offset must
/// never be below an acknowledged one.
#[tokio::test]
async fn acknowledged_offsets_survive_repeated_failovers() {
    let TwoBrokers {
        cluster,
        groups,
        handles,
    } = two().await;
    let end = Instant::now() + Duration::from_secs(3);
    let client = |partition: i32| {
        let handles = handles.clone();
        async move {
            let (mut acked, mut acks, mut offset) = (0, 0u32, 0);
            while Instant::now() < end {
                offset += 1;
                for handle in &handles {
                    if commit(handle, "t", partition, offset).await.is_ok() {
                        (acked, acks) = (offset, acks + 1);
                        break;
                    }
                }
                for handle in &handles {
                    if let Ok(stored) = fetch(handle, "t", partition).await {
                        let stored = stored.unwrap_or(0);
                        assert!(stored >= acked, "P-44: {stored} after an ack of {acked}");
                    }
                }
            }
            acks
        }
    };
    let mover = async {
        let mut turn = 0usize;
        while Instant::now() < end {
            let outcome = [
                AppendOutcome::Committed,
                AppendOutcome::Unknown,
                AppendOutcome::Committed,
                AppendOutcome::Rejected,
            ][turn % 4];
            cluster.set_append_outcome(outcome);
            if turn.is_multiple_of(3) {
                cluster.lead(BROKERS[turn / 3 % 2]);
            }
            turn += 1;
            sleep(Duration::from_millis(7)).await;
        }
        cluster.set_append_outcome(AppendOutcome::Committed);
    };
    let clients = futures::future::join_all((0..8).map(client));
    let (acks, ()) = futures::join!(clients, mover);
    assert!(acks.iter().all(|acks| *acks > 50), "{acks:?}");
    for groups in groups {
        groups.stop().await;
    }
}

#[tokio::test]
async fn l3_a_standby_that_missed_a_purged_tombstone_forgets_the_deleted_offset() {
    for restarts in [false, true] {
        let TwoBrokers {
            cluster,
            groups: [one, mut standby],
            handles: [first, second],
        } = two().await;
        // Fail over and back, to be sure that the standby has applied the offset.
        assert_eq!(commit(&first, "t", 0, 5).await, Ok(()));
        cluster.lead(BROKERS[1]);
        assert_eq!(eventually(|| fetch(&second, "t", 0)).await, Some(5));
        cluster.lead(BROKERS[0]);
        eventually(|| fetch(&first, "t", 0)).await;

        cluster.set_followers_lag(true);
        assert_eq!(first.call(DeleteGroup(GROUP.to_owned())).await, Ok(()));
        if restarts {
            standby.stop().await; // The standby stops before it sees the tombstone.
            cluster.purge();
            standby = cluster.host(BROKERS[1]);
        } else {
            cluster.purge();
        }
        assert_eq!(commit(&first, "t", 1, 6).await, Ok(()));
        cluster.set_followers_lag(false);
        cluster.lead(BROKERS[1]);
        let second = standby.handle();
        assert_eq!(eventually(|| fetch(&second, "t", 1)).await, Some(6));
        assert_eq!(
            fetch(&second, "t", 0).await,
            Ok(None),
            "restarts: {restarts}"
        );
        one.stop().await;
        standby.stop().await;
    }
}

#[tokio::test]
async fn p28_a_coordinator_does_not_load_past_a_corrupt_batch() {
    let brokers = two().await;
    let mut builder = BatchBuilder::new(1);
    builder.push(1, None, None, &[]);
    let mut corrupt = builder.build();
    *corrupt.last_mut().unwrap() ^= 1;
    brokers.cluster.take_read_batches();
    brokers.cluster.append_foreign(BROKERS[0], &corrupt).await;
    brokers.cluster.lead(BROKERS[1]);
    let loaded = eventually(|| fetch(&brokers.handles[1], "t", 0));
    let loaded = timeout(Duration::from_secs(1), loaded).await;
    assert!(loaded.is_err(), "{loaded:?}");
    assert!(brokers.cluster.take_read_batches() > 0);
    for groups in brokers.groups {
        groups.stop().await;
    }
}

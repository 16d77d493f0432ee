//! Tests of transactional offset commits whose markers are appended by another coordinator (G-7).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use ottla_broker::AppendCondition;
use ottla_records::end_transaction_marker;
use ottla_types::{ProducerEpoch, ProducerId};

use super::{client::*, cluster::*};
use crate::{WriteTransaction, groups::TxnCommit};

#[tokio::test]
async fn pending_offsets_survive_a_failover_and_take_effect_with_the_marker() {
    let cluster = Cluster::new();
    cluster.create_topic("t", 3);
    let groups = BROKERS.map(|broker| cluster.host(broker));
    let handles = groups.each_ref().map(|groups| groups.handle());
    let deadline = Instant::now() + Duration::from_secs(30);
    eventually(|| handles[0].find_coordinator(GROUP, deadline)).await;
    cluster.lead(BROKERS[0]);
    let (producer_id, producer_epoch) = (ProducerId(7), ProducerEpoch::ZERO);
    let transaction = WriteTransaction {
        producer_id,
        producer_epoch,
        check: AppendCondition::Added,
    };
    let mut visible = None;
    for (offset, commits, leader) in [(1, true, 0), (2, false, 0), (3, true, 0), (4, true, 1)] {
        let (first, request) = (&handles[0], commit_request("t", 0, offset));
        // Plain commits in the same step must not become part of the transaction.
        let (before, pending, after) = tokio::join!(
            commit(first, "t", 1, offset),
            first.call(TxnCommit {
                request,
                transaction
            }),
            commit(first, "t", 2, offset),
        );
        before.and(pending).and(after).unwrap();
        if leader != 0 {
            cluster.lead(BROKERS[leader]);
        }
        for (partition, expected) in [(0, visible), (1, Some(offset)), (2, Some(offset))] {
            assert_eq!(
                eventually(|| fetch(&handles[leader], "t", partition)).await,
                expected
            );
        }
        let marker = end_transaction_marker(0, producer_id, producer_epoch, commits, 0);
        cluster.append_foreign(BROKERS[leader], &marker).await;

        visible = commits.then_some(offset).or(visible);
        while fetch(&handles[leader], "t", 0).await != Ok(visible) {
            assert!(Instant::now() < deadline, "the marker was not applied");
            sleep(Duration::from_millis(1)).await;
        }
    }
}

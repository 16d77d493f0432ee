//! Tests of reads and writes that ask more of the disk than it can do at once
//! (docs/internals/storage.md#slow-work).

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};

use ottla_ledger::Tenant;
use ottla_metadata::{PartitionRecord, StoredPartition};
use ottla_partition::ProduceError;
use ottla_records::{BatchBuilder, BatchHeader};
use ottla_storage::testing::Faults;
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use super::testing::{Rig, batch, id, offsets, on, run_class, run_jobs, topic};
use crate::{FetchPartition, FetchRequest, Isolation, ProduceEntry, Reader, disk::Class};

const RECORD_BYTES: usize = 1_000_000;

/// Returns a test broker with one cached record in topic 1, and 20 records in each of the two
/// partitions of topic 2. The files under the path `uncached` are not in the page cache.
fn with_backlog(uncached: &str) -> Rig {
    let mut rig = Rig::new(|_| {});
    rig.apply(&[topic(1, "live", 1, &on(1)), topic(2, "old", 2, &on(1))].concat());
    let mut builder = BatchBuilder::new(0);
    builder.push(0, None, Some(&vec![0; RECORD_BYTES]), &[]);
    let large = builder.build();
    let ids = [id(2, 0), id(2, 1)]
        .repeat(20)
        .into_iter()
        .chain([id(1, 0)]);
    let request = rig.produce(ids.map(|id| ProduceEntry {
        id,
        header: BatchHeader::parse(&large).unwrap(),
        batch: large.clone(),
        condition: Default::default(),
    }));
    rig.settle();
    offsets(request);
    run_class(&rig.parts.disks[0], Class::Read);
    rig.files.set_faults(Faults {
        uncached: Some(uncached.into()),
        ..Faults::default()
    });
    rig
}

/// A fetch that yields the number of records of each partition.
struct Fetch(BoxFuture<'static, Vec<usize>>);

impl Fetch {
    fn new(rig: &Rig, tenant: &str, ids: &[PartitionId], offset: i64) -> Fetch {
        let broker = rig.parts.handle();
        let partitions = ids.iter().map(|&id| FetchPartition {
            id,
            offset: Offset::saturating(offset),
            max_bytes: 50 << 20,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        });
        let request = FetchRequest {
            partitions: partitions.collect(),
            max_bytes: 50 << 20,
            min_bytes: 1,
            deadline: broker.clock().instant(),
            isolation: Isolation::ReadUncommitted,
            reader: Reader::LeaderConsumer,
            tenant: Some(Tenant::named(tenant)),
        };
        Fetch(Box::pin(async move {
            let results = broker.fetch(request).await.into_iter();
            results
                .map(|fetched| fetched.result.unwrap().records.len() / RECORD_BYTES)
                .collect()
        }))
    }

    /// Runs the fetch until it completes or needs a disk read.
    fn poll(&mut self, rig: &Rig) -> Option<Vec<usize>> {
        self.0.as_mut().now_or_never().or_else(|| {
            run_jobs(&rig.parts.shared.cache_pool);
            self.0.as_mut().now_or_never()
        })
    }

    fn finish(mut self, rig: &Rig) -> Vec<usize> {
        assert_eq!(self.poll(rig), None);
        assert_eq!(run_class(&rig.parts.disks[0], Class::Read), 1);
        self.poll(rig).unwrap()
    }
}

#[test]
fn a_cached_read_skips_the_disk_queue_and_uncached_reads_take_turns() {
    let rig = with_backlog("/data/old-0");
    let tenants = ["greedy", "greedy", "modest"];
    let mut cold = tenants.map(|tenant| Fetch::new(&rig, tenant, &[id(2, 0)], 0));
    assert!(cold.iter_mut().all(|fetch| fetch.poll(&rig).is_none()));
    let mut cached = Fetch::new(&rig, "greedy", &[id(1, 0), id(2, 1)], 0);
    assert_eq!(cached.poll(&rig), Some(vec![1, 20]));
    for _ in 0..2 {
        rig.parts.disks[0].scheduler.take(Class::Read).unwrap()();
    }
    let slice = Some(vec![9]);
    assert_eq!(
        cold.map(|mut fetch| fetch.poll(&rig)),
        [slice.clone(), None, slice]
    );
}

#[test]
fn a_cancelled_fetch_frees_its_state_while_its_disk_read_is_still_queued() {
    let rig = with_backlog("/data/old-0");
    let view = rig.parts.shared.registry.get(id(2, 0)).unwrap().view.load();
    let holders = Arc::strong_count(&view);
    assert_eq!(Fetch::new(&rig, "a", &[id(2, 0)], 0).poll(&rig), None);
    assert_eq!(Arc::strong_count(&view), holders);
}

#[test]
fn a_fetch_that_reads_from_disk_also_returns_its_cached_partitions() {
    let rig = with_backlog("/data/old-0");
    assert_eq!(
        Fetch::new(&rig, "a", &[id(2, 0), id(1, 0)], 0).finish(&rig),
        [9, 1]
    );
}

#[test]
fn uncached_partitions_are_read_in_rotation_although_the_client_keeps_their_order() {
    let rig = with_backlog("/data");
    let fetch = |offset| Fetch::new(&rig, "a", &[id(2, 0), id(2, 1)], offset).finish(&rig);
    let served = std::collections::BTreeSet::from_iter((0..11).map(fetch));
    assert_eq!(served, [vec![9, 0], vec![0, 9]].into());
}

/// Returns a leader whose flush window stays full until `Rig::settle` runs the pending flush.
fn with_full_window() -> Rig {
    let mut rig = Rig::new(|config| {
        config.flush_window_bytes_min = 10;
        config.admission_bytes_max = 1_000;
    });
    rig.apply(&topic(1, "t", 2, &on(1)));
    for sequence in 0..2 {
        let request = rig.produce([batch(id(1, 0), (7, sequence))]);
        rig.step();
        assert_eq!(offsets(request), [i64::from(sequence)]);
    }
    rig
}

#[test]
fn a_producer_faster_than_the_disk_waits_in_order_without_delaying_other_partitions() {
    let mut rig = with_full_window();
    let mut held = rig.produce((2..6).map(|sequence| batch(id(1, 0), (7, sequence))));
    let other = rig.produce([batch(id(1, 1), (7, 0))]);
    rig.step();
    assert_eq!(offsets(other), [0]);
    assert!((&mut held).now_or_never().is_none());
    rig.settle();
    assert_eq!(offsets(held), [2, 3, 4, 5]);
    assert_eq!(rig.parts.shared.held_batches.usage().used, 0);
}

#[test]
fn a_log_takes_no_appends_while_its_flush_queues_for_the_disk() {
    let mut rig = Rig::new(|config| config.flush_window_bytes_min = 10);
    rig.apply(&topic(1, "t", 3, &on(1)));
    // The first flush runs, and the third finds the second one waiting.
    for partition in 0..3 {
        let request = rig.produce([batch(id(1, partition), (7, 0))]);
        rig.step();
        assert_eq!(offsets(request), [0]);
    }
    let mut held = rig.produce([batch(id(1, 2), (7, 1))]);
    rig.step();
    assert!((&mut held).now_or_never().is_none());
    rig.settle();
    assert_eq!(offsets(held), [1]);
}

#[test]
fn batches_of_abandoned_requests_hold_no_more_memory_than_the_budget() {
    let mut rig = with_full_window();
    for sequence in 2..50 {
        drop(rig.produce([batch(id(1, 0), (7, sequence))]));
        rig.step();
        assert!(rig.parts.shared.held_batches.usage().used <= 750);
    }
}

#[test]
fn batches_beyond_the_budget_are_refused_in_order_and_do_not_pass_the_flush_window() {
    let mut rig = with_full_window();
    let refused = rig.produce((2..50).map(|sequence| batch(id(1, 0), (7, sequence))));
    rig.step();
    assert_eq!(
        refused.now_or_never().unwrap(),
        vec![Err(ProduceError::Throttled); 48]
    );
    let later = rig.produce([batch(id(1, 0), (7, 50))]);
    let retried = rig.produce([batch(id(1, 0), (7, 2))]);
    rig.settle();
    assert_eq!(
        later.now_or_never().unwrap(),
        [Err(ProduceError::EarlierBatchRejected)]
    );
    assert_eq!(offsets(retried), [2]);
}

#[test]
fn a_held_batch_does_not_keep_the_rest_of_its_request_in_memory() {
    let mut rig = with_full_window();
    for sequence in 2..4 {
        let mut entry = batch(id(1, 0), (7, sequence));
        let batch_bytes = entry.batch.len();
        entry.batch.resize(1 << 20, 0);
        let rest = entry.batch.split_off(batch_bytes).freeze();
        drop(rig.produce([entry]));
        rig.step();
        assert!(rig.parts.shared.held_batches.usage().used > 0);
        assert!(rest.is_unique());
    }
}

#[test]
fn a_queued_batch_rejected_by_a_leader_change_is_not_overtaken_by_later_batches() {
    let led_by = |leader, epoch| {
        PartitionRecord::try_from(StoredPartition {
            replicas: vec![BrokerId(1), BrokerId(2)],
            leader_epoch: LeaderEpoch::saturating(epoch),
            ..(&on(leader)).into()
        })
        .unwrap()
    };
    let mut rig = with_full_window();
    let first = rig.produce([batch(id(1, 0), (8, 0))]);
    rig.step();
    rig.apply(&topic(1, "t", 2, &led_by(2, 1)));
    assert!(first.now_or_never().unwrap()[0].is_err());
    rig.apply(&topic(1, "t", 2, &led_by(1, 2)));
    let second = rig.produce([batch(id(1, 0), (8, 1))]);
    rig.settle();
    assert_eq!(
        second.now_or_never().unwrap(),
        [Err(ProduceError::EarlierBatchRejected)]
    );
}

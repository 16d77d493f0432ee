//! Finds the open transactions that keep `read_committed` consumers from reading on (KIP-98).

use std::{collections::BTreeMap, ops::Range};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};

use ottla_types::ProducerId;

use super::Admin;
use crate::{
    clock::wall_clock_ms,
    metadata::TopicPartition,
    offsets::{IsolationLevel, OffsetSpec},
};

/// A younger transaction does not count as blocking, because a busy producer always has one open.
const BLOCKING_AGE_MS: i64 = 5_000;

/// An open transaction at which a group's `read_committed` consumers stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockingTransaction {
    /// `None` if no coordinator reports the producer, or without READ on the topic and DESCRIBE on
    /// the transactional id.
    pub transactional_id: Option<String>,
    /// The start in Unix milliseconds, if the coordinator tracks this transaction.
    pub start_time_ms: Option<i64>,
    /// The offsets from the last stable offset to the high watermark.
    pub partitions: BTreeMap<TopicPartition, Range<i64>>,
}

impl Admin {
    /// Returns the offsets from the last stable offset to the high watermark, of those partitions
    /// that have any and whose leader responds. Both are read now.
    pub fn unstable_offsets(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> BoxFuture<'_, BTreeMap<TopicPartition, Range<i64>>> {
        async move {
            // In the other order, records that arrive in between would count as unstable.
            let ends = self.ends(partitions, IsolationLevel::ReadUncommitted).await;
            let known = ends.keys().cloned().collect();
            let stable = self.ends(known, IsolationLevel::ReadCommitted).await;
            let ranges = stable.into_iter().filter_map(|(partition, start)| {
                let end = *ends.get(&partition)?;
                (start < end).then_some((partition, start..end))
            });
            ranges.collect()
        }
        .boxed()
    }

    /// Returns the transactions that block a group with these committed offsets. A partition whose
    /// leader does not respond is left out.
    pub fn blocking_transactions(
        &self,
        committed: BTreeMap<TopicPartition, Option<i64>>,
    ) -> BoxFuture<'_, Vec<BlockingTransaction>> {
        async move {
            let partitions = committed.keys().cloned().collect();
            let mut unstable = self.unstable_offsets(partitions).await;
            // A group that has committed beyond the last stable offset reads uncommitted records.
            unstable.retain(|key, range| committed.get(key) <= Some(&Some(range.start)));
            if unstable.is_empty() {
                return Vec::new();
            }
            let partitions: Vec<TopicPartition> = unstable.keys().cloned().collect();
            let mut producers = self.describe_producers(&partitions).await;
            let mut ids = self.transactional_ids().await;
            let mut by_producer = BTreeMap::<Option<ProducerId>, BlockingTransaction>::new();
            for (partition, range) in unstable {
                let states = producers.remove(&partition).and_then(Result::ok);
                let mut states = states.into_iter().flatten();
                let owner =
                    states.find(|producer| producer.transaction_start_offset == Some(range.start));
                let blocking = by_producer.entry(owner.map(|producer| producer.producer_id));
                blocking.or_default().partitions.insert(partition, range);
            }
            let described = by_producer.into_iter().map(|(producer, mut blocking)| {
                blocking.transactional_id = producer.and_then(|id| ids.remove(&id));
                self.with_start_time(blocking)
            });
            let mut found = join_all(described).await;
            // Drop the transactions that have ended meanwhile.
            let stable = self.ends(partitions, IsolationLevel::ReadCommitted).await;
            let now_ms = wall_clock_ms();
            found.retain_mut(|blocking| {
                let partitions = &mut blocking.partitions;
                partitions.retain(|key, range| stable.get(key) == Some(&range.start));
                let age_ms = blocking.start_time_ms.map(|ms| now_ms.saturating_sub(ms));
                !partitions.is_empty() && age_ms.is_none_or(|age_ms| age_ms >= BLOCKING_AGE_MS)
            });
            found
        }
        .boxed()
    }

    async fn ends(
        &self,
        partitions: Vec<TopicPartition>,
        isolation: IsolationLevel,
    ) -> BTreeMap<TopicPartition, i64> {
        if partitions.is_empty() {
            return BTreeMap::new();
        }
        let wanted = partitions.into_iter().map(|key| (key, OffsetSpec::Latest));
        let listed = self.list_offsets(wanted.collect(), isolation).await;
        let known = listed.into_iter();
        known
            .filter_map(|(key, listed)| Some((key, listed.ok()?.offset?)))
            .collect()
    }

    /// Returns the ids of the coordinators that respond.
    async fn transactional_ids(&self) -> BTreeMap<ProducerId, String> {
        let brokers = self.broker_ids().await.unwrap_or_default().into_iter();
        let listed = join_all(brokers.map(|broker| self.list_transactions_on(broker))).await;
        let rows = listed.into_iter().flatten().flatten();
        rows.map(|(id, listing)| (listing.producer_id, id))
            .collect()
    }

    async fn with_start_time(&self, mut blocking: BlockingTransaction) -> BlockingTransaction {
        if let Some(id) = &blocking.transactional_id
            && let Ok(described) = self.describe_transaction(id).await
            // Otherwise the transaction hangs, and the time is that of a later one (KIP-664).
            && described.partitions.iter().any(|key| blocking.partitions.contains_key(key))
        {
            blocking.start_time_ms = described.start_time_ms;
        }
        blocking
    }
}

//! Finds the open transactions that block `read_committed` consumers (KIP-98).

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

/// Minimum age at which an open transaction counts as blocking. A busy producer almost always has a
/// younger transaction open, which is normal.
const BLOCKING_AGE_MS: i64 = 5_000;

/// An open transaction at which a group's `read_committed` consumers stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockingTransaction {
    /// The transactional id. `None` if no coordinator reports the producer, or if the caller lacks
    /// READ on the topic or DESCRIBE on the transactional id.
    pub transactional_id: Option<String>,
    /// The transaction's start time in Unix milliseconds, if the coordinator tracks this
    /// transaction.
    pub start_time_ms: Option<i64>,
    /// Each blocked partition, with the offset range from its last stable offset to its high
    /// watermark.
    pub partitions: BTreeMap<TopicPartition, Range<i64>>,
}

impl Admin {
    /// Returns each partition's offset range from the last stable offset to the high watermark.
    /// Omits a partition if the range is empty or the leader does not respond.
    pub fn unstable_offsets(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> BoxFuture<'_, BTreeMap<TopicPartition, Range<i64>>> {
        async move {
            // Read the high watermark before the last stable offset. Otherwise records that arrive
            // between the two requests would count as unstable.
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
            // A group that committed past the last stable offset uses `read_uncommitted`, and so is
            // not blocked.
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
            // Drop the transactions that ended during these requests, and those that are too young.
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

    /// Returns the transactional id of each producer id, from all coordinators that respond.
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
            // If the coordinator lists none of the blocked partitions, the transaction is hanging
            // (KIP-664), and the coordinator's start time belongs to a later transaction.
            && described.partitions.iter().any(|key| blocking.partitions.contains_key(key))
        {
            blocking.start_time_ms = described.start_time_ms;
        }
        blocking
    }
}

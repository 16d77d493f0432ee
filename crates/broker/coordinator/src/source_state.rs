//! Rebuilds the groups and transactions of a mirror's source cluster from copies of its internal
//! topics (docs/internals/copies.md#mirrors).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;
use uuid::Uuid;

use ottla_records::{BatchError, BatchHeader, decode_records, end_transaction};
use ottla_types::{PartitionId, PartitionIndex, TopicId};

use crate::{
    OffsetCommitValue, OffsetsRecord,
    codec::{DecodeError, ReadOwned, Reader},
    share::{MirroredShare, ShareRecord},
    transaction::{TxnMetadata, TxnRecord, TxnState},
};

const DECODED_BYTES_MAX: usize = 64 << 20;

/// Estimated memory of an entry without its strings. It includes the entry's share of a map node,
/// and its key in the set of changed entries.
const ENTRY_BYTES: usize = 400;

/// A group, a topic and a partition.
pub type OffsetKey = (String, String, PartitionIndex);
/// A committed offset (`None` for a tombstone), with the log offset of the record that stores it.
type Stored = (i64, Option<OffsetCommitValue>);

/// An internal topic in which the coordinators of a mirror's source keep their state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateTopic {
    Offsets,
    Transactions,
    Shares,
}

impl StateTopic {
    pub const ALL: [StateTopic; 3] = [Self::Offsets, Self::Transactions, Self::Shares];

    pub fn name(self) -> &'static str {
        match self {
            Self::Offsets => "__consumer_offsets",
            Self::Transactions => "__transaction_state",
            Self::Shares => "__share_group_state",
        }
    }

    pub fn named(name: &str) -> Option<StateTopic> {
        Self::ALL.into_iter().find(|topic| topic.name() == name)
    }
}

/// The partitions that the committed offsets in one batch depend on, for a consistent cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inputs {
    /// The offsets were committed in a transaction. They depend on that transaction's partitions,
    /// and on these partitions (topic and index) that they point into. Empty if the batch has no
    /// offsets.
    OfTransaction(Vec<(String, PartitionIndex)>),
    /// The offsets were committed outside a transaction, so they may depend on any partition.
    Unknown,
}

/// Why a batch from a source's internal topic cannot be replayed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error(transparent)]
    Record(#[from] DecodeError),
}

/// The committed offsets, share partitions and transactions of another cluster, which are rebuilt
/// by replaying copies of its internal topics.
#[derive(Debug, Default)]
pub struct SourceState {
    offsets: BTreeMap<OffsetKey, Stored>,
    /// The offsets of each producer's open transaction.
    pending: BTreeMap<i64, BTreeMap<OffsetKey, Stored>>,
    /// The share partitions, by group id and partition id on the source.
    pub shares: BTreeMap<(String, PartitionId), MirroredShare>,
    pub transactions: BTreeMap<String, TxnMetadata>,
    /// The offsets that have changed since the caller last emptied this set.
    pub changed_offsets: BTreeSet<OffsetKey>,
    /// The share partitions that have changed since the caller last emptied this set.
    pub changed_shares: BTreeSet<(String, PartitionId)>,
    /// An upper bound on the estimated memory of the state.
    bytes_bound: usize,
    /// The first group or transactional id that [`SourceState::shrink_to`] has dropped.
    pub dropped: Option<String>,
}

impl SourceState {
    /// Applies the next batch of a partition. Applying a batch again changes nothing.
    ///
    /// # Errors
    /// Fails if the batch is malformed, or has a record of an unsupported version.
    pub fn apply(
        &mut self,
        topic: StateTopic,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), ReplayError> {
        if header.attributes.is_control() {
            if let Some(marker) = end_transaction(batch)?.filter(|_| topic == StateTopic::Offsets) {
                let pending = self.pending.remove(&header.producer_id).unwrap_or_default();
                for (key, stored) in pending.into_iter().filter(|_| marker.commit) {
                    self.store(key, stored);
                }
            }
            return Ok(());
        }
        for record in decode_records(batch, DECODED_BYTES_MAX)? {
            let key = record.key.unwrap_or_default();
            let value = record.value.as_deref();
            self.bytes_bound += ENTRY_BYTES + 2 * (key.len() + value.map_or(0, <[u8]>::len));
            match topic {
                StateTopic::Offsets => self.apply_offset(header, record.offset, &key, value)?,
                StateTopic::Shares => self.apply_kafka_share(&key, value)?,
                StateTopic::Transactions => match TxnRecord::decode(&key, value)? {
                    Some(TxnRecord {
                        transactional_id,
                        value: Some(value),
                    }) => {
                        self.transactions.insert(transactional_id, value);
                    }
                    Some(deleted) => drop(self.transactions.remove(&deleted.transactional_id)),
                    None => {}
                },
            }
        }
        Ok(())
    }

    /// Returns the states of transactions that a batch of `__transaction_state` stores.
    ///
    /// # Errors
    /// Fails as [`SourceState::apply`] does.
    pub fn transactions_in(
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<Vec<TxnMetadata>, ReplayError> {
        let mut found = Vec::new();
        for record in decode_records(batch, DECODED_BYTES_MAX)? {
            let key = record.key.filter(|_| !header.attributes.is_control());
            let decoded = key.map(|key| TxnRecord::decode(&key, record.value.as_deref()));
            let value = decoded
                .transpose()?
                .flatten()
                .and_then(|decoded| decoded.value);
            found.extend(value);
        }
        Ok(found)
    }

    /// Returns the partitions that the committed offsets or share states in a batch depend on.
    ///
    /// # Errors
    /// Fails as [`SourceState::apply`] does.
    pub fn inputs_in(
        topic: StateTopic,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<Inputs, ReplayError> {
        let mut state = SourceState::default();
        state.apply(topic, header, batch)?;
        if topic == StateTopic::Shares || !state.offsets.is_empty() || !state.shares.is_empty() {
            return Ok(Inputs::Unknown);
        }
        let keys = state.pending.into_values().flat_map(BTreeMap::into_keys);
        Ok(Inputs::OfTransaction(
            keys.map(|(_, topic, index)| (topic, index)).collect(),
        ))
    }

    /// Returns the transactions that are committed, but may lack markers.
    pub fn committing(&self) -> impl Iterator<Item = &TxnMetadata> {
        self.transactions
            .values()
            .filter(|transaction| transaction.state == TxnState::PrepareCommit)
    }

    /// Applies the pending offsets of transactions that are committed but lack their markers, and
    /// marks all state as changed.
    pub fn finish(&mut self) {
        for producer in Vec::from_iter(
            self.committing()
                .map(|transaction| transaction.producer.id.get()),
        ) {
            for (key, stored) in self.pending.remove(&producer).unwrap_or_default() {
                self.store(key, stored);
            }
        }
        self.mark_changed();
    }

    pub fn mark_changed(&mut self) {
        self.changed_offsets.extend(self.offsets.keys().cloned());
        self.changed_shares.extend(self.shares.keys().cloned());
    }

    /// Marks the offsets and share partitions of these groups as changed.
    pub fn mark_groups_changed(&mut self, groups: &BTreeSet<String>) {
        if groups.is_empty() {
            return;
        }
        self.changed_offsets.extend(
            self.offsets
                .keys()
                .filter(|(id, ..)| groups.contains(id))
                .cloned(),
        );
        self.changed_shares.extend(
            self.shares
                .keys()
                .filter(|(id, _)| groups.contains(id))
                .cloned(),
        );
    }

    /// Drops the largest groups and idle transactional ids until the state takes about `bytes_max`
    /// or less. Most calls return at once, because a running estimate is below the limit.
    pub fn shrink_to(&mut self, bytes_max: usize) {
        if self.bytes_bound / 9 * 8 <= bytes_max {
            return;
        }
        let mut sizes = Vec::from_iter(self.sizes());
        let mut bytes = sizes.iter().map(|(_, size)| size).sum::<usize>();
        let mut ids = BTreeSet::new();
        sizes.sort_by_key(|&(_, size)| size);
        while let Some((id, size)) = sizes.pop().filter(|_| bytes > bytes_max) {
            bytes -= size;
            ids.insert(id.to_owned());
        }
        self.bytes_bound = bytes;
        for offsets in self.pending.values_mut().chain([&mut self.offsets]) {
            offsets.retain(|(id, ..), _| !ids.contains(id));
        }
        self.changed_offsets.retain(|(id, ..)| !ids.contains(id));
        self.shares.retain(|(id, _), _| !ids.contains(id));
        self.changed_shares.retain(|(id, _)| !ids.contains(id));
        self.transactions
            .retain(|id, transaction| !(ids.contains(id) && is_idle(transaction)));
        self.dropped = self.dropped.take().or(ids.pop_first());
    }

    /// Estimates the memory of each group and idle transactional id, in bytes.
    fn sizes(&self) -> BTreeMap<&str, usize> {
        let offsets = self.offsets.iter().chain(self.pending.values().flatten());
        let offsets = offsets.map(|((id, topic, _), (_, value))| {
            (
                id,
                topic.len() + value.as_ref().map_or(0, |value| value.metadata.len()),
            )
        });
        let shares = self
            .shares
            .iter()
            .map(|((id, _), share)| (id, share.size_bytes()));
        let idle = self
            .transactions
            .iter()
            .filter(|(_, transaction)| is_idle(transaction));
        let mut sizes = BTreeMap::new();
        for (id, bytes) in offsets.chain(shares).chain(idle.map(|(id, _)| (id, 0))) {
            *sizes.entry(id.as_str()).or_default() += ENTRY_BYTES + 2 * (id.len() + bytes);
        }
        sizes
    }

    pub fn offset(&self, key: &OffsetKey) -> Option<&OffsetCommitValue> {
        self.offsets.get(key)?.1.as_ref()
    }

    fn apply_offset(
        &mut self,
        header: &BatchHeader,
        at: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        // Skip the records of group members without decoding them. A mirror does not need them, and
        // their versions differ between releases.
        if !matches!({ key }.try_get_i16()?, 0 | 1 | ShareRecord::KEY_TYPE) {
            return Ok(());
        }
        match OffsetsRecord::decode(key, value)? {
            Some(OffsetsRecord::Offset {
                group_id,
                topic,
                partition,
                value,
            }) => {
                let key = (group_id, topic, partition);
                if header.attributes.is_transactional() {
                    let pending = self.pending.entry(header.producer_id).or_default();
                    pending.insert(key, (at, value));
                } else {
                    self.store(key, (at, value));
                }
            }
            Some(OffsetsRecord::Share(record)) => {
                self.store_share(
                    record.group_id,
                    record.partition,
                    record.value.map(Into::into),
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn store(&mut self, key: OffsetKey, (at, value): Stored) {
        let before = self.offsets.get(&key);
        // As in Kafka, a transaction's offset does not replace one that was written after it.
        if before.is_some_and(|&(stored_at, _)| stored_at > at) {
            return;
        }
        let content = |commit: &OffsetCommitValue| {
            (commit.offset, commit.leader_epoch, commit.metadata.clone())
        };
        if before.and_then(|(_, stored)| stored.as_ref()).map(content)
            != value.as_ref().map(content)
        {
            self.changed_offsets.insert(key.clone());
        }
        match value {
            Some(_) => self.offsets.insert(key, (at, value)),
            None => self.offsets.remove(&key),
        };
    }

    fn apply_kafka_share(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        let mut key = Reader::new(key, false);
        let kind @ (0 | 1) = key.buf.try_get_i16()? else {
            return Ok(());
        };
        let group_id = key.string()?;
        let topic_id = Uuid::from_u128(key.buf.try_get_u128()?);
        let id = PartitionId {
            topic_id: TopicId::new(topic_id).ok_or(DecodeError::Malformed("topic id"))?,
            partition: PartitionIndex(key.buf.try_get_i32()?),
        };
        let key = (group_id, id);
        let share =
            value.map(|value| MirroredShare::from_kafka(self.shares.get(&key), kind == 0, value));
        let (group_id, id) = key;
        self.store_share(group_id, id, share.transpose()?.flatten());
        Ok(())
    }

    fn store_share(
        &mut self,
        group_id: String,
        partition: PartitionId,
        share: Option<MirroredShare>,
    ) {
        let key = (group_id, partition);
        if self.shares.get(&key) != share.as_ref() {
            self.changed_shares.insert(key.clone());
            match share {
                Some(share) => self.shares.insert(key, share),
                None => self.shares.remove(&key),
            };
        }
    }
}

/// Returns whether a transactional id has no unfinished transaction. Only such ids may be dropped,
/// because consistent cuts and the promotion depend on the ids with an unfinished transaction.
fn is_idle(transaction: &TxnMetadata) -> bool {
    transaction.partition_names().next().is_none()
}

//! The durable state of a share partition, its record in `__consumer_offsets`, and the call with
//! which partition leaders load and store it.

use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

use super::window::{RecordState, Window};
use crate::codec::{DecodeError, EncodeError, ReadOwned, Reader, put_bytes, put_string};

/// The identity of a share partition between two offset resets: the coordinator's leader epoch
/// and a counter within it. It is never reused, not even after the group was deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateEpoch(pub LeaderEpoch, pub i64);

/// A complete snapshot of a share partition, without its locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareState {
    pub state_epoch: StateEpoch,
    /// The epoch of the last partition leader that loaded the state. Only that leader may store.
    pub leader_epoch: LeaderEpoch,
    /// Increases with every change, so that a delayed snapshot cannot replace a newer snapshot.
    pub version: i64,
    /// All records below this offset are acknowledged or archived.
    pub start_offset: Offset,
    /// The topic's partition count when the group began to read the topic; 0 if it is unknown.
    pub first_partition_count: i32,
    /// The encoded states of the records from the start offset on.
    pub runs: Bytes,
}

impl ShareState {
    pub(crate) fn runs_bytes(&self) -> usize {
        self.runs.len()
    }

    /// Returns the number of offsets in `log`, a partition's readable range, that are neither
    /// acknowledged nor archived (KIP-1226).
    pub fn lag(&self, log: std::ops::Range<Offset>) -> i64 {
        Window::decode(self.start_offset, &self.runs)
            .runs(log)
            .filter(|(_, state)| *state != RecordState::Finished)
            .map(|(offsets, _)| offsets.end.since(offsets.start))
            .sum()
    }
}

/// A partition leader's call to the group coordinator. Repeating it is safe.
#[derive(Clone, Debug)]
pub struct SyncShareState {
    pub group_id: String,
    /// The partitions to load or store. The response has one [`SyncResult`] for each, in order.
    pub items: Vec<(PartitionId, SyncItem)>,
}

/// What a partition leader asks the group coordinator to do with the state of one share partition.
#[derive(Clone, Debug)]
pub enum SyncItem {
    /// Fences earlier leader epochs and returns the state. If there is no state yet, it starts at
    /// the given offset, or at 0 if the partition was added after the group began to read its
    /// topic.
    Load(LeaderEpoch, Offset),
    /// Stores a snapshot. If its version is already stored, this only confirms that the caller
    /// still owns the share partition.
    Store(ShareState),
}

/// The group coordinator's response to one [`SyncItem`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncResult {
    /// The caller owns this committed state.
    Loaded(ShareState),
    /// The snapshot is committed, and the caller still owns the state.
    Stored,
    /// The caller must discard its state.
    Fenced,
}

/// The record in `__consumer_offsets` that holds a group's state of one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareRecord {
    pub group_id: String,
    pub partition: PartitionId,
    /// The state; `None` for a tombstone.
    pub value: Option<ShareState>,
}

impl ShareRecord {
    /// The record's key type. It is far above Kafka's types, and Kafka's tools skip it.
    pub(crate) const KEY_TYPE: i16 = 10_932;

    /// Appends the key to `key` and returns the value.
    pub(crate) fn encode(&self, key: &mut Vec<u8>) -> Result<Option<Vec<u8>>, EncodeError> {
        key.put_i16(ShareRecord::KEY_TYPE);
        put_string(key, &self.group_id)?;
        key.put_u128(self.partition.topic_id.uuid().as_u128());
        key.put_i32(self.partition.partition.get());
        let Some(state) = &self.value else {
            return Ok(None);
        };
        let mut value = Vec::with_capacity(42 + state.runs.len());
        value.put_i16(0);
        value.put_i32(state.state_epoch.0.get());
        value.put_i64(state.state_epoch.1);
        value.put_i32(state.leader_epoch.get());
        value.put_i64(state.version);
        value.put_i64(state.start_offset.get());
        put_bytes(&mut value, &state.runs)?;
        value.put_i32(state.first_partition_count);
        Ok(Some(value))
    }

    /// Decodes a record whose key type has been read.
    pub(crate) fn decode(
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Result<ShareRecord, DecodeError> {
        Ok(ShareRecord {
            group_id: key.string()?,
            partition: PartitionId {
                topic_id: TopicId::new(Uuid::from_u128(key.buf.try_get_u128()?))
                    .ok_or(DecodeError::Malformed("topic id"))?,
                partition: PartitionIndex(key.buf.try_get_i32()?),
            },
            value: value.map(decode_state).transpose()?,
        })
    }
}

fn decode_state(value: &[u8]) -> Result<ShareState, DecodeError> {
    let mut value = Reader::new(value, false);
    let version = value.buf.try_get_i16()?;
    if version != 0 {
        return Err(DecodeError::UnsupportedVersion {
            value: "ShareState",
            version,
            newest: 0,
        });
    }
    Ok(ShareState {
        state_epoch: StateEpoch(
            LeaderEpoch::saturating(value.buf.try_get_i32()?),
            value.buf.try_get_i64()?,
        ),
        leader_epoch: LeaderEpoch::saturating(value.buf.try_get_i32()?),
        version: value.buf.try_get_i64()?,
        start_offset: Offset::saturating(value.buf.try_get_i64()?),
        runs: value.bytes()?,
        first_partition_count: value.buf.try_get_i32().unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::share::api::DeadLetterCause::{DeliveryLimit, Rejected};

    #[test]
    fn golden_share_record() {
        let offset = Offset::saturating;
        let mut window = Window::decode(offset(5), &[]);
        window.set(offset(5)..offset(6), RecordState::Available(1));
        window.set(offset(6)..offset(300), RecordState::Finished);
        window.set(
            offset(300)..offset(301),
            RecordState::Archiving(2, Rejected),
        );
        window.set(
            offset(301)..offset(302),
            RecordState::Archiving(3, DeliveryLimit),
        );
        let record = ShareRecord {
            group_id: "g".to_owned(),
            partition: PartitionId {
                topic_id: TopicId::new(Uuid::from_u128(8)).unwrap(),
                partition: PartitionIndex(7),
            },
            value: Some(ShareState {
                state_epoch: StateEpoch(LeaderEpoch::saturating(1), 2),
                leader_epoch: LeaderEpoch::saturating(3),
                version: 4,
                start_offset: offset(5),
                first_partition_count: 6,
                runs: window.encode(),
            }),
        };
        let mut key = Vec::new();
        let value = record.encode(&mut key).unwrap().unwrap();
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            "share-record",
            &[key, value].concat(),
        );
    }
}

//! The block encoding of the replica stream: the appends, offsets or acknowledgements of many
//! partitions as rows of a fixed size (docs/internals/replication.md#blocks).
//!
//! A row costs far less to encode and decode than a message such as a [`Frame`].
//! `proto/replication.proto` has the layouts.

use bytes::{Buf as _, BufMut as _, Bytes};
use uuid::Uuid;

use ottla_types::{
    ConfirmationRound, LeaderEpoch, Offset, PartitionId, PartitionIndex, SubscriptionId, TopicId,
};

use crate::{
    convert,
    replication::{FollowerMessage, Frame, LeaderMessage},
};

const ENTRY_BYTES: usize = 60;
const ACK_BYTES: usize = 73;

const NO_SPACE: u8 = 1;
const STALLED: u8 = 2;

/// One subscription of a follower to a partition. Rows of any other subscription have no effect
/// (guarantee `epoch-fencing`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscription {
    pub id: PartitionId,
    pub leader_epoch: LeaderEpoch,
    pub number: SubscriptionId,
}

/// A leader's offsets for one partition, optionally with new batches. See [`Frame`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub subscription: Subscription,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    pub confirm: ConfirmationRound,
    /// How many of the next elements of the block's records belong to this partition.
    pub record_buffers: usize,
}

/// A follower's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub subscription: Subscription,
    pub log_end_offset: Offset,
    pub flushed_offset: Offset,
    /// The follower's persisted log start offset.
    pub log_start_offset: Option<Offset>,
    /// The first offset that the follower serves to consumers (KIP-392), if it serves any.
    pub serves_from: Option<Offset>,
    /// The highest leadership confirmation round received in this subscription. It proves that the
    /// follower was still in this leader epoch when that round began.
    pub confirm: ConfirmationRound,
    /// The follower's disk is full, so it should leave the ISR.
    pub no_space: bool,
    /// The follower's disk is demoted. The leader removes it from the ISR if enough members remain.
    pub stalled: bool,
}

impl LeaderMessage {
    /// Creates a message of `frames` followed by `entries`, which share `records` in their order.
    pub fn new(frames: Vec<Frame>, entries: &[Entry], records: Vec<Bytes>) -> LeaderMessage {
        LeaderMessage {
            frames,
            block: join_rows(entries.iter().map(Entry::encode)),
            block_records: records,
        }
    }

    /// Decodes the block. Returns `None` if it is malformed, or does not match the message's
    /// records.
    pub fn entries(&self) -> Option<Vec<Entry>> {
        let (rows, []) = self.block.as_chunks() else {
            return None;
        };
        let mut entries = Vec::with_capacity(rows.len());
        let mut buffers_left = self.block_records.len();
        for row in rows {
            let entry = Entry::decode(row)?;
            buffers_left = buffers_left.checked_sub(entry.record_buffers)?;
            entries.push(entry);
        }
        (buffers_left == 0).then_some(entries)
    }
}

impl FollowerMessage {
    /// Creates a message with only these acknowledgements.
    pub fn with_progress(progress: impl Iterator<Item = Progress>) -> FollowerMessage {
        FollowerMessage {
            ack_block: join_rows(progress.map(Progress::encode)),
            ..FollowerMessage::default()
        }
    }

    /// Returns the acknowledgements, and skips the malformed ones.
    pub fn progress(&self) -> Vec<Progress> {
        let rows = match self.ack_block.as_chunks() {
            (rows, []) => rows,
            _ => &[],
        };
        let mut progress = Vec::with_capacity(rows.len());
        progress.extend(rows.iter().filter_map(Progress::decode));
        progress
    }
}

fn join_rows<const BYTES: usize>(rows: impl Iterator<Item = [u8; BYTES]>) -> Bytes {
    Vec::from_iter(rows).into_flattened().into()
}

impl Subscription {
    #[inline]
    fn encode(&self, row: &mut &mut [u8]) {
        row.put_slice(self.id.topic_id.uuid().as_bytes());
        row.put_i32_le(self.id.partition.get());
        row.put_i32_le(self.leader_epoch.get());
        row.put_u64_le(self.number.0);
    }

    #[inline]
    fn decode(row: &mut &[u8]) -> Option<Subscription> {
        Some(Subscription {
            id: PartitionId {
                topic_id: TopicId::new(Uuid::from_u128(row.get_u128()))?,
                partition: PartitionIndex::new(row.get_i32_le())?,
            },
            leader_epoch: LeaderEpoch::new(row.get_i32_le())?,
            number: SubscriptionId(row.get_u64_le()),
        })
    }
}

impl Entry {
    /// Returns the frame with the same offsets and no records.
    pub fn to_frame(self) -> Frame {
        Frame {
            topic_id: convert::uuid_bytes(self.subscription.id.topic_id.uuid()),
            partition: self.subscription.id.partition.get(),
            leader_epoch: self.subscription.leader_epoch.get(),
            subscription: self.subscription.number.0,
            high_watermark: self.high_watermark.get(),
            log_start_offset: self.log_start_offset.get(),
            confirm: self.confirm.0,
            ..Frame::default()
        }
    }

    fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        let mut row = &mut bytes[..];
        self.subscription.encode(&mut row);
        row.put_i64_le(self.high_watermark.get());
        row.put_i64_le(self.log_start_offset.get());
        row.put_u64_le(self.confirm.0);
        row.put_uint_le(self.record_buffers as u64, 4);
        bytes
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<Entry> {
        let mut row = &bytes[..];
        Some(Entry {
            subscription: Subscription::decode(&mut row)?,
            high_watermark: Offset::new(row.get_i64_le())?,
            log_start_offset: Offset::new(row.get_i64_le())?,
            confirm: ConfirmationRound(row.get_u64_le()),
            record_buffers: row.get_u32_le() as usize,
        })
    }
}

impl Progress {
    fn encode(self) -> [u8; ACK_BYTES] {
        let mut bytes = [0; ACK_BYTES];
        let mut row = &mut bytes[..];
        self.subscription.encode(&mut row);
        row.put_i64_le(self.log_end_offset.get());
        row.put_i64_le(self.flushed_offset.get());
        row.put_i64_le(self.log_start_offset.map_or(-1, Offset::get));
        row.put_i64_le(self.serves_from.map_or(-1, Offset::get));
        row.put_u64_le(self.confirm.0);
        row.put_u8(NO_SPACE * u8::from(self.no_space) + STALLED * u8::from(self.stalled));
        bytes
    }

    fn decode(bytes: &[u8; ACK_BYTES]) -> Option<Progress> {
        let mut row = &bytes[..];
        let flags = bytes[ACK_BYTES - 1];
        Some(Progress {
            subscription: Subscription::decode(&mut row)?,
            log_end_offset: Offset::new(row.get_i64_le())?,
            flushed_offset: Offset::new(row.get_i64_le())?,
            log_start_offset: Offset::new(row.get_i64_le()),
            serves_from: Offset::new(row.get_i64_le()),
            confirm: ConfirmationRound(row.get_u64_le()),
            no_space: flags & NO_SPACE != 0,
            stalled: flags & STALLED != 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscription() -> Subscription {
        Subscription {
            id: PartitionId {
                topic_id: TopicId::new(Uuid::from_u128(1)).unwrap(),
                partition: PartitionIndex(2),
            },
            leader_epoch: LeaderEpoch::saturating(3),
            number: SubscriptionId(4),
        }
    }

    fn entry(record_buffers: usize) -> Entry {
        Entry {
            subscription: subscription(),
            high_watermark: Offset::saturating(6),
            log_start_offset: Offset::saturating(5),
            confirm: ConfirmationRound(7),
            record_buffers,
        }
    }

    fn progress() -> Progress {
        Progress {
            subscription: subscription(),
            log_end_offset: Offset::saturating(8),
            flushed_offset: Offset::saturating(7),
            log_start_offset: Some(Offset::saturating(5)),
            serves_from: None,
            confirm: ConfirmationRound(9),
            no_space: false,
            stalled: true,
        }
    }

    fn message() -> LeaderMessage {
        let records = ["a", "b", "c"].map(Bytes::from).to_vec();
        LeaderMessage::new(Vec::new(), &[2, 0, 1].map(entry), records)
    }

    #[test]
    fn golden_block_rows() {
        let level = ottla_types::Level::V3;
        ottla_golden::check_bytes(level, "replication-entry", &entry(8).encode());
        ottla_golden::check_bytes(level, "replication-ack", &progress().encode());
    }

    #[test]
    fn each_entry_keeps_its_records() {
        assert_eq!(message().entries().unwrap(), [2, 0, 1].map(entry));
        assert_eq!(message().block_records, ["a", "b", "c"]);
    }

    #[test]
    fn a_block_that_does_not_match_its_records_is_rejected_as_a_whole() {
        let changes: [fn(&mut LeaderMessage); 4] = [
            |message| message.block_records.truncate(2),
            |message| message.block_records.push(Bytes::new()),
            |message| message.block.truncate(3 * ENTRY_BYTES - 1),
            |message| message.block = vec![0; ENTRY_BYTES].into(),
        ];
        for change in changes {
            let mut message = message();
            change(&mut message);
            assert_eq!(message.entries(), None);
        }
    }

    #[test]
    fn acknowledgements_are_decoded_as_they_were_sent() {
        let other = Progress {
            log_start_offset: None,
            serves_from: Some(Offset::ZERO),
            no_space: true,
            stalled: false,
            ..progress()
        };
        let sent = [progress(), other];
        let message = FollowerMessage::with_progress(sent.into_iter());
        assert_eq!(message.progress(), sent);
    }
}

//! The value of an offset commit, versions 0 to 4.

use bytes::{Buf, BufMut};
use uuid::Uuid;

use ottla_types::{LeaderEpoch, TopicId, WallClockMs};

use crate::codec::{
    DecodeError, EncodeError, ReadOwned, Reader, put_compact_string, put_string, put_uvarint,
    read_tags,
};

const NEWEST: i16 = 4;
const TAG_TOPIC_ID: u32 = 0;
/// A tagged field of Ottla that marks an offset written by a mirror. It has no value, and Kafka's
/// tools skip it.
const TAG_IS_MIRRORED: u32 = 10_000;
/// The tagged fields of Ottla for an offset that was committed in a clone: its clone epoch, and its
/// expiry time if it has one.
const TAG_CLONE_EPOCH: u32 = 10_001;
const TAG_EXPIRE_TIMESTAMP: u32 = 10_002;

/// The value of an offset commit record in `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommitValue {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last consumed record; not stored if `expire_timestamp` is set.
    pub leader_epoch: Option<LeaderEpoch>,
    pub metadata: String,
    pub commit_timestamp: WallClockMs,
    /// The expiry time, if the commit request set its own retention.
    pub expire_timestamp: Option<WallClockMs>,
    /// The id of the consumed topic (guarantee `epoch-fencing`); not stored if `expire_timestamp`
    /// is set.
    pub topic_id: Option<TopicId>,
    /// Whether the offset was copied by a mirror instead of committed by a client of this cluster.
    pub is_mirrored: bool,
    /// The partition's [`crate::Topics::clone_epoch`] at the time of the commit.
    pub clone_epoch: LeaderEpoch,
}

impl OffsetCommitValue {
    /// Encodes the value as schema version 4. Like Kafka, uses version 1 if there is an expiry
    /// timestamp, which later versions lack, unless the value needs a clone epoch.
    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(48 + self.metadata.len());
        let is_in_clone = self.clone_epoch > LeaderEpoch::ZERO;
        match self.expire_timestamp.filter(|_| !is_in_clone) {
            Some(expire_timestamp) => {
                out.put_i16(1);
                out.put_i64(self.offset);
                put_string(&mut out, &self.metadata)?;
                out.put_i64(self.commit_timestamp.0);
                out.put_i64(expire_timestamp.0);
            }
            None => {
                out.put_i16(NEWEST);
                out.put_i64(self.offset);
                out.put_i32(self.leader_epoch.map_or(-1, LeaderEpoch::get));
                put_compact_string(&mut out, &self.metadata)?;
                out.put_i64(self.commit_timestamp.0);
                let tags = u32::from(self.topic_id.is_some())
                    + u32::from(self.is_mirrored)
                    + u32::from(is_in_clone)
                    + u32::from(self.expire_timestamp.is_some());
                put_uvarint(&mut out, tags);
                if let Some(topic_id) = self.topic_id {
                    put_uvarint(&mut out, TAG_TOPIC_ID);
                    put_uvarint(&mut out, 16);
                    out.put_u128(topic_id.uuid().as_u128());
                }
                if self.is_mirrored {
                    put_uvarint(&mut out, TAG_IS_MIRRORED);
                    put_uvarint(&mut out, 0);
                }
                if is_in_clone {
                    put_uvarint(&mut out, TAG_CLONE_EPOCH);
                    put_uvarint(&mut out, 4);
                    out.put_i32(self.clone_epoch.get());
                }
                if let Some(expire_timestamp) = self.expire_timestamp {
                    put_uvarint(&mut out, TAG_EXPIRE_TIMESTAMP);
                    put_uvarint(&mut out, 8);
                    out.put_i64(expire_timestamp.0);
                }
            }
        }
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<OffsetCommitValue, DecodeError> {
        let mut reader = Reader::new(bytes, false);
        let version = reader.buf.try_get_i16()?;
        if !(0..=NEWEST).contains(&version) {
            return Err(DecodeError::UnsupportedVersion {
                value: "OffsetCommitValue",
                version,
                newest: NEWEST,
            });
        }
        let offset = reader.buf.try_get_i64()?;
        let leader_epoch = if version >= 3 {
            LeaderEpoch::new(reader.buf.try_get_i32()?)
        } else {
            None
        };
        reader.flexible = version >= 4;
        let metadata = reader.string()?;
        let commit_timestamp = WallClockMs(reader.buf.try_get_i64()?);
        let mut expire_timestamp = match version {
            1 => Some(reader.buf.try_get_i64()?)
                .filter(|at| *at >= 0)
                .map(WallClockMs),
            _ => None,
        };
        let mut topic_id = None;
        let mut is_mirrored = false;
        let mut clone_epoch = LeaderEpoch::ZERO;
        read_tags(&mut reader, |tag, mut field| {
            match tag {
                TAG_TOPIC_ID => topic_id = TopicId::new(Uuid::from_u128(field.try_get_u128()?)),
                TAG_IS_MIRRORED => is_mirrored = true,
                TAG_CLONE_EPOCH => clone_epoch = LeaderEpoch::saturating(field.try_get_i32()?),
                TAG_EXPIRE_TIMESTAMP => expire_timestamp = Some(WallClockMs(field.try_get_i64()?)),
                _ => {}
            }
            Ok(())
        })?;
        match reader.buf.len() {
            0 => Ok(OffsetCommitValue {
                offset,
                leader_epoch,
                metadata,
                commit_timestamp,
                expire_timestamp,
                topic_id,
                is_mirrored,
                clone_epoch,
            }),
            trailing => Err(DecodeError::Trailing(trailing)),
        }
    }
}

//! The records of `__consumer_offsets`. Offsets and classic groups have Kafka's binary format.
//!
//! A key starts with its record type and a value with its schema version; a null value is a
//! tombstone. All versions can be decoded. Encoding uses the version that Kafka writes.

mod group_metadata;
mod offset_commit;
mod owner;

use bytes::{Buf, BufMut, Bytes};

use ottla_types::PartitionIndex;

pub use self::{
    group_metadata::{GroupMetadataValue, MemberMetadata},
    offset_commit::OffsetCommitValue,
    owner::GroupOwner,
};

use crate::{
    codec::{DecodeError, EncodeError, ReadOwned, Reader, put_string},
    share::ShareRecord,
};

const OFFSET_COMMIT_LEGACY: i16 = 0;
const OFFSET_COMMIT: i16 = 1;
const GROUP_METADATA: i16 = 2;
// Ottla's own record types are far above Kafka's, whose readers skip unknown types.
const MEMBERSHIP_HEADER: i16 = 1_000;
const MEMBER_PROFILE: i16 = 1_001;
const MEMBER_ASSIGNMENT: i16 = 1_002;
const GROUP_OWNER: i16 = 1_003;

/// Identifies a record within a consumer, share or streams group. Records are written in the order
/// of these variants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MembershipKey {
    Profile(String),
    Assignment(String),
    Header,
}

impl MembershipKey {
    pub(crate) fn of_member(member_id: &str) -> [MembershipKey; 2] {
        [
            MembershipKey::Profile(member_id.to_owned()),
            MembershipKey::Assignment(member_id.to_owned()),
        ]
    }
}

/// A decoded record of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsetsRecord {
    Offset {
        group_id: String,
        topic: String,
        partition: PartitionIndex,
        /// The committed offset; `None` for a tombstone.
        value: Option<OffsetCommitValue>,
    },
    Membership {
        group_id: String,
        key: MembershipKey,
        /// The value, which only an active coordinator decodes; `None` for a tombstone.
        value: Option<Bytes>,
    },
    Share(ShareRecord),
    Owner {
        group_id: String,
        /// The tenant that is charged for the group; `None` for a tombstone.
        value: Option<GroupOwner>,
    },
    Group {
        group_id: String,
        /// The group's generation and members; `None` for a tombstone.
        value: Option<GroupMetadataValue>,
    },
}

impl OffsetsRecord {
    pub(crate) fn group_id(&self) -> &str {
        match self {
            OffsetsRecord::Offset { group_id, .. }
            | OffsetsRecord::Membership { group_id, .. }
            | OffsetsRecord::Share(ShareRecord { group_id, .. })
            | OffsetsRecord::Owner { group_id, .. }
            | OffsetsRecord::Group { group_id, .. } => group_id,
        }
    }

    /// Returns the record's key and value. A value of `None` is a tombstone.
    ///
    /// # Errors
    /// Fails if a string or byte array exceeds the length limit of the record's schema.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        let mut key = Vec::with_capacity(64);
        let value = match self {
            OffsetsRecord::Share(record) => record.encode(&mut key)?,
            OffsetsRecord::Offset {
                group_id,
                topic,
                partition,
                value,
            } => {
                key.put_i16(OFFSET_COMMIT);
                put_string(&mut key, group_id)?;
                put_string(&mut key, topic)?;
                key.put_i32(partition.get());
                value.as_ref().map(OffsetCommitValue::encode).transpose()?
            }
            OffsetsRecord::Membership {
                group_id,
                key: part,
                value,
            } => {
                let (record_type, member_id) = match part {
                    MembershipKey::Header => (MEMBERSHIP_HEADER, None),
                    MembershipKey::Profile(id) => (MEMBER_PROFILE, Some(id)),
                    MembershipKey::Assignment(id) => (MEMBER_ASSIGNMENT, Some(id)),
                };
                key.put_i16(record_type);
                put_string(&mut key, group_id)?;
                member_id.map_or(Ok(()), |id| put_string(&mut key, id))?;
                return Ok((key.into(), value.clone()));
            }
            OffsetsRecord::Owner { group_id, value } => {
                key.put_i16(GROUP_OWNER);
                put_string(&mut key, group_id)?;
                value.as_ref().map(GroupOwner::encode).transpose()?
            }
            OffsetsRecord::Group { group_id, value } => {
                key.put_i16(GROUP_METADATA);
                put_string(&mut key, group_id)?;
                value.as_ref().map(GroupMetadataValue::encode).transpose()?
            }
        };
        Ok((key.into(), value.map(Bytes::from)))
    }

    /// Decodes a record. Returns `None` for an unknown key type.
    ///
    /// # Errors
    /// Fails if the key or value is truncated or malformed, or the value has an unsupported
    /// version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<OffsetsRecord>, DecodeError> {
        let mut reader = Reader::new(key, false);
        let record = match reader.buf.try_get_i16()? {
            OFFSET_COMMIT_LEGACY | OFFSET_COMMIT => OffsetsRecord::Offset {
                group_id: reader.string()?,
                topic: reader.string()?,
                partition: PartitionIndex::new(reader.buf.try_get_i32()?)
                    .ok_or(DecodeError::Malformed("partition"))?,
                value: value.map(OffsetCommitValue::decode).transpose()?,
            },
            GROUP_METADATA => OffsetsRecord::Group {
                group_id: reader.string()?,
                value: value.map(GroupMetadataValue::decode).transpose()?,
            },
            record_type @ MEMBERSHIP_HEADER..=MEMBER_ASSIGNMENT => OffsetsRecord::Membership {
                group_id: reader.string()?,
                key: match record_type {
                    MEMBERSHIP_HEADER => MembershipKey::Header,
                    MEMBER_PROFILE => MembershipKey::Profile(reader.string()?),
                    _ => MembershipKey::Assignment(reader.string()?),
                },
                value: value.map(Bytes::copy_from_slice),
            },
            GROUP_OWNER => OffsetsRecord::Owner {
                group_id: reader.string()?,
                value: value.map(GroupOwner::decode).transpose()?,
            },
            ShareRecord::KEY_TYPE => OffsetsRecord::Share(ShareRecord::decode(&mut reader, value)?),
            _ => return Ok(None),
        };
        match reader.buf.len() {
            0 => Ok(Some(record)),
            trailing => Err(DecodeError::Trailing(trailing)),
        }
    }
}

#[cfg(test)]
mod tests;

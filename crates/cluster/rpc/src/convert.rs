//! Conversions between protobuf fields and the types of `ottla-types`.

use bytes::Bytes;
use uuid::Uuid;

use ottla_types::{
    ClockReading, LeaderEpoch, Level, Offset, PartitionId, PartitionIndex, TopicId, WallClockMs,
};

use crate::{controller, peer};

/// The error for an invalid protobuf field, with the field's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed field {0}")]
pub struct Malformed(pub &'static str);

/// Why another broker did not serve a call, in that broker's words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct PeerFailure {
    pub reason: String,
}

impl PeerFailure {
    pub fn new(reason: impl std::fmt::Display) -> PeerFailure {
        PeerFailure {
            reason: reason.to_string(),
        }
    }
}

/// Parses a 16-byte field as a UUID.
///
/// # Errors
/// The field does not have exactly 16 bytes. The error names `field`.
pub fn uuid(bytes: &[u8], field: &'static str) -> Result<Uuid, Malformed> {
    Uuid::from_slice(bytes).map_err(|_| Malformed(field))
}

/// Encodes a UUID as 16 bytes.
pub fn uuid_bytes(uuid: Uuid) -> Bytes {
    Bytes::copy_from_slice(uuid.as_bytes())
}

/// Builds a partition's id from the `topic_id` and `partition` fields of a message.
///
/// # Errors
/// The topic id is not a valid 16-byte id, or the partition index is negative. The error names the
/// field.
pub fn partition_id(topic_id: &[u8], partition: i32) -> Result<PartitionId, Malformed> {
    let topic_id = TopicId::new(uuid(topic_id, "topic_id")?).ok_or(Malformed("topic_id"))?;
    let partition = PartitionIndex::new(partition).ok_or(Malformed("partition"))?;
    Ok(PartitionId {
        topic_id,
        partition,
    })
}

/// Returns the value of a message field or a `oneof` that must be set.
///
/// # Errors
/// The value is absent, or is a variant from a later release. The error names `field`.
pub fn required<T>(value: Option<T>, field: &'static str) -> Result<T, Malformed> {
    value.ok_or(Malformed(field))
}

/// Reads an offset.
///
/// # Errors
/// The offset is negative.
pub fn offset(field: i64) -> Result<Offset, Malformed> {
    Offset::new(field).ok_or(Malformed("offset"))
}

/// Reads a leader epoch.
///
/// # Errors
/// The leader epoch is negative.
pub fn leader_epoch(field: i32) -> Result<LeaderEpoch, Malformed> {
    LeaderEpoch::new(field).ok_or(Malformed("leader_epoch"))
}

/// Reads a count, or a position in a list.
///
/// # Errors
/// The value does not fit a `usize`.
pub fn count(field: u64) -> Result<usize, Malformed> {
    usize::try_from(field).map_err(|_| Malformed("count"))
}

/// Reads a partition that must be set.
///
/// # Errors
/// The field is absent, or [`partition_id`] rejects it.
pub fn partition(field: Option<peer::Partition>) -> Result<PartitionId, Malformed> {
    required(field, "partition")?.try_into()
}

/// Reads every element of a repeated field.
///
/// # Errors
/// The first error of `read`.
pub fn each<M, T>(
    field: Vec<M>,
    read: impl FnMut(M) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    field.into_iter().map(read).collect()
}

impl From<PartitionId> for peer::Partition {
    fn from(id: PartitionId) -> Self {
        peer::Partition {
            topic_id: uuid_bytes(id.topic_id.uuid()),
            index: id.partition.get(),
        }
    }
}

impl TryFrom<peer::Partition> for PartitionId {
    type Error = Malformed;

    fn try_from(partition: peer::Partition) -> Result<Self, Malformed> {
        partition_id(&partition.topic_id, partition.index)
    }
}

impl From<ClockReading> for controller::ClockReading {
    fn from(reading: ClockReading) -> Self {
        controller::ClockReading {
            wall_ms: reading.wall.0,
            steady_ms: reading.steady.0,
        }
    }
}

impl From<controller::ClockReading> for ClockReading {
    fn from(reading: controller::ClockReading) -> Self {
        ClockReading {
            wall: WallClockMs(reading.wall_ms),
            steady: WallClockMs(reading.steady_ms),
        }
    }
}

/// Reads a level of `ottla.version`. A value that does not fit an `i16` becomes the highest level,
/// which no node supports.
pub fn level(field: i32) -> Level {
    Level(i16::try_from(field).unwrap_or(i16::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_the_wrong_length_or_zero_are_malformed() {
        assert_eq!(uuid(&[1; 15], "x"), Err(Malformed("x")));
        assert_eq!(partition_id(&[0; 16], 0), Err(Malformed("topic_id")));
        assert_eq!(partition_id(&[1; 16], -1), Err(Malformed("partition")));
        let id = partition_id(&[1; 16], 3).expect("well formed");
        assert_eq!(uuid_bytes(id.topic_id.uuid())[..], [1; 16]);
    }
}

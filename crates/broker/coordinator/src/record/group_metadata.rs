//! The value of a classic group's metadata, versions 0 to 4.

use bytes::{Buf, BufMut, Bytes};

use ottla_types::WallClockMs;

use crate::GenerationId;

use crate::codec::{
    DecodeError, EncodeError, ReadOwned, Reader, put_bytes, put_nullable_string, put_string,
};

const NEWEST: i16 = 4;
const WRITTEN: i16 = 3;

/// A group's generation with its members and their assignments.
///
/// A value with members but no leader only reserves the generation id (guarantee
/// `one-owner-per-partition`). A coordinator that loads such a value starts a rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadataValue {
    /// The group's protocol type, for example `consumer`.
    pub protocol_type: String,
    pub generation: GenerationId,
    /// The selected protocol (assignment strategy).
    pub protocol: Option<String>,
    pub leader: Option<String>,
    /// When the group entered its current state; absent before schema version 2.
    pub current_state_timestamp: Option<WallClockMs>,
    pub members: Vec<MemberMetadata>,
}

/// One member of a classic group, as the group's metadata record stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberMetadata {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    pub client_host: String,
    /// How long the coordinator waits for this member to rejoin in a rebalance.
    pub rebalance_timeout_ms: i32,
    /// How long the member may go without a heartbeat.
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

impl GroupMetadataValue {
    /// Encodes the value as schema version 3. Kafka reads version 4 but does not write it.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let members = i32::try_from(self.members.len()).map_err(|_| EncodeError {
            bytes: self.members.len(),
        })?;
        let mut out = Vec::with_capacity(128);
        out.put_i16(WRITTEN);
        put_string(&mut out, &self.protocol_type)?;
        out.put_i32(self.generation.0);
        put_nullable_string(&mut out, self.protocol.as_deref())?;
        put_nullable_string(&mut out, self.leader.as_deref())?;
        out.put_i64(self.current_state_timestamp.map_or(-1, |at| at.0));
        out.put_i32(members);
        for member in &self.members {
            put_string(&mut out, &member.member_id)?;
            put_nullable_string(&mut out, member.group_instance_id.as_deref())?;
            put_string(&mut out, &member.client_id)?;
            put_string(&mut out, &member.client_host)?;
            out.put_i32(member.rebalance_timeout_ms);
            out.put_i32(member.session_timeout_ms);
            put_bytes(&mut out, &member.subscription)?;
            put_bytes(&mut out, &member.assignment)?;
        }
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<GroupMetadataValue, DecodeError> {
        let mut reader = Reader::new(bytes, false);
        let version = reader.buf.try_get_i16()?;
        if !(0..=NEWEST).contains(&version) {
            return Err(DecodeError::UnsupportedVersion {
                value: "GroupMetadataValue",
                version,
                newest: NEWEST,
            });
        }
        reader.flexible = version >= 4;
        let protocol_type = reader.string()?;
        let generation = GenerationId(reader.buf.try_get_i32()?);
        let protocol = reader.nullable_string()?;
        let leader = reader.nullable_string()?;
        let current_state_timestamp = match version {
            0 | 1 => None,
            _ => Some(reader.buf.try_get_i64()?)
                .filter(|at| *at >= 0)
                .map(WallClockMs),
        };
        let count = reader.array_length()?;
        // Bound the allocation by the record's size, because the member count is untrusted.
        let mut members = Vec::with_capacity(count.min(reader.buf.len() / 16));
        for _ in 0..count {
            members.push(MemberMetadata::decode(&mut reader, version)?);
        }
        reader.skip_tags()?;
        match reader.buf.len() {
            0 => Ok(GroupMetadataValue {
                protocol_type,
                generation,
                protocol,
                leader,
                current_state_timestamp,
                members,
            }),
            trailing => Err(DecodeError::Trailing(trailing)),
        }
    }
}

impl MemberMetadata {
    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<MemberMetadata, DecodeError> {
        let member_id = reader.string()?;
        let group_instance_id = if version >= 3 {
            reader.nullable_string()?
        } else {
            None
        };
        let client_id = reader.string()?;
        let client_host = reader.string()?;
        let rebalance_timeout_ms = if version >= 1 {
            Some(reader.buf.try_get_i32()?)
        } else {
            None
        };
        let session_timeout_ms = reader.buf.try_get_i32()?;
        let subscription = reader.bytes()?;
        let assignment = reader.bytes()?;
        reader.skip_tags()?;
        Ok(MemberMetadata {
            member_id,
            group_instance_id,
            client_id,
            client_host,
            rebalance_timeout_ms: rebalance_timeout_ms.unwrap_or(session_timeout_ms),
            session_timeout_ms,
            subscription,
            assignment,
        })
    }
}

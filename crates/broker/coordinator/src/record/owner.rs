//! The value of the record that names a group's owner.

use bytes::{Buf, BufMut};

use ottla_ledger::Tenant;

use crate::codec::{DecodeError, EncodeError, ReadOwned, Reader, put_bytes};

/// The tenant that is charged for a group's memory (guarantee `tenant-fairness`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOwner {
    /// A principal, or the address of an anonymous client.
    pub tenant: Tenant,
    /// The approximate memory of the group's members on the leader.
    pub member_bytes: usize,
}

impl GroupOwner {
    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::new();
        out.put_i16(0);
        put_bytes(&mut out, self.tenant.as_str().as_bytes())?;
        out.put_i32(i32::try_from(self.member_bytes).unwrap_or(i32::MAX));
        Ok(out)
    }

    /// Decodes the value. Trailing bytes are ignored, so that later versions can append fields.
    pub(super) fn decode(bytes: &[u8]) -> Result<GroupOwner, DecodeError> {
        let mut reader = Reader::new(bytes, false);
        reader.buf.try_get_i16()?;
        Ok(GroupOwner {
            tenant: Tenant::named(&String::from_utf8_lossy(&reader.bytes()?)),
            member_bytes: usize::try_from(reader.buf.try_get_i32()?)
                .map_err(|_| DecodeError::Malformed("member bytes"))?,
        })
    }
}

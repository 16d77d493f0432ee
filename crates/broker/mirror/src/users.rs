//! Reads the source's SCRAM users. Only Kafka's metadata log has their keys, at a controller
//! listener.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;

use ottla_client::{AdminError, ErrorCode, RequestError};
use ottla_metadata::MirrorOptions;
use ottla_records::{BatchHeader, Reader, decode_records};
use ottla_types::{ScramCredential, ScramMechanism, ScramUser, SecretBytes};

use crate::{
    context::MirrorError,
    source::{Source, connect},
};

/// The types of UserScramCredentialRecord and RemoveUserScramCredentialRecord.
const UPSERT: u32 = 11;
const REMOVE: u32 = 22;
const DECODED_BYTES_MAX: usize = 64 << 20;

pub(crate) type Users = BTreeMap<String, ScramUser>;

pub(crate) async fn names(source: &Source) -> Result<BTreeSet<String>, MirrorError> {
    match source.client.scram_users().await {
        Err(AdminError::Request(RequestError::UnsupportedVersion { .. })) => Ok(BTreeSet::new()),
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::UnsupportedVersion => {
            Ok(BTreeSet::new())
        }
        listed => listed.map_err(|error| MirrorError::of_source("list the users", &error)),
    }
}

/// Reads the SCRAM credentials from the source's metadata log. Tries each controller, because only
/// the active controller serves the log. Returns no users if no controllers are configured.
pub(crate) async fn read(options: &MirrorOptions) -> Result<Users, MirrorError> {
    let mut result = Ok(Users::new());
    for address in &options.controllers {
        let admin = connect(std::slice::from_ref(address), options, "controller.")?;
        let mut users = Users::new();
        let mut is_valid = true;
        let visit = |batch: &[u8]| is_valid &= apply_batch(&mut users, batch).is_some();
        let action = format!("read the metadata log at {address}");
        match admin.read_metadata_log(address, visit).await {
            Ok(()) if is_valid => return Ok(users),
            Ok(()) => {
                return Err(MirrorError::Refused(format!(
                    "cannot {action}: a record is malformed"
                )));
            }
            Err(_) if matches!(result, Err(MirrorError::Refused(_))) => {}
            Err(error) => result = Err(MirrorError::of_source(&action, &error)),
        }
    }
    result
}

fn apply_batch(users: &mut Users, batch: &[u8]) -> Option<()> {
    if BatchHeader::parse(batch).ok()?.attributes.is_control() {
        return Some(());
    }
    let records = decode_records(batch, DECODED_BYTES_MAX).ok()?;
    records
        .iter()
        .try_for_each(|record| apply(users, record.value.as_deref()?))
}

/// Applies one record of Kafka's metadata log. Its value is three varints (frame version, record
/// type, record version) and a body in the flexible encoding.
fn apply(users: &mut Users, value: &[u8]) -> Option<()> {
    let mut reader = Reader::new(value, true);
    let _ = reader.varint().ok()?;
    let kind = reader.varint().ok()?;
    let version = reader.varint().ok()?;
    if kind != UPSERT && kind != REMOVE {
        return Some(());
    }
    let bytes = |reader: &mut Reader<&[u8]>| {
        let length = reader.length().ok()??;
        Some(reader.buf.copy_to_bytes(length).to_vec())
    };
    let name = String::from_utf8(bytes(&mut reader).filter(|_| version == 0)?).ok()?;
    let mechanism = ScramMechanism::from_code(reader.buf.try_get_i8().ok()?)?;
    let credentials = &mut users.entry(name.clone()).or_default().credentials;
    credentials.remove(&mechanism);
    if kind == UPSERT {
        let credential = ScramCredential {
            salt: bytes(&mut reader)?,
            stored_key: SecretBytes(bytes(&mut reader)?),
            server_key: SecretBytes(bytes(&mut reader)?),
            iterations: reader.buf.try_get_u32().ok()?,
        };
        credentials.insert(mechanism, credential);
    } else if credentials.is_empty() {
        users.remove(&name);
    }
    Some(())
}

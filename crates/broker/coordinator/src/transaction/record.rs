//! The records of `__transaction_state`, in Kafka's binary format: key version 0, value version 1.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};

use ottla_ledger::Tenant;
use ottla_types::{PartitionIndex, ProducerId, TxnState, WallClockMs};

use crate::codec::{
    DecodeError, EncodeError, ReadOwned, Reader, put_compact_string, put_string, put_uvarint,
    read_tags,
};

use super::metadata::{Producer, TxnMetadata};

const KEY_TYPE: i16 = 0;
const VERSION: i16 = 1;
const TAG_PREVIOUS_PRODUCER_ID: u32 = 0;
const TAG_NEXT_PRODUCER_ID: u32 = 1;
const TAG_CLIENT_VERSION: u32 = 2;
/// An Ottla extension, which lets a new coordinator recognize retries. Kafka's tools skip it.
const TAG_PREVIOUS_EPOCH: u32 = 10_000;
/// An Ottla extension: the name of the tenant, in UTF-8.
const TAG_TENANT: u32 = 10_001;

/// A decoded record of `__transaction_state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnRecord {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    /// The state of the transactional id; `None` for a tombstone.
    pub value: Option<TxnMetadata>,
}

impl TxnRecord {
    /// Returns the key and value for `__transaction_state`. A value of `None` is a tombstone.
    ///
    /// # Errors
    /// Fails if a string or list exceeds the length limit of the record's schema.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        let mut key = Vec::with_capacity(4 + self.transactional_id.len());
        key.put_i16(KEY_TYPE);
        put_string(&mut key, &self.transactional_id)?;
        Ok((
            key.into(),
            self.value.as_ref().map(encode_value).transpose()?,
        ))
    }

    /// Decodes a record. Returns `None` for an unknown key type.
    ///
    /// # Errors
    /// Fails if the key or value is truncated or malformed, or the value has an unsupported
    /// version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<TxnRecord>, DecodeError> {
        let mut reader = Reader::new(key, false);
        if reader.buf.try_get_i16()? != KEY_TYPE {
            return Ok(None);
        }
        Ok(Some(TxnRecord {
            transactional_id: reader.string()?,
            value: value.map(decode_value).transpose()?,
        }))
    }
}

/// Returns an upper bound on the size of a batch that holds any state of this transaction.
pub(super) fn batch_bytes_bound(transactional_id: &str, value: &TxnMetadata) -> usize {
    let topics = value.partitions.iter();
    let topics = topics.map(|(topic, partitions)| 8 + topic.len() + 4 * partitions.len());
    let tenant = value
        .tenant
        .as_ref()
        .map_or(0, |tenant| tenant.as_str().len());
    256 + tenant + transactional_id.len() + topics.sum::<usize>()
}

fn encode_value(value: &TxnMetadata) -> Result<Bytes, EncodeError> {
    let mut out = Vec::with_capacity(128);
    out.put_i16(VERSION);
    out.put_i64(value.producer.id.get());
    out.put_i16(value.producer.epoch.get());
    out.put_i32(value.timeout_ms);
    out.put_i8(value.state as i8);
    // Kafka writes a null array in state Empty.
    let is_null = value.state == TxnState::Empty && value.partitions.is_empty();
    put_length(&mut out, value.partitions.len() + usize::from(!is_null))?;
    for (topic, partitions) in &value.partitions {
        put_compact_string(&mut out, topic)?;
        put_length(&mut out, partitions.len() + 1)?;
        for partition in partitions {
            out.put_i32(partition.get());
        }
        put_uvarint(&mut out, 0);
    }
    out.put_i64(value.updated_at.0);
    out.put_i64(value.started_at.map_or(-1, |time| time.0));
    let previous_id = value.previous.map(|previous| previous.id.get());
    let previous_epoch = value.previous.map(|previous| previous.epoch.get().into());
    let version = (value.client_version != 0).then_some(value.client_version.into());
    let tags: [(u32, usize, Option<i64>); 4] = [
        (TAG_PREVIOUS_PRODUCER_ID, 8, previous_id),
        (
            TAG_NEXT_PRODUCER_ID,
            8,
            value.next_producer_id.map(ProducerId::get),
        ),
        (TAG_CLIENT_VERSION, 2, version),
        (TAG_PREVIOUS_EPOCH, 2, previous_epoch),
    ];
    let tags = tags
        .into_iter()
        .filter_map(|(tag, size, field)| Some((tag, size, field?)));
    put_length(&mut out, tags.clone().count() + value.tenant.iter().count())?;
    for (tag, size, field) in tags {
        put_uvarint(&mut out, tag);
        put_length(&mut out, size)?;
        out.put_int(field, size);
    }
    if let Some(tenant) = &value.tenant {
        put_uvarint(&mut out, TAG_TENANT);
        put_length(&mut out, tenant.as_str().len())?;
        out.put_slice(tenant.as_str().as_bytes());
    }
    Ok(out.into())
}

fn put_length(out: &mut Vec<u8>, length: usize) -> Result<(), EncodeError> {
    put_uvarint(
        out,
        u32::try_from(length).map_err(|_| EncodeError { bytes: length })?,
    );
    Ok(())
}

fn decode_value(bytes: &[u8]) -> Result<TxnMetadata, DecodeError> {
    let mut reader = Reader::new(bytes, true);
    let version = reader.buf.try_get_i16()?;
    // Kafka writes value version 0 while `transaction.version` is 0, and a mirror must read it.
    reader.flexible = version > 0;
    if !(0..=VERSION).contains(&version) {
        return Err(DecodeError::UnsupportedVersion {
            value: "TransactionLogValue",
            version,
            newest: VERSION,
        });
    }
    let producer = Producer::new(reader.buf.try_get_i64()?, reader.buf.try_get_i16()?);
    let timeout_ms = reader.buf.try_get_i32()?;
    let code = reader.buf.try_get_i8()?;
    let state = TxnState::from_code(code);
    let mut partitions = BTreeMap::new();
    for _ in 0..reader.length()?.unwrap_or(0) {
        let indexes: &mut BTreeSet<_> = partitions.entry(reader.string()?).or_default();
        for _ in 0..reader.array_length()? {
            let index = PartitionIndex::new(reader.buf.try_get_i32()?);
            indexes.insert(index.ok_or(DecodeError::Malformed("partition"))?);
        }
        reader.skip_tags()?;
    }
    let updated_at = reader.buf.try_get_i64()?;
    let started_at = reader.buf.try_get_i64()?;
    let mut previous_id = -1;
    let mut previous_epoch = -1;
    let mut next_id = -1;
    let mut client_version = 0;
    let mut tenant = None;
    read_tags(&mut reader, |tag, mut field| {
        match tag {
            TAG_PREVIOUS_PRODUCER_ID => previous_id = field.try_get_i64()?,
            TAG_NEXT_PRODUCER_ID => next_id = field.try_get_i64()?,
            TAG_CLIENT_VERSION => client_version = field.try_get_i16()?,
            TAG_PREVIOUS_EPOCH => previous_epoch = field.try_get_i16()?,
            TAG_TENANT => tenant = Some(Tenant::named(&String::from_utf8_lossy(field))),
            _ => {}
        }
        Ok(())
    })?;
    if !reader.buf.is_empty() {
        return Err(DecodeError::Trailing(reader.buf.len()));
    }
    Ok(TxnMetadata {
        producer: producer.ok_or(DecodeError::Malformed("producer"))?,
        previous: Producer::new(previous_id, previous_epoch),
        next_producer_id: ProducerId::new(next_id),
        timeout_ms,
        state: state.ok_or(DecodeError::Malformed("transaction state"))?,
        partitions,
        started_at: (started_at >= 0).then_some(WallClockMs(started_at)),
        updated_at: WallClockMs(updated_at),
        client_version,
        tenant,
    })
}

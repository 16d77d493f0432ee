//! Dumps the partition files that Kafka does not have: `.producers` and `cleaner-marks`.

use std::path::Path;

use bytes::{Buf as _, TryGetError};

use super::{
    Dump,
    item::{Contents, Item, Producer},
    reader::read_small,
};
use crate::failure::Outcome;

/// Maximum file size to read, the same as in a broker.
const FILE_BYTES_MAX: u64 = 256 << 20;

type Items = Vec<Item<'static>>;

/// Prints the items that `decode` finds in a file, or a problem if it returns `None`.
pub(super) fn dump(
    dump: &mut Dump<'_>,
    path: &Path,
    decode: fn(&[u8]) -> Option<Items>,
) -> Outcome<Contents> {
    let mut contents = Contents::default();
    let Some(items) = read_small(path, FILE_BYTES_MAX)?.and_then(|bytes| decode(&bytes)) else {
        dump.problem(0, "the format version, size or crc does not match")?;
        return Ok(contents);
    };
    for item in &items {
        contents.items += 1;
        dump.item(item)?;
    }
    Ok(contents)
}

pub(super) fn cleaner_marks(bytes: &[u8]) -> Option<Items> {
    let (content, crc) = bytes.split_last_chunk()?;
    let mut body = content.strip_prefix(b"OTCM\0\x01")?;
    let is_valid = body.len() == 32 && crc32c::crc32c(content) == u32::from_be_bytes(*crc);
    is_valid.then(|| {
        vec![Item::CleanerMarks {
            purged: body.get_i64(),
            clean: body.get_i64(),
            touched: body.get_i64(),
            next_delete_horizon: Some(body.get_i64()).filter(|time| *time != i64::MAX),
        }]
    })
}

/// Decodes each producer with its last batch. The transaction section after the producers is only
/// covered by the CRC check.
pub(super) fn producers(bytes: &[u8]) -> Option<Items> {
    let (crc, mut body) = bytes.strip_prefix(b"OTPS\0\x01")?.split_first_chunk()?;
    if crc32c::crc32c(body) != u32::from_be_bytes(*crc) {
        return None;
    }
    (0..body.try_get_u32().ok()?)
        .map(|_| producer(&mut body).ok().map(Item::Producer))
        .collect()
}

fn producer(body: &mut &[u8]) -> Result<Producer, TryGetError> {
    let mut producer = Producer {
        producer_id: body.try_get_i64()?,
        producer_epoch: body.try_get_i16()?,
        coordinator_epoch: body.try_get_i32()?,
        transaction_start_offset: Some(body.try_get_i64()?).filter(|first| *first >= 0),
        last_timestamp: body.try_get_i64()?,
        last_sequence: -1,
        last_offset: -1,
        offset_delta: 0,
    };
    for _ in 0..body.try_get_u8()? {
        producer.last_sequence = body.try_get_i32()?;
        producer.last_offset = body.try_get_i64()?;
        producer.offset_delta = body.try_get_i32()?;
        let _timestamp = body.try_get_i64()?;
    }
    Ok(producer)
}

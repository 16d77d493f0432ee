//! Dumps the partition files that Kafka does not have: `.producers` and `cleaner-marks`.

use std::path::Path;

use bytes::{Buf as _, TryGetError};
use ottla_format::{Format, FormatError};

use super::{
    Dump,
    item::{Contents, Item, Producer},
    reader::read_small,
};
use crate::failure::{Failure, Outcome};

/// Maximum file size to read, the same as in a broker.
const FILE_BYTES_MAX: u64 = 256 << 20;

type Items = Vec<Item<'static>>;

/// Prints the items that `decode` finds in a file's body, or a problem if it returns `None`.
pub(super) fn dump(
    dump: &mut Dump<'_>,
    path: &Path,
    format: Format,
    decode: fn(&[u8]) -> Option<Items>,
) -> Outcome<Contents> {
    let mut contents = Contents::default();
    let bytes = read_small(path, FILE_BYTES_MAX)?.unwrap_or_default();
    let items = format
        .open(&bytes)
        .and_then(|body| decode(body).ok_or(FormatError::Corrupt));
    let items = match items {
        Ok(items) => items,
        Err(error @ FormatError::Newer(_)) => return Err(Failure::failed(error.to_string())),
        Err(error) => return dump.problem(0, error.to_string()).map(|()| contents),
    };
    for item in &items {
        contents.items += 1;
        dump.item(item)?;
    }
    Ok(contents)
}

pub(super) fn cleaner_marks(mut body: &[u8]) -> Option<Items> {
    (body.len() == 32).then(|| {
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
pub(super) fn producers(mut body: &[u8]) -> Option<Items> {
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

//! Dumps producer state snapshots, `leader-epoch-checkpoint` and `partition.metadata`.

use std::path::Path;

use bytes::Buf as _;
use ottla_types::TopicId;

use super::{
    Dump,
    item::{Contents, Item, Producer},
    reader::read_small,
};
use crate::failure::Outcome;

/// Maximum file size to read; enough for a snapshot of a million producers.
const FILE_BYTES_MAX: u64 = 64 << 20;
const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_HEAD: usize = 10;
const PRODUCER: usize = 46;

pub(super) fn snapshot(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let mut contents = Contents::default();
    let Some(bytes) = read_small(path, FILE_BYTES_MAX)? else {
        dump.problem(0, format!("more than {FILE_BYTES_MAX} bytes"))?;
        return Ok(contents);
    };
    let mut rest = &bytes[..];
    if rest.len() < SNAPSHOT_HEAD {
        dump.problem(0, format!("file too short: {} bytes", rest.len()))?;
        return Ok(contents);
    }
    let version = rest.get_i16();
    if version != SNAPSHOT_VERSION {
        dump.problem(0, format!("unknown version {version}"))?;
        return Ok(contents);
    }
    let crc = rest.get_u32();
    if crc32c::crc32c(rest) != crc {
        dump.problem(2, "the crc does not match")?;
        return Ok(contents);
    }
    let count = rest.get_i32();
    let (entries, left_over) = rest.as_chunks::<PRODUCER>();
    if usize::try_from(count).ok() != Some(entries.len()) || !left_over.is_empty() {
        let message = format!("{count} producers in {} bytes", rest.len());
        dump.problem(6, message)?;
    }
    for entry in entries {
        let mut entry = &entry[..];
        let producer = Producer {
            producer_id: entry.get_i64(),
            producer_epoch: entry.get_i16(),
            last_sequence: entry.get_i32(),
            last_offset: entry.get_i64(),
            offset_delta: entry.get_i32(),
            last_timestamp: entry.get_i64(),
            coordinator_epoch: entry.get_i32(),
            transaction_start_offset: Some(entry.get_i64()).filter(|first| *first >= 0),
        };
        contents.items += 1;
        dump.item(&Item::Producer(producer))?;
    }
    Ok(contents)
}

pub(super) fn epochs(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let mut contents = Contents::default();
    let Some(bytes) = read_small(path, FILE_BYTES_MAX)? else {
        dump.problem(0, format!("more than {FILE_BYTES_MAX} bytes"))?;
        return Ok(contents);
    };
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines();
    if lines.next() != Some("0") {
        dump.problem(0, "the first line is not version 0")?;
        return Ok(contents);
    }
    let announced: Option<u64> = lines.next().and_then(|line| line.parse().ok());
    let mut last: Option<(i32, i64)> = None;
    for (number, line) in (3u64..).zip(lines) {
        let Some((epoch, start_offset)) = epoch_entry(line) else {
            dump.problem(
                number,
                format!("line {number} is not an epoch and an offset"),
            )?;
            continue;
        };
        if last.is_some_and(|last| epoch <= last.0 || start_offset <= last.1) {
            dump.problem(number, format!("line {number} is out of order"))?;
        }
        last = Some((epoch, start_offset));
        contents.items += 1;
        dump.item(&Item::Epoch {
            epoch,
            start_offset,
        })?;
    }
    if announced != Some(contents.items) {
        let announced = crate::items::or_dash(announced);
        let message = format!("expected {announced} entries, found {}", contents.items);
        dump.problem(2, message)?;
    }
    Ok(contents)
}

pub(super) fn partition_metadata(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let mut contents = Contents::default();
    let bytes = read_small(path, FILE_BYTES_MAX)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let value = |key| {
        let mut pairs = text.lines().filter_map(|line| line.split_once(':'));
        pairs.find_map(|(name, value)| (name.trim() == key).then(|| value.trim()))
    };
    let topic_id = value("topic_id").and_then(|id| id.parse::<TopicId>().ok());
    match (value("version"), topic_id) {
        (Some("0"), Some(topic_id)) => {
            contents.items = 1;
            let topic_id = topic_id.to_string();
            dump.item(&Item::Topic { topic_id })?;
        }
        (Some("0"), None) => dump.problem(0, "no valid topic id")?,
        _ => dump.problem(0, "not version 0")?,
    }
    Ok(contents)
}

fn epoch_entry(line: &str) -> Option<(i32, i64)> {
    let (epoch, start_offset) = line.split_once(' ')?;
    Some((epoch.parse().ok()?, start_offset.trim().parse().ok()?))
}

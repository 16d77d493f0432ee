//! Dumps the files that are read whole: producer snapshots, `cleaner-marks`,
//! `leader-epoch-checkpoint` and `partition.metadata`.

use std::path::Path;

use ottla_format::FormatError;
use ottla_storage::inspect::{
    CleanerCheckpoint, EpochFile, KafkaSnapshot, ProducerEntry, parse_partition_metadata,
    parse_producers,
};

use super::{
    Dump,
    item::{Contents, Item, Producer},
    reader::read_small,
};
use crate::failure::{Failure, Outcome};

/// Maximum size of a file in one of Kafka's formats; enough for a snapshot of a million producers.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Maximum size of a file in one of Ottla's own formats. A broker applies the same limit.
const OWN_FILE_BYTES_MAX: u64 = 256 << 20;

pub(super) fn snapshot(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let Some(bytes) = read_small(path, FILE_BYTES_MAX)? else {
        return corrupt(dump, 0, format!("more than {FILE_BYTES_MAX} bytes"));
    };
    let snapshot = match KafkaSnapshot::parse(&bytes) {
        Ok(snapshot) => snapshot,
        Err(error) => return corrupt(dump, error.position(), error.to_string()),
    };
    if let Err(error) = snapshot.check_count() {
        dump.problem(error.position(), error.to_string())?;
    }
    items(dump, snapshot.entries().map(producer))
}

pub(super) fn producers(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let bytes = read_small(path, OWN_FILE_BYTES_MAX)?.unwrap_or_default();
    match parse_producers(&bytes) {
        Ok(entries) => items(dump, entries.into_iter().map(producer)),
        Err(error) => unreadable(dump, error),
    }
}

pub(super) fn cleaner_marks(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let bytes = read_small(path, OWN_FILE_BYTES_MAX)?.unwrap_or_default();
    let checkpoint = match CleanerCheckpoint::decode(&bytes) {
        Ok(checkpoint) => checkpoint,
        Err(error) => return unreadable(dump, error),
    };
    let item = Item::CleanerMarks {
        purged: checkpoint.marks.purged.get(),
        clean: checkpoint.marks.clean.get(),
        touched: checkpoint.marks.touched.get(),
        next_delete_horizon: checkpoint.next_horizon.map(|time| time.0),
    };
    items(dump, [item])
}

pub(super) fn epochs(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let Some(bytes) = read_small(path, FILE_BYTES_MAX)? else {
        return corrupt(dump, 0, format!("more than {FILE_BYTES_MAX} bytes"));
    };
    let text = String::from_utf8_lossy(&bytes);
    let Some(file) = EpochFile::parse(&text) else {
        return corrupt(dump, 0, "the first line is not version 0");
    };
    let mut contents = Contents::default();
    let mut last = None;
    for (number, line) in (3u64..).zip(file.lines()) {
        let Some(line) = line else {
            dump.problem(
                number,
                format!("line {number} is not an epoch and an offset"),
            )?;
            continue;
        };
        if last.is_some_and(|last| !line.follows(last)) {
            dump.problem(number, format!("line {number} is out of order"))?;
        }
        last = Some(line);
        contents.items += 1;
        dump.item(&Item::Epoch {
            epoch: line.epoch,
            start_offset: line.start_offset,
        })?;
    }
    if file.count != Some(contents.items) {
        let announced = crate::items::or_dash(file.count);
        let message = format!("expected {announced} entries, found {}", contents.items);
        dump.problem(2, message)?;
    }
    Ok(contents)
}

pub(super) fn partition_metadata(dump: &mut Dump<'_>, path: &Path) -> Outcome<Contents> {
    let bytes = read_small(path, FILE_BYTES_MAX)?.unwrap_or_default();
    match parse_partition_metadata(&String::from_utf8_lossy(&bytes)) {
        Ok(topic_id) => {
            let topic_id = topic_id.to_string();
            items(dump, [Item::Topic { topic_id }])
        }
        Err(error) => corrupt(dump, 0, error.to_string()),
    }
}

/// Prints and counts the items of a file.
fn items(dump: &mut Dump<'_>, items: impl IntoIterator<Item = Item<'static>>) -> Outcome<Contents> {
    let mut contents = Contents::default();
    for item in items {
        contents.items += 1;
        dump.item(&item)?;
    }
    Ok(contents)
}

/// Reports corruption that makes the whole file unreadable, and returns empty totals.
fn corrupt(dump: &mut Dump<'_>, position: u64, message: impl Into<String>) -> Outcome<Contents> {
    dump.problem(position, message)?;
    Ok(Contents::default())
}

/// Reports a file that cannot be decoded. A file from a newer version of Ottla is an error, but is
/// not reported as damaged.
fn unreadable(dump: &mut Dump<'_>, error: FormatError) -> Outcome<Contents> {
    match error {
        FormatError::Newer(_) => Err(Failure::failed(error.to_string())),
        FormatError::Corrupt => corrupt(dump, 0, error.to_string()),
    }
}

fn producer(entry: ProducerEntry) -> Item<'static> {
    Item::Producer(Producer {
        producer_id: entry.producer_id,
        producer_epoch: entry.producer_epoch,
        last_sequence: entry.last_sequence,
        last_offset: entry.last_offset,
        offset_delta: entry.offset_delta,
        last_timestamp: entry.last_timestamp,
        coordinator_epoch: entry.coordinator_epoch,
        transaction_start_offset: Some(entry.transaction_start).filter(|first| *first >= 0),
    })
}

//! Dumps the record batches of a `.log` segment.

use std::path::Path;

use ottla_records::{BATCH_OVERHEAD, BatchHeader, RecordIter, TimestampType, decompress};
use ottla_storage::inspect::{BodyCrc, LocatedBatch, SegmentError, SegmentFile, SegmentScan};

use super::{
    Dump,
    item::{Batch, Contents, Item, Record},
    reader::open_with_size,
};
use crate::{failure::Outcome, text::to_base64};

/// Maximum size of a batch to decode, both before and after decompression.
const BATCH_BYTES_MAX: usize = 128 << 20;

pub(super) fn dump(dump: &mut Dump<'_>, path: &Path, base: Option<i64>) -> Outcome<Contents> {
    let (file, size) = open_with_size(path)?;
    let segment = SegmentFile::new(file, size);
    let mut scan = segment.scan();
    let mut contents = Contents {
        records: Some(0),
        ..Contents::default()
    };
    let mut next_offset = base.unwrap_or(0);
    loop {
        let found = match scan.next_batch() {
            Ok(Some(found)) => found,
            Ok(None) => break,
            Err(error) => {
                report_end(dump, error, size)?;
                break;
            }
        };
        let LocatedBatch { position, header } = found;
        if header.base_offset < next_offset {
            let message = format!("offset {} after {}", header.base_offset, next_offset - 1);
            dump.problem(position, message)?;
        }
        next_offset = header.last_offset().get().saturating_add(1);
        contents.items += 1;
        contents.first_offset = contents.first_offset.or(Some(header.base_offset));
        contents.last_offset = Some(header.last_offset().get());
        let count = u64::try_from(header.record_count).unwrap_or(0);
        contents.records = contents
            .records
            .map(|records| records.saturating_add(count));
        if !dump_batch(dump, &mut scan, &found)? {
            break;
        }
    }
    Ok(contents)
}

/// Reports the `error` that stopped the scan before the end of a segment file of `size` bytes.
fn report_end(dump: &mut Dump<'_>, error: SegmentError, size: u64) -> Outcome {
    match error {
        SegmentError::Io(error) => Err(error.into()),
        SegmentError::Zeros { position } => dump.problem(position, "zeros instead of a batch"),
        SegmentError::Header { position, error } => {
            let left = size.saturating_sub(position);
            dump.problem(
                position,
                format!("{error}; the last {left} bytes are not read"),
            )
        }
        SegmentError::Torn {
            position,
            size_bytes,
        } => {
            let have = size.saturating_sub(position);
            dump.problem(
                position,
                format!("a batch of {size_bytes} bytes ends after {have}"),
            )
        }
    }
}

/// Reads, verifies and prints one batch. Returns false if the file ends within it.
fn dump_batch(
    dump: &mut Dump<'_>,
    scan: &mut SegmentScan<'_>,
    found: &LocatedBatch,
) -> Outcome<bool> {
    let header = &found.header;
    let position = found.position;
    let body_bytes = header.size_bytes().saturating_sub(BATCH_OVERHEAD);
    let decodes = dump.arguments.deep || (dump.arguments.print_records && !dump.arguments.quiet);
    let is_buffered = decodes && body_bytes <= BATCH_BYTES_MAX;
    let mut body = Vec::new();
    let BodyCrc { crc, is_complete } = scan.read_records(found, |piece| {
        if is_buffered {
            body.extend_from_slice(piece);
        }
    })?;
    let crc_ok = crc == header.crc;
    dump.item(&Item::Batch(batch(header, position, crc_ok)))?;
    if !is_complete {
        dump.problem(position, "the file was truncated while being read")?;
        return Ok(false);
    }
    if !crc_ok {
        let message = format!(
            "crc mismatch: stored {:#010x}, computed {crc:#010x}",
            header.crc
        );
        dump.problem(position, message)?;
        return Ok(true);
    }
    if decodes && !is_buffered {
        dump.problem(
            position,
            format!("a batch of {body_bytes} bytes is too large to decode"),
        )?;
    } else if decodes {
        records(dump, header, &body, position)?;
    }
    Ok(true)
}

fn records(dump: &mut Dump<'_>, header: &BatchHeader, body: &[u8], position: u64) -> Outcome {
    let decompressed = header
        .attributes
        .codec()
        .and_then(|codec| decompress(codec, body, BATCH_BYTES_MAX));
    let decompressed = match decompressed {
        Ok(decompressed) => decompressed,
        Err(error) => return dump.problem(position, error.to_string()),
    };
    let mut last = header.base_offset - 1;
    for record in RecordIter::new(header, &decompressed) {
        let record = match record {
            Ok(record) => record,
            Err(error) => return dump.problem(position, error.to_string()),
        };
        if record.offset <= last || record.offset > header.last_offset().get() {
            let message = format!(
                "record offset {} after {last}, in a batch up to {}",
                record.offset,
                header.last_offset()
            );
            dump.problem(position, message)?;
        }
        if record.timestamp > header.max_timestamp {
            let message = format!(
                "the timestamp of offset {} exceeds the batch's maximum",
                record.offset
            );
            dump.problem(position, message)?;
        }
        last = record.offset;
        if dump.arguments.print_records && !dump.arguments.quiet {
            let record_item = record_item(&record, header, dump.arguments.base64);
            dump.item(&Item::Record(record_item))?;
        }
    }
    Ok(())
}

fn record_item(
    record: &ottla_records::Record<'_>,
    header: &BatchHeader,
    is_base64: bool,
) -> Record {
    let field = |bytes: &[u8]| {
        if is_base64 {
            to_base64(bytes)
        } else {
            String::from_utf8_lossy(bytes).into_owned()
        }
    };
    let headers = record
        .headers
        .iter()
        .map(|header| (field(header.key), header.value.map(field)));
    Record {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(field),
        value: record.value.map(field),
        headers: headers.collect(),
        control: header
            .attributes
            .is_control()
            .then(|| control(record.key.unwrap_or_default())),
    }
}

/// Returns the name of a control record's type, which is encoded in its key.
fn control(key: &[u8]) -> String {
    let number = key.get(2..4).and_then(|bytes| bytes.first_chunk());
    match number.map(|bytes| i16::from_be_bytes(*bytes)) {
        Some(0) => "abort".to_owned(),
        Some(1) => "commit".to_owned(),
        Some(2) => "leader change".to_owned(),
        Some(other) => format!("control type {other}"),
        None => "control record without a type".to_owned(),
    }
}

fn batch(header: &BatchHeader, position: u64, crc_ok: bool) -> Batch {
    let has_producer = header.producer_id >= 0;
    Batch {
        position,
        base_offset: header.base_offset,
        last_offset: header.last_offset().get(),
        records: header.record_count,
        size_bytes: header.size_bytes(),
        leader_epoch: header.partition_leader_epoch,
        max_timestamp: header.max_timestamp,
        timestamp_type: match header.attributes.timestamp_type() {
            TimestampType::CreateTime => "created",
            TimestampType::LogAppendTime => "appended",
        },
        codec: match header.attributes.codec() {
            Ok(codec) => codec.to_string(),
            Err(error) => error.to_string(),
        },
        producer_id: has_producer.then_some(header.producer_id),
        producer_epoch: has_producer.then_some(header.producer_epoch),
        base_sequence: Some(header.base_sequence).filter(|sequence| *sequence >= 0),
        transactional: header.attributes.is_transactional(),
        control: header.attributes.is_control(),
        delete_horizon: header
            .attributes
            .has_delete_horizon()
            .then_some(header.base_timestamp),
        crc: header.crc,
        crc_ok,
    }
}

//! Dumps the record batches of a `.log` segment.

use std::path::Path;

use ottla_records::{BATCH_OVERHEAD, BatchHeader, RecordIter, TimestampType, decompress};

use super::{
    Dump,
    item::{Batch, Contents, Item, Record},
    reader::Reader,
};
use crate::{failure::Outcome, text::to_base64};

/// Maximum size of a batch to decode, both before and after decompression.
const BATCH_BYTES_MAX: usize = 128 << 20;
/// Position in the batch header of the first byte covered by the CRC.
const CRC_FROM: usize = 21;

pub(super) fn dump(dump: &mut Dump<'_>, path: &Path, base: Option<i64>) -> Outcome<Contents> {
    let mut reader = Reader::open(path)?;
    let mut contents = Contents {
        records: Some(0),
        ..Contents::default()
    };
    let mut next_offset = base.unwrap_or(0);
    while reader.left() > 0 {
        let position = reader.position;
        let mut head = [0; BATCH_OVERHEAD];
        let read = reader.fill(&mut head)?;
        let head = head.get(..read).unwrap_or_default();
        if head.iter().all(|byte| *byte == 0) {
            dump.problem(position, "zeros instead of a batch")?;
            break;
        }
        let header = match BatchHeader::parse(head) {
            Ok(header) => header,
            // Stop: without a valid header, the position of the next batch is unknown.
            Err(error) => {
                let left = reader.size.saturating_sub(position);
                let message = format!("{error}; the last {left} bytes are not read");
                dump.problem(position, message)?;
                break;
            }
        };
        let body = header.size_bytes().saturating_sub(BATCH_OVERHEAD);
        if body as u64 > reader.left() {
            let (size, have) = (header.size_bytes(), reader.size.saturating_sub(position));
            dump.problem(
                position,
                format!("a batch of {size} bytes ends after {have}"),
            )?;
            break;
        }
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
        if !dump_batch(dump, &mut reader, &header, head, position, body)? {
            break;
        }
    }
    Ok(contents)
}

/// Reads, verifies and prints one batch. Returns false if the file ends within it.
fn dump_batch(
    dump: &mut Dump<'_>,
    reader: &mut Reader,
    header: &BatchHeader,
    head: &[u8],
    position: u64,
    body_bytes: usize,
) -> Outcome<bool> {
    let decodes = dump.arguments.deep || (dump.arguments.print_records && !dump.arguments.quiet);
    let is_buffered = decodes && body_bytes <= BATCH_BYTES_MAX;
    let mut body = Vec::new();
    let mut crc = crc32c::crc32c(head.get(CRC_FROM..).unwrap_or_default());
    let is_whole = reader.read_chunks(body_bytes, |piece| {
        crc = crc32c::crc32c_append(crc, piece);
        if is_buffered {
            body.extend_from_slice(piece);
        }
    })?;
    let crc_ok = crc == header.crc;
    dump.item(&Item::Batch(batch(header, position, crc_ok)))?;
    if !is_whole {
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

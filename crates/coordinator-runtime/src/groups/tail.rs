//! Reading the committed records of local replicas and decoding them for the base.
//!
//! Runs beside the owner: reading files and decoding megabytes of a log that is loaded must not
//! keep members waiting.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use tokio::{task::spawn_blocking, time::Instant};
use tracing::{error, warn};

use ottla_coordinator::OffsetsRecord;
use ottla_records::{
    BATCH_OVERHEAD, BatchError, BatchHeader, RecordIter, batches, check_crc, decompress,
    end_transaction,
};
use ottla_types::{LeaderEpoch, Offset, PartitionId, ProducerId};

use crate::{
    FetchAnswer, FetchError, FetchPartition, FetchRequest, FetchedPartition, FetchedRecords,
    Isolation, Reader,
};

use super::OffsetsLog;

/// Most bytes of one partition read at a time.
const PARTITION_BYTES_MAX: usize = 1 << 20;
/// Most bytes read at a time (`offsets.load.buffer.size`).
const FETCH_BYTES_MAX: usize = 5 << 20;
/// Bytes that are decoded without leaving the owner's task.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Most bytes of one decompressed batch: coordinators write none that comes near.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// How far a partition has been folded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// Next offset to fold.
    pub(super) offset: Offset,
    /// Epoch of the last batch folded.
    pub(super) epoch: Option<LeaderEpoch>,
}

/// One thing to fold.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Record(OffsetsRecord),
    Transactional(ProducerId, OffsetsRecord),
    EndTransaction(ProducerId, bool),
}

/// What a batch holds.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Chunk {
    pub(super) first: Offset,
    pub(super) next: Offset,
    pub(super) epoch: Option<LeaderEpoch>,
    pub(super) entries: Vec<Entry>,
}

/// What reading one partition gave.
#[derive(Debug)]
pub(super) enum Tailed {
    /// Batches in order; none if there is nothing new.
    Chunks(Vec<Chunk>),
    /// The position is not in the log.
    OutOfRange { log_start: Offset },
    /// What was folded is not this log's history: an unclean election.
    Diverged,
    /// Not now.
    Failed(FetchError),
    /// A batch that is not what was written; the base stops before it.
    Damaged(BatchError),
}

/// Reads on from these positions; waits until the deadline if there is nothing new.
pub(super) async fn tail(
    log: Arc<dyn OffsetsLog>,
    positions: BTreeMap<PartitionId, Position>,
    deadline: Instant,
) -> Vec<(PartitionId, Tailed)> {
    let answers = log.fetch(request(&positions, deadline)).await;
    let mut tailed = Vec::with_capacity(answers.len());
    for FetchAnswer { id, result } in answers {
        let Some(from) = positions.get(&id).map(|position| position.offset) else {
            continue;
        };
        let outcome = if is_large(&result) {
            let understood = spawn_blocking(move || understand(id, from, result)).await;
            understood.unwrap_or(Tailed::Failed(FetchError::Storage))
        } else {
            understand(id, from, result)
        };
        tailed.push((id, outcome));
    }
    tailed
}

/// Reads committed records of local replicas, whoever leads.
pub(super) fn request(
    positions: &BTreeMap<PartitionId, Position>,
    deadline: Instant,
) -> FetchRequest {
    let partitions = positions.iter().map(|(id, position)| FetchPartition {
        id: *id,
        offset: position.offset,
        max_bytes: PARTITION_BYTES_MAX,
        current_leader_epoch: None,
        last_fetched_epoch: position.epoch,
    });
    FetchRequest {
        partitions: partitions.collect(),
        max_bytes: FETCH_BYTES_MAX,
        min_bytes: 1,
        deadline,
        isolation: Isolation::ReadUncommitted,
        reader: Reader::LocalReplica,
    }
}

/// Whether reading and decoding it would keep the owner's thread from others.
fn is_large(result: &Result<FetchedPartition, FetchError>) -> bool {
    match result.as_ref().map(|read| &read.records) {
        Ok(FetchedRecords::Memory(bytes)) => bytes.len() > INLINE_BYTES_MAX,
        Ok(FetchedRecords::File(_)) => true,
        Ok(FetchedRecords::Empty) | Err(_) => false,
    }
}

/// What the answer to a read from this offset on means.
pub(super) fn understand(
    id: PartitionId,
    from: Offset,
    result: Result<FetchedPartition, FetchError>,
) -> Tailed {
    match result {
        Ok(read) if read.diverging.is_some() => Tailed::Diverged,
        Ok(read) => match bytes_of(read.records) {
            Ok(bytes) => decode(id, &bytes, from, read.high_watermark),
            Err(error) => Tailed::Failed(error),
        },
        Err(FetchError::OffsetOutOfRange { log_start, .. }) => Tailed::OutOfRange { log_start },
        Err(error) => Tailed::Failed(error),
    }
}

fn bytes_of(records: FetchedRecords) -> Result<Bytes, FetchError> {
    match records {
        FetchedRecords::Empty => Ok(Bytes::new()),
        FetchedRecords::Memory(bytes) => Ok(bytes),
        FetchedRecords::File(slice) => slice.read().map_err(|error| {
            warn!(%error, "read internal topic");
            FetchError::Storage
        }),
    }
}

/// Decodes the batches between `from` and `end`, the high watermark of the read.
fn decode(id: PartitionId, bytes: &[u8], from: Offset, end: Offset) -> Tailed {
    let mut chunks = Vec::new();
    for batch in batches(bytes) {
        let decoded = batch.and_then(|(header, batch)| {
            if header.next_offset() <= from || header.next_offset() > end {
                return Ok(None); // Known already, or not committed yet.
            }
            decode_batch(id, &header, batch).map(Some)
        });
        match decoded {
            Ok(chunk) => chunks.extend(chunk),
            Err(error) if chunks.is_empty() => return Tailed::Damaged(error),
            Err(_) => break, // What came before is folded first; the next read meets it again.
        }
    }
    Tailed::Chunks(chunks)
}

fn decode_batch(id: PartitionId, header: &BatchHeader, batch: &[u8]) -> Result<Chunk, BatchError> {
    if !check_crc(batch) {
        return Err(BatchError::Crc);
    }
    // These are the bytes that somebody sent, so nothing is damaged (P-28): whoever stopped here would
    // stand still for good.
    let entries = entries_of(id, header, batch).unwrap_or_else(|error| {
        error!(partition = %id, offset = header.base_offset, %error, "batch not understood");
        Vec::new()
    });
    Ok(Chunk {
        first: header.first_offset(),
        next: header.next_offset(),
        epoch: LeaderEpoch::new(header.partition_leader_epoch),
        entries,
    })
}

/// What is to be folded of a batch. Records are not collected before they are understood: a small batch
/// may hold millions.
fn entries_of(
    id: PartitionId,
    header: &BatchHeader,
    batch: &[u8],
) -> Result<Vec<Entry>, BatchError> {
    let producer = ProducerId::new(header.producer_id);
    if header.attributes.is_control() {
        let end = end_transaction(batch)?.zip(producer);
        let end = end.map(|(end, producer)| Entry::EndTransaction(producer, end.commit));
        return Ok(end.into_iter().collect());
    }
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    let records = decompress(header.attributes.codec()?, body, BATCH_BYTES_MAX)?;
    let (mut entries, mut junk, mut first_junk) = (Vec::new(), 0, None);
    for record in RecordIter::new(header, &records) {
        let record = record?;
        match OffsetsRecord::decode(record.key.unwrap_or_default(), record.value) {
            Ok(Some(decoded)) => entries.push(match producer {
                Some(producer) if header.attributes.is_transactional() => {
                    Entry::Transactional(producer, decoded)
                }
                Some(_) | None => Entry::Record(decoded),
            }),
            Ok(None) => {} // Another kind of group, written by a later version.
            Err(error) => {
                junk += 1;
                first_junk.get_or_insert((record.offset, error));
            }
        }
    }
    if let Some((offset, error)) = first_junk {
        error!(partition = %id, offset, %error, records = junk, "records not understood");
    }
    Ok(entries)
}

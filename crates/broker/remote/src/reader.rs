//! Serves clients' reads and searches of the records that are only in the bucket.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};

use ottla_broker::{
    AbortedTransaction, FetchedPartition, FetchedRecords, Found, FoundOffset, Isolation,
    ListOffsetsError, OffsetQuery, RemoteBatches, RemoteReader, RemoteSource, TimeSearch,
};
use ottla_bucket::{Bucket, BucketError, RemoteChunk};
use ottla_records::{BatchHeader, batches, first_record_since};
use ottla_types::{LeaderEpoch, Offset};

/// The decompression limit per batch, as in a local search (guarantee `bounded-resources`).
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// The most bytes of empty batches that a read passes. That also bounds the chunks that it downloads.
const EMPTIED_BYTES_MAX: usize = 1 << 10;

/// Returns the reader for [`ottla_broker::BrokerConfig::remote_reader`].
pub fn reader(bucket: Bucket) -> Arc<dyn RemoteReader> {
    Arc::new(BucketReader(bucket))
}

struct BucketReader(Bucket);

impl RemoteReader for BucketReader {
    fn read(
        &self,
        source: RemoteSource,
        offset: Offset,
    ) -> BoxFuture<'static, Option<Arc<dyn RemoteBatches>>> {
        let bucket = self.0.clone();
        Box::pin(async move {
            let chunk = read_past_empty_batches(&bucket, &source, offset).await?;
            Some(Arc::new(Batches(chunk)) as Arc<dyn RemoteBatches>)
        })
    }

    fn timestamp_at(&self, source: RemoteSource, offset: Offset) -> BoxFuture<'_, Option<i64>> {
        Box::pin(async move {
            let chunk = self
                .0
                .read_since(source.id, &source.log, offset, i64::MIN, &source.tenant)
                .await
                .ok()??;
            Some(batches_from(&chunk, offset).next()?.0.max_timestamp)
        })
    }

    fn find_by_time<'a>(
        &'a self,
        source: RemoteSource,
        search: TimeSearch<'a>,
    ) -> BoxFuture<'a, Found> {
        find_by_time(&self.0, source, search).boxed()
    }

    fn epochs(&self, source: RemoteSource) -> BoxFuture<'_, Option<Vec<(LeaderEpoch, Offset)>>> {
        Box::pin(async move {
            match self
                .0
                .manifest(source.id, &source.log, &source.tenant)
                .await
            {
                Ok(manifest) => Some(manifest.epochs.clone()),
                // Without its manifest, the records in the bucket are lost, which the health check
                // reports. The local records stay readable.
                Err(BucketError::Missing(_) | BucketError::Corrupt { .. }) => Some(Vec::new()),
                Err(_) => None,
            }
        })
    }
}

/// Reads the chunk at `offset`. If compaction has emptied all its remaining batches, returns them
/// with the next chunk, because a client that advances only by records would fetch them for ever.
async fn read_past_empty_batches(
    bucket: &Bucket,
    source: &RemoteSource,
    offset: Offset,
) -> Option<RemoteChunk> {
    let read = |offset| bucket.read(source.id, &source.log, offset, &source.tenant);
    let mut chunk = read(offset).await.ok()?;
    while chunk.end < source.log.end
        && batches_from(&chunk, offset).all(|(header, _)| header.record_count == 0)
    {
        let emptied = Vec::from_iter(batches_from(&chunk, offset).map(|(_, batch)| batch)).concat();
        if emptied.len() > EMPTIED_BYTES_MAX {
            break;
        }
        let Ok(mut next) = read(chunk.end).await else {
            break;
        };
        let later = batches_from(&next, chunk.end).map(|(_, batch)| batch);
        next.batches = Vec::from_iter([&emptied[..]].into_iter().chain(later))
            .concat()
            .into();
        next.start = chunk.start;
        chunk = next;
    }
    Some(chunk)
}

#[derive(Debug)]
struct Batches(RemoteChunk);

impl RemoteBatches for Batches {
    fn size_bytes(&self) -> usize {
        self.0.batches.len()
    }

    fn within(&self, offsets: Range<Offset>) -> Bytes {
        let chunk = &self.0;
        let bytes_below = |offset: Offset| {
            let all = batches(&chunk.batches).map_while(Result::ok);
            let below = all.take_while(|(header, _)| header.next_offset() <= offset.min(chunk.end));
            below.map(|(_, batch)| batch.len()).sum::<usize>()
        };
        chunk
            .batches
            .slice(bytes_below(offsets.start)..bytes_below(offsets.end))
    }

    fn fill(
        &self,
        response: &mut FetchedPartition,
        offsets: Range<Offset>,
        limit: usize,
        at_least_one: bool,
        isolation: Isolation,
    ) {
        let chunk = &self.0;
        let mut bytes = 0..0;
        let mut end = offsets.start;
        for (header, batch) in batches(&chunk.batches).map_while(Result::ok) {
            if header.next_offset() <= offsets.start {
                bytes = bytes.end + batch.len()..bytes.end + batch.len();
                continue;
            }
            let is_first = bytes.is_empty();
            let fits = bytes.len() + batch.len() <= limit || (is_first && at_least_one);
            // After a gap that compaction left, the first batch may begin beyond the range.
            let is_wanted = header.first_offset() < offsets.end || is_first;
            if !fits || !is_wanted || header.next_offset() > chunk.end {
                break;
            }
            bytes.end += batch.len();
            end = header.next_offset();
        }
        if bytes.is_empty() {
            return;
        }
        response.records = FetchedRecords::Memory(chunk.batches.slice(bytes));
        if isolation == Isolation::ReadCommitted {
            let aborted = chunk
                .aborted(offsets.start..end)
                .map(|transaction| AbortedTransaction {
                    producer_id: transaction.producer_id,
                    first_offset: transaction.first_offset,
                    last_offset: transaction.last_offset,
                    last_stable_offset: transaction.first_offset,
                });
            response.aborted = aborted.collect();
        }
    }
}

async fn find_by_time(bucket: &Bucket, source: RemoteSource, search: TimeSearch<'_>) -> Found {
    let RemoteSource { id, log, tenant } = source;
    let failed = |_| ListOffsetsError::Storage;
    let timestamp = if let OffsetQuery::Timestamp(timestamp) = search.query {
        timestamp
    } else {
        let (mut largest, scan_end) = bucket
            .max_timestamp(id, &log, &tenant)
            .await
            .map_err(failed)?;
        // The first segment may have records below the log start offset, whose timestamps must
        // not count. So read that segment's remaining batches one by one.
        let mut offset = log.start;
        while offset < scan_end {
            let chunk = bucket
                .read(id, &log, offset, &tenant)
                .await
                .map_err(failed)?;
            largest = batches_from(&chunk, offset)
                .fold(largest, |a, (header, _)| a.max(header.max_timestamp));
            offset = chunk.end;
        }
        largest.max(search.local.and_then(|found| found.timestamp).unwrap_or(0))
    };
    let mut offset = log.start;
    while offset < search.local_start
        && let Some(chunk) = bucket
            .read_since(id, &log, offset, timestamp, &tenant)
            .await
            .map_err(failed)?
    {
        let from = std::mem::replace(&mut offset, chunk.end);
        let decoding = Box::new(move || first_since(&chunk, from, timestamp));
        if let Some(found) = (search.decode)(decoding).await? {
            return Ok(Some(found).filter(|found| found.offset < search.local_start));
        }
    }
    Ok(None)
}

fn batches_from(chunk: &RemoteChunk, from: Offset) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    let all = batches(&chunk.batches).map_while(Result::ok);
    all.filter(move |(header, _)| (from.next()..=chunk.end).contains(&header.next_offset()))
}

fn first_since(chunk: &RemoteChunk, from: Offset, timestamp: i64) -> Option<FoundOffset> {
    let mut candidates =
        batches_from(chunk, from).filter(|(header, _)| header.max_timestamp >= timestamp);
    candidates.find_map(|(header, batch)| {
        let bytes_max = DECOMPRESSED_BYTES_MAX.max(batch.len());
        let found = first_record_since(batch, timestamp, from.get(), bytes_max);
        // If the batch cannot be decoded, return its first offset, so that the consumer skips no
        // record.
        let whole = (header.first_offset().max(from).get(), header.max_timestamp);
        let (offset, timestamp) = found.unwrap_or(Some(whole))?;
        Some(FoundOffset {
            offset: Offset::saturating(offset),
            timestamp: Some(timestamp),
            leader_epoch: header.leader_epoch(),
        })
    })
}

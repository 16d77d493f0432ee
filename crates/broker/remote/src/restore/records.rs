//! Reads the records of a restore point's partitions in offset order, downloading each shared tail
//! object only once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{StreamExt as _, stream};

use ottla_bucket::{Bucket, BucketError, Chunk, DataRef, Part, PartitionPoint, Point, names};
use ottla_records::batches;
use ottla_types::{Offset, PartitionId};

/// The maximum number of objects that are downloaded concurrently.
const DOWNLOADS_MAX: usize = 4;

#[async_trait::async_trait]
pub(super) trait Sink: Send {
    /// Receives the next batches of a partition. Returns false to stop reading that partition.
    async fn accept(&mut self, id: PartitionId, batches: Bytes) -> bool;

    /// Whether to keep reading after an error, so that all errors are found.
    fn wants_all_errors(&self) -> bool {
        false
    }
}

/// The progress in one partition.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    pub(super) partition: PartitionPoint,
    /// The next offset to read. The partition is complete once this reaches its end in the restore
    /// point.
    pub(super) next: Offset,
    is_dropped: bool,
}

impl Cursor {
    /// Creates a cursor at the start of the remote log if `history` is true. Otherwise the cursor
    /// starts at the remote log's end, and reads only the tail.
    pub(super) fn new(partition: PartitionPoint, history: bool) -> Cursor {
        let next = if history {
            partition.remote.start
        } else {
            partition.remote.end
        };
        Cursor {
            partition,
            next,
            is_dropped: false,
        }
    }

    /// Passes to `sink` the batches of a chunk that lie between the cursor and `end`, and advances
    /// the cursor.
    async fn feed(&mut self, chunk: Chunk, bytes: Bytes, end: Offset, sink: &mut dyn Sink) {
        if self.is_dropped || chunk.start > self.next {
            return;
        }
        let mut skipped = 0;
        let mut taken = 0;
        for (header, batch) in batches(&bytes).map_while(Result::ok) {
            if header.next_offset() <= self.next {
                skipped += batch.len();
            } else if header.next_offset() <= end {
                self.next = header.next_offset();
                taken += batch.len();
            }
        }
        self.is_dropped = taken > 0
            && !sink
                .accept(chunk.partition, bytes.slice(skipped..skipped + taken))
                .await;
    }

    pub(super) fn is_complete(&self) -> bool {
        self.next == self.partition.end && !self.is_dropped
    }
}

/// Passes the records of `part` to `sink`, and advances `cursors` as far as possible. Returns the
/// errors that stopped any cursor.
pub(super) async fn read(
    bucket: &Bucket,
    part: &Part,
    cursors: &mut BTreeMap<PartitionId, Cursor>,
    sink: &mut dyn Sink,
) -> Vec<BucketError> {
    let mut errors = Vec::new();
    for cursor in cursors.values_mut() {
        if let Err(error) = read_history(bucket, cursor, sink, &mut errors).await {
            errors.push(error);
        }
    }
    let wanted = cursors.clone();
    let first = wanted
        .values()
        .filter(|cursor| cursor.next < cursor.partition.end)
        .map(|cursor| cursor.partition.first_tail)
        .min();
    let download = |at: usize| {
        let wanted = &wanted;
        let data = part.tails[at];
        let is_wanted = move |chunk: &Chunk| {
            wanted
                .get(&chunk.partition)
                .is_some_and(|cursor| at >= cursor.partition.first_tail && chunk.end > cursor.next)
        };
        download(bucket, names::tail(data.id), data, is_wanted)
    };
    let downloads = Vec::from_iter((first.unwrap_or(usize::MAX)..part.tails.len()).map(download));
    let mut objects = stream::iter(downloads).buffered(DOWNLOADS_MAX);
    while let Some(object) = objects.next().await {
        for (chunk, bytes) in object
            .map_err(|error| errors.push(error))
            .unwrap_or_default()
        {
            if let Some(cursor) = cursors.get_mut(&chunk.partition) {
                cursor.feed(chunk, bytes, cursor.partition.end, sink).await;
            }
        }
    }
    let stopped = cursors
        .values()
        .find(|cursor| !cursor.is_complete() && !cursor.is_dropped);
    if let Some(Cursor {
        next, partition, ..
    }) = stopped.filter(|_| errors.is_empty())
    {
        errors.push(BucketError::Missing(format!(
            "offset {next} of {}",
            names::log(partition.id)
        )));
    }
    errors
}

async fn read_history(
    bucket: &Bucket,
    cursor: &mut Cursor,
    sink: &mut dyn Sink,
    errors: &mut Vec<BucketError>,
) -> Result<(), BucketError> {
    let PartitionPoint { id, remote, .. } = cursor.partition;
    let start = cursor.next;
    if start >= remote.end {
        return Ok(());
    }
    let segments = bucket
        .get_segments(id, &bucket.get_manifest(id, &remote).await?)
        .await?;
    let downloads = segments
        .into_iter()
        .filter(|segment| segment.end > start)
        .map(|segment| async move {
            let is_wanted = |chunk: &Chunk| chunk.end > start && chunk.start < segment.end;
            (
                segment.end,
                download(
                    bucket,
                    names::segment(id, segment.data.id),
                    segment.data,
                    is_wanted,
                )
                .await,
            )
        });
    let mut objects = stream::iter(Vec::from_iter(downloads)).buffered(DOWNLOADS_MAX);
    while let Some((end, object)) = objects.next().await.filter(|_| !cursor.is_dropped) {
        match object {
            Ok(chunks) => {
                for (chunk, bytes) in chunks {
                    cursor.feed(chunk, bytes, end, sink).await;
                }
            }
            Err(error) if sink.wants_all_errors() => errors.push(error),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Downloads the wanted chunks of an object with one request.
async fn download(
    bucket: &Bucket,
    name: String,
    data: DataRef,
    is_wanted: impl Fn(&Chunk) -> bool,
) -> Result<Vec<(Chunk, Bytes)>, BucketError> {
    let chunks = bucket.get_index(&name, data).await?.chunks;
    let span = chunks
        .iter()
        .position(&is_wanted)
        .zip(chunks.iter().rposition(&is_wanted));
    let Some((first, last)) = span else {
        return Ok(Vec::new());
    };
    let bytes = bucket.get_chunks(&name, &chunks[first..=last]).await?;
    Ok(chunks[first..]
        .iter()
        .copied()
        .zip(bytes)
        .filter(|(chunk, _)| is_wanted(chunk))
        .collect())
}

/// Returns the partitions that may have a batch of a transaction from the offset `from` on.
pub(super) async fn find_transactions(
    bucket: &Bucket,
    point: &Point,
    from: &(impl Fn(PartitionId) -> Offset + Sync),
) -> Result<BTreeSet<PartitionId>, BucketError> {
    struct Finder(BTreeSet<PartitionId>);

    #[async_trait::async_trait]
    impl Sink for Finder {
        async fn accept(&mut self, id: PartitionId, records: Bytes) -> bool {
            let is_found = batches(&records)
                .map_while(Result::ok)
                .any(|(header, _)| header.attributes.is_transactional());
            self.0.extend(is_found.then_some(id));
            !is_found
        }
    }

    let mut finder = Finder(BTreeSet::new());
    for part in &point.parts {
        // Assume that a compacted partition had transactions, because compaction rewrites committed
        // batches as non-transactional.
        let (compacted, others): (Vec<&PartitionPoint>, _) = part
            .partitions
            .iter()
            .partition(|partition| partition.touched > from(partition.id));
        finder
            .0
            .extend(compacted.iter().map(|partition| partition.id));
        let cursor = |&partition: &PartitionPoint| Cursor {
            partition,
            next: from(partition.id)
                .max(partition.remote.start)
                .min(partition.end),
            is_dropped: false,
        };
        let mut cursors = others
            .into_iter()
            .map(|partition| (partition.id, cursor(partition)))
            .collect();
        read(bucket, part, &mut cursors, &mut finder)
            .await
            .pop()
            .map_or(Ok(()), Err)?;
    }
    Ok(finder.0)
}

/// Downloads and checks all records of a point. Returns their size in bytes, and every error.
pub async fn verify(bucket: &Bucket, point: &Point) -> (u64, Vec<BucketError>) {
    struct Counter(u64);

    #[async_trait::async_trait]
    impl Sink for Counter {
        async fn accept(&mut self, _: PartitionId, batches: Bytes) -> bool {
            self.0 += batches.len() as u64;
            true
        }

        fn wants_all_errors(&self) -> bool {
            true
        }
    }

    let mut counter = Counter(0);
    let mut errors = Vec::new();
    for part in &point.parts {
        let mut cursors = part
            .partitions
            .iter()
            .map(|partition| (partition.id, Cursor::new(*partition, true)))
            .collect();
        errors.extend(read(bucket, part, &mut cursors, &mut counter).await);
    }
    (counter.0, errors)
}

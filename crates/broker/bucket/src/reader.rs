//! Reads a remote log for clients, through the cache.
//!
//! Any future of this module may be dropped at any time. Its downloads continue, and a later call
//! finds them in the cache.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};

use ottla_ledger::Tenant;
use ottla_metadata::RemoteLog;
use ottla_types::{Offset, PartitionId};

use crate::{
    bucket::Bucket,
    cache::Loaded,
    data::{Aborted, CHUNK_BYTES, Chunk, Index},
    manifest::{Manifest, Segment},
    names,
    store::BucketError,
};

/// How many chunks are read ahead for a client that reads sequentially, and the most chunks that
/// one read-ahead request downloads.
const AHEAD_CHUNKS: usize = 8;

/// A chunk of batches from the bucket. Readers must ignore the batches that end after `end`.
#[derive(Clone, Debug)]
pub struct RemoteChunk {
    pub batches: Bytes,
    pub start: Offset,
    pub end: Offset,
    index: Arc<Index>,
}

impl RemoteChunk {
    /// Returns the aborted transactions that overlap `offsets`, in the order of their markers.
    pub fn aborted(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Aborted> {
        let all = &self.index.aborted;
        let later =
            &all[all.partition_point(|transaction| transaction.last_offset < offsets.start)..];
        later
            .iter()
            .filter(move |transaction| transaction.first_offset < offsets.end)
    }
}

impl Bucket {
    /// Returns the chunk that has the first batch at or after `offset`, which must be in `log`.
    ///
    /// # Errors
    /// `Missing` if no segment covers `offset` or an object is absent, `Corrupt` if an object is
    /// damaged, and `Unavailable` if the store fails.
    pub async fn read(
        &self,
        id: PartitionId,
        log: &RemoteLog,
        offset: Offset,
        tenant: &Tenant,
    ) -> Result<RemoteChunk, BucketError> {
        let segment = self.find_segment(id, log, offset, i64::MIN, tenant).await?;
        let lost = || BucketError::Missing(format!("offset {offset} of {}", names::log(id)));
        let segment = segment
            .filter(|segment| segment.start <= offset)
            .ok_or_else(lost)?;
        let index = self.index(id, segment, tenant).await?;
        let at = index.chunks.partition_point(|chunk| chunk.end <= offset);
        let chunk = *index.chunks.get(at).ok_or_else(lost)?;
        let wanted = self.chunk(segment, Arc::clone(&index), chunk, tenant);
        let ahead = async {
            if offset == chunk.start {
                self.read_ahead(id, log, segment, &index.chunks[at + 1..], tenant);
            }
        };
        futures::join!(wanted, ahead).0
    }

    /// Returns the first chunk that ends after `offset` and has a timestamp of at least
    /// `timestamp`.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if an object that the search needs is absent or damaged, and
    /// `Unavailable` if the store fails.
    pub async fn read_since(
        &self,
        id: PartitionId,
        log: &RemoteLog,
        mut offset: Offset,
        timestamp: i64,
        tenant: &Tenant,
    ) -> Result<Option<RemoteChunk>, BucketError> {
        while let Some(segment) = self
            .find_segment(id, log, offset, timestamp, tenant)
            .await?
        {
            let index = self.index(id, segment, tenant).await?;
            let mut chunks = index
                .chunks
                .iter()
                .take_while(|chunk| chunk.start < segment.end);
            if let Some(&chunk) =
                chunks.find(|chunk| chunk.end > offset && chunk.max_timestamp >= timestamp)
            {
                return self.chunk(segment, index, chunk, tenant).await.map(Some);
            }
            offset = segment.end;
        }
        Ok(None)
    }

    /// Returns the largest timestamp of the segments that lie entirely in `log`, and the offset at
    /// which those segments begin. The caller must scan the records between the log start offset
    /// and that offset itself.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if the manifest or a page is absent or damaged, and `Unavailable` if
    /// the store fails.
    pub async fn max_timestamp(
        &self,
        id: PartitionId,
        log: &RemoteLog,
        tenant: &Tenant,
    ) -> Result<(i64, Offset), BucketError> {
        let manifest = self.manifest(id, log, tenant).await?;
        let mut largest = -1;
        let mut from = log.start;
        let mut segments = manifest.segments.clone();
        for &page in manifest.pages.iter().filter(|page| page.end > log.start) {
            if page.start < log.start {
                segments.extend(&*self.page(id, page, tenant).await?)
            } else {
                largest = largest.max(page.max_timestamp);
            }
        }
        for segment in segments {
            if segment.start < log.start {
                from = from.max(segment.end);
            } else {
                largest = largest.max(segment.max_timestamp);
            }
        }
        Ok((largest, from))
    }

    /// Returns the first segment that ends after `offset` and has a timestamp of at least
    /// `timestamp`.
    ///
    /// # Errors
    /// `Missing` or `Corrupt` if the manifest or a page is absent or damaged, and `Unavailable` if
    /// the store fails.
    pub async fn find_segment(
        &self,
        id: PartitionId,
        log: &RemoteLog,
        offset: Offset,
        timestamp: i64,
        tenant: &Tenant,
    ) -> Result<Option<Segment>, BucketError> {
        let find = |segments: &[Segment]| {
            let later = &segments[segments.partition_point(|segment| segment.end <= offset)..];
            later
                .iter()
                .find(|segment| segment.max_timestamp >= timestamp)
                .copied()
        };
        let manifest = self.manifest(id, log, tenant).await?;
        for &page in &manifest.pages {
            if page.end > offset
                && page.max_timestamp >= timestamp
                && let Some(found) = find(&self.page(id, page, tenant).await?)
            {
                return Ok(Some(found));
            }
        }
        Ok(find(&manifest.segments))
    }

    fn read_ahead(
        &self,
        id: PartitionId,
        log: &RemoteLog,
        segment: Segment,
        rest: &[Chunk],
        tenant: &Tenant,
    ) {
        self.begin_run(segment, rest, AHEAD_CHUNKS, tenant);
        if rest.len() >= AHEAD_CHUNKS {
            return;
        }
        let next = async {
            let next = self
                .find_segment(id, log, segment.end, i64::MIN, tenant)
                .await
                .ok()??;
            Some((next, self.index(id, next, tenant).await.ok()?))
        };
        if let Some((next, index)) = next.now_or_never().flatten() {
            self.begin_run(next, &index.chunks, AHEAD_CHUNKS - rest.len(), tenant);
        }
    }

    /// If one of the first `wanted` chunks is not cached, downloads it and its successors in one
    /// request.
    fn begin_run(&self, segment: Segment, chunks: &[Chunk], wanted: usize, tenant: &Tenant) {
        let key = |chunk: &Chunk| (segment.data.id, chunk.position);
        let is_absent = |chunk: &Chunk| !self.cache.contains(key(chunk));
        let Some(first) = chunks.iter().take(wanted).position(is_absent) else {
            return;
        };
        let absent = chunks[first..]
            .iter()
            .take(AHEAD_CHUNKS)
            .take_while(|chunk| is_absent(chunk));
        let leases = self
            .cache
            .reserve_ahead(tenant, absent.map(|chunk| chunk.bytes));
        let bucket = self.clone();
        let run = chunks[first..][..leases.len()].to_vec();
        let download = async move {
            let name = names::segment(run[0].partition, segment.data.id);
            bucket.get_chunks(&name, &run).await.ok()
        };
        let download = download.boxed().shared();
        for (at, (lease, chunk)) in leases.into_iter().zip(&chunks[first..]).enumerate() {
            let download = download.clone();
            let alone = self.load_chunk(segment, *chunk);
            let load = async move {
                match download.await {
                    // Copy the chunk, because a slice would keep all chunks of the request in
                    // memory.
                    Some(run) => Ok((Bytes::copy_from_slice(&run[at]), run[at].len())),
                    // The combined download failed, so download this chunk alone. A damaged chunk
                    // must fail only reads of its own offsets.
                    None => alone.await,
                }
            };
            drop(
                self.cache
                    .begin(key(chunk), lease, chunk.bytes, load.boxed()),
            );
        }
    }

    /// Like [`Bucket::get_manifest`], through the cache.
    ///
    /// # Errors
    /// The same as [`Bucket::get_manifest`]. A failure is not cached, so the next call tries again.
    pub async fn manifest(
        &self,
        id: PartitionId,
        log: &RemoteLog,
        tenant: &Tenant,
    ) -> Result<Arc<Manifest>, BucketError> {
        let Some(object) = log.manifest else {
            return Ok(Arc::default());
        };
        let load = || self.load_manifest(id, *log);
        self.cache.get((object, 0), tenant, 0, load).await
    }

    async fn page(
        &self,
        id: PartitionId,
        page: crate::manifest::Page,
        tenant: &Tenant,
    ) -> Result<Arc<Vec<Segment>>, BucketError> {
        let load = || self.load_page(id, page);
        self.cache.get((page.id, 0), tenant, 0, load).await
    }

    async fn index(
        &self,
        id: PartitionId,
        segment: Segment,
        tenant: &Tenant,
    ) -> Result<Arc<Index>, BucketError> {
        let data = segment.data;
        let load = || self.load_index(id, segment);
        self.cache
            .get((data.id, data.batch_bytes), tenant, CHUNK_BYTES / 4, load)
            .await
    }

    async fn chunk(
        &self,
        segment: Segment,
        index: Arc<Index>,
        chunk: Chunk,
        tenant: &Tenant,
    ) -> Result<RemoteChunk, BucketError> {
        let key = (segment.data.id, chunk.position);
        let load = || self.load_chunk(segment, chunk);
        let batches = self.cache.get(key, tenant, chunk.bytes, load).await?;
        Ok(RemoteChunk {
            batches: Bytes::clone(&batches),
            start: chunk.start,
            end: chunk.end.min(segment.end),
            index,
        })
    }

    // The `load_*` functions return boxed futures, because every calling crate would compile an
    // `async fn` again (docs/CONTRIBUTING.md#build-profiles).
    fn load_manifest(
        &self,
        id: PartitionId,
        log: RemoteLog,
    ) -> BoxFuture<'static, Loaded<Manifest>> {
        let bucket = self.clone();
        Box::pin(async move {
            let manifest = bucket.get_manifest(id, &log).await?;
            let bytes = manifest.memory_bytes();
            Ok((manifest, bytes))
        })
    }

    fn load_page(
        &self,
        id: PartitionId,
        page: crate::manifest::Page,
    ) -> BoxFuture<'static, Loaded<Vec<Segment>>> {
        let bucket = self.clone();
        Box::pin(async move {
            let segments = bucket.get_page(id, page).await?;
            let bytes = size_of_val(&*segments);
            Ok((segments, bytes))
        })
    }

    fn load_index(&self, id: PartitionId, segment: Segment) -> BoxFuture<'static, Loaded<Index>> {
        let bucket = self.clone();
        let data = segment.data;
        Box::pin(async move {
            let index = bucket.get_index(&names::segment(id, data.id), data).await?;
            let bytes = size_of_val(&*index.chunks) + size_of_val(&*index.aborted);
            Ok((index, bytes))
        })
    }

    fn load_chunk(&self, segment: Segment, chunk: Chunk) -> BoxFuture<'static, Loaded<Bytes>> {
        let bucket = self.clone();
        Box::pin(async move {
            let name = names::segment(chunk.partition, segment.data.id);
            let mut bytes = bucket.get_chunks(&name, &[chunk]).await?.remove(0);
            // Copy a small chunk, because it is a slice of the connection's much larger buffer and
            // would keep that buffer in memory.
            if bytes.len() < CHUNK_BYTES / 4 {
                bytes = Bytes::copy_from_slice(&bytes);
            }
            Ok((bytes, chunk.bytes))
        })
    }
}

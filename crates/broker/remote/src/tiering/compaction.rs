//! Compacts a remote log: downloads it, filters it by the local cleaner's rules, and uploads what
//! changed.
//!
//! # Invariant
//! All replaced segments are swapped in one commit, so no version of the remote log has lost a
//! tombstone but kept the value that it deleted.

use std::{collections::BTreeSet, ops::Range};

use bytes::Bytes;
use tracing::info;

use ottla_broker::TopicSettings;
use ottla_bucket::{Aborted, BucketError, Chunk, DataWriter, OBJECT_BYTES, Segment, names};
use ottla_config::CleanerConfig;
use ottla_records::{BatchError, batches};
use ottla_storage::{AbortedTransaction, CompactionConfig, Compactor};
use ottla_types::{Offset, PartitionId, WallClockMs};

use super::edit::Edit;
use crate::context::{Context, RemoteError};

/// An unchanged segment of this size is not merged with its neighbors.
const KEPT_BYTES_MIN: u64 = OBJECT_BYTES as u64 / 4;
/// The number of chunks that one request downloads.
const CHUNKS_PER_REQUEST: usize = 8;

pub(super) struct Pass {
    id: PartitionId,
    config: CompactionConfig,
    start: Offset,
    dirty: Range<Offset>,
    /// The remote segments that begin below the end of `dirty`.
    segments: Vec<Segment>,
    /// The most time that a merged segment may span, so that retention can still delete it.
    span_ms_max: u64,
}

/// The work that a compaction pass has left for the next pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remaining {
    Nothing,
    /// The key map was full before the end of the dirty range.
    Keys,
}

/// Returns a pass if the dirty ratio, the maximum lag or an expired tombstone calls for one.
pub(super) async fn plan(
    cx: &Context,
    edit: &Edit<'_>,
    settings: &TopicSettings,
) -> Result<Option<Pass>, RemoteError> {
    let log = edit.base;
    let limits = &settings.log;
    let time = cx.broker.time().bounds;
    let has_expired = edit
        .manifest
        .next_horizon
        .is_some_and(|horizon| horizon <= time.earliest);
    let clean = log.clean.max(log.start);
    let may_compact = settings.may_compact && cleaner(cx).threads > 0;
    let config = limits.compaction.filter(|_| may_compact);
    let Some(config) = config.filter(|_| clean < log.end || has_expired) else {
        return Ok(None);
    };
    let age_ms = |now: WallClockMs, segment: &Segment, timestamp: i64| {
        u64::try_from(now.0.saturating_sub(timestamp.min(segment.uploaded.0))).unwrap_or(0)
    };
    let mut segments = cx
        .bucket
        .get_segments(edit.local.id, &edit.manifest)
        .await?;
    let is_cleanable = |segment: &&Segment| {
        segment.end <= clean
            || age_ms(time.earliest, segment, segment.newest_time()) >= config.min_lag_ms
    };
    segments.truncate(segments.iter().take_while(is_cleanable).count());
    let dirty = &segments[segments.partition_point(|segment| segment.end <= clean)..];
    let size = |list: &[Segment]| {
        list.iter()
            .map(|segment| segment.data.batch_bytes as f64)
            .sum::<f64>()
    };
    let is_overdue = |segment: &Segment| {
        config
            .max_lag_ms
            .is_some_and(|lag| age_ms(time.latest, segment, segment.first_timestamp) > lag)
    };
    let is_dirty =
        size(dirty) > config.min_dirty_ratio * size(&segments) || dirty.iter().any(is_overdue);
    let end = dirty
        .last()
        .filter(|_| is_dirty)
        .map_or(clean, |segment| segment.end);
    segments.retain(|segment| segment.start < end);
    let retention_ms = limits.retention_ms.filter(|_| limits.cleanup_delete);
    Ok(
        ((is_dirty || has_expired) && !segments.is_empty()).then_some(Pass {
            id: edit.local.id,
            config,
            start: log.start,
            dirty: clean..end,
            segments,
            span_ms_max: retention_ms.map_or(u64::MAX, |ms| ms.min(limits.segment_ms)),
        }),
    )
}

fn cleaner(cx: &Context) -> CleanerConfig {
    CleanerConfig::resolve(None, None, &cx.server)
}

/// The segment that is being written.
#[derive(Default)]
struct Output {
    writer: DataWriter,
    aborted: BTreeSet<Aborted>,
    /// The first and the last input segment that were merged into this output.
    inputs: Option<(Segment, Segment)>,
    /// The resulting segments so far, both rewritten and unchanged.
    written: Vec<Segment>,
}

impl Pass {
    pub(super) async fn run(
        self,
        cx: &Context,
        edit: &mut Edit<'_>,
    ) -> Result<Remaining, RemoteError> {
        let version = edit.manifest.log.version;
        let mut compactor = self.map(cx).await?;
        let end = compactor.end();
        let mut output = Output::default();
        let mut replaced = self.segments[0].start..self.segments[0].start;
        for &segment in self
            .segments
            .iter()
            .take_while(|segment| segment.start < end)
        {
            let (chunks, mut aborted) = self.index(cx, segment).await?;
            // Ignore the aborted transactions below the clean offset: no batch there is
            // transactional any more, and their markers may be gone.
            aborted.retain(|transaction| transaction.last_offset >= self.dirty.start);
            if !self.may_merge(&output, segment) {
                self.flush(cx, version, &mut output).await?;
            }
            let mut pieces = Vec::new();
            let mut next = segment.start;
            let mut is_kept = segment.data.batch_bytes >= KEPT_BYTES_MIN;
            for part in chunks.chunks(CHUNKS_PER_REQUEST) {
                for input in cx.bucket.get_chunks(&self.name(segment), part).await? {
                    let offsets = self.start..segment.end;
                    let batches = input.clone();
                    let job = move |compactor: &mut Compactor| filter(compactor, &batches, offsets);
                    let (returned, piece) = self.step(cx, segment, compactor, job).await?;
                    compactor = returned;
                    is_kept &= piece == input;
                    pieces.push(piece);
                    // Once the segment has changed, write each piece out instead of collecting the
                    // pieces, because recompressed batches can grow.
                    for piece in pieces.drain(..if is_kept { 0 } else { pieces.len() }) {
                        next = output.writer.push(self.id, next, piece);
                        output.aborted.extend(&aborted);
                        output.inputs =
                            Some((output.inputs.map_or(segment, |(first, _)| first), segment));
                        if output.writer.bytes() >= 2 * OBJECT_BYTES {
                            self.flush(cx, version, &mut output).await?;
                        }
                    }
                }
            }
            replaced.end = segment.end;
            if is_kept {
                self.flush(cx, version, &mut output).await?;
                output.written.push(segment);
            }
        }
        self.flush(cx, version, &mut output).await?;
        info!(topic = %edit.local.topic, partition = %self.id.partition, clean_offset = %end, "remote log compacted");
        let manifest = &mut edit.manifest;
        manifest.log.clean = end;
        manifest.log.touched = manifest.log.touched.max(end);
        manifest.next_horizon = compactor.next_horizon();
        edit.replace(replaced, output.written).await?;
        Ok(if self.dirty.start < end && end < self.dirty.end {
            Remaining::Keys
        } else {
            Remaining::Nothing
        })
    }

    /// Builds the key map from the dirty range, as far as the keys fit.
    async fn map(&self, cx: &Context) -> Result<Compactor, RemoteError> {
        let mut dirty = Vec::new();
        let mut aborted = BTreeSet::new();
        for &segment in self
            .segments
            .iter()
            .filter(|segment| segment.end > self.dirty.start)
        {
            let (chunks, own) = self.index(cx, segment).await?;
            // Limit each aborted transaction to this segment: after an unclean election, the
            // offsets up to its marker in a later segment may hold other records.
            aborted.extend(own.into_iter().map(|transaction| Aborted {
                last_offset: transaction.last_offset.min(segment.end.plus(-1)),
                ..transaction
            }));
            dirty.push((segment, chunks));
        }
        let aborted = Vec::from_iter(aborted.into_iter().map(|transaction| AbortedTransaction {
            producer_id: transaction.producer_id,
            first_offset: transaction.first_offset,
            last_offset: transaction.last_offset,
            last_stable_offset: transaction.first_offset,
        }));
        let secret = cx.bucket.new_object(0).unique;
        let mut compactor = Compactor::new(
            self.dirty.clone(),
            &aborted,
            self.config,
            cx.broker.time().bounds,
            secret.as_bytes(),
            cleaner(cx).dedupe_buffer_bytes,
        );
        for (segment, chunks) in dirty {
            for part in chunks.chunks(CHUNKS_PER_REQUEST) {
                if part[0].start >= compactor.end() {
                    break;
                }
                for input in cx.bucket.get_chunks(&self.name(segment), part).await? {
                    let map = move |compactor: &mut Compactor| {
                        let valid = batches(&input).map_while(Result::ok);
                        let mut valid =
                            valid.take_while(|(header, _)| header.next_offset() <= segment.end);
                        valid.try_for_each(|(header, batch)| compactor.map(&header, batch))
                    };
                    compactor = self.step(cx, segment, compactor, map).await?.0;
                }
            }
        }
        compactor.finish_map();
        Ok(compactor)
    }

    /// Decodes the records of one chunk on the I/O pool.
    async fn step<T: Send + 'static>(
        &self,
        cx: &Context,
        segment: Segment,
        mut compactor: Compactor,
        job: impl FnOnce(&mut Compactor) -> Result<T, BatchError> + Send + 'static,
    ) -> Result<(Compactor, T), RemoteError> {
        let name = self.name(segment);
        cx.off_thread(move || {
            let result = job(&mut compactor).map_err(|error| BucketError::corrupt(&name, error))?;
            Ok((compactor, result))
        })
        .await
    }

    async fn index(
        &self,
        cx: &Context,
        segment: Segment,
    ) -> Result<(Vec<Chunk>, Vec<Aborted>), RemoteError> {
        let mut index = cx
            .bucket
            .get_index(&self.name(segment), segment.data)
            .await?;
        index.chunks.retain(|chunk| chunk.start < segment.end);
        Ok((index.chunks, index.aborted))
    }

    fn name(&self, segment: Segment) -> String {
        names::segment(self.id, segment.data.id)
    }

    fn may_merge(&self, output: &Output, next: Segment) -> bool {
        output.inputs.is_none_or(|(first, last)| {
            last.end == next.start
                && output.writer.bytes() < OBJECT_BYTES / 2
                && next.newest_time().abs_diff(first.newest_time()) <= self.span_ms_max
        })
    }

    async fn flush(
        &self,
        cx: &Context,
        version: u64,
        output: &mut Output,
    ) -> Result<(), RemoteError> {
        let writer = std::mem::take(&mut output.writer);
        let aborted = Vec::from_iter(std::mem::take(&mut output.aborted));
        if let Some((_, last)) = output.inputs.take().filter(|_| writer.bytes() > 0) {
            let put = cx
                .bucket
                .put_segment(self.id, version, writer, aborted, last.uploaded);
            output.written.push(put.await?);
        }
        Ok(())
    }
}

/// Compacts the batches of `input` that end within `offsets`, and returns what remains of them.
fn filter(
    compactor: &mut Compactor,
    input: &[u8],
    offsets: Range<Offset>,
) -> Result<Bytes, BatchError> {
    let mut output = Vec::new();
    for batch in batches(input) {
        let (header, batch) = batch?;
        let next = header.next_offset();
        if offsets.start < next && next <= offsets.end {
            let left = compactor.filter(&header, batch, next == offsets.end)?;
            output.extend_from_slice(&left.unwrap_or_default());
        }
    }
    Ok(output.into())
}

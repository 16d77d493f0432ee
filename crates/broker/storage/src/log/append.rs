//! Appends to a log. The leader assigns offsets; a follower stores the leader's bytes unchanged.
//!
//! # Invariants
//! * An append is atomic: after a failure, partially written batches are truncated (S-7).
//! * The returned bytes are identical to those in the file, so they can be sent to followers.

use bytes::{Bytes, BytesMut};

use ottla_records::{
    BatchError, BatchHeader, EndTransaction, TimestampType, batches, check_crc, end_transaction,
    stamp, stamp_log_append_time,
};
use ottla_types::{LeaderEpoch, Offset, WallClockMs};

use super::Log;
use crate::active::{ActiveSegment, Pending};
use crate::error::{AppendError, DiskError, LogError};
use crate::producers::Producers;

/// One batch after its append, with the offsets that it has in the log.
#[derive(Clone, Debug)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// The append timestamp, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<WallClockMs>,
    /// The batch exactly as stored in the segment.
    pub bytes: Bytes,
}

/// A batch with assigned offsets that is ready to be written.
struct PreparedBatch {
    header: BatchHeader,
    bytes: Bytes,
    marker: Option<EndTransaction>,
}

impl Log {
    /// Appends one validated batch as the leader of `leader_epoch`.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn append_as_leader(
        &mut self,
        batch: BytesMut,
        leader_epoch: LeaderEpoch,
        now: WallClockMs,
    ) -> Result<Appended, AppendError> {
        let mut appended = self.append_many_as_leader(vec![batch], leader_epoch, now)?;
        // Appending one batch returns exactly one result.
        appended
            .pop()
            .ok_or(AppendError::Corrupt(BatchError::Length(0)))
    }

    /// Assigns offsets and `leader_epoch` to validated batches and appends them, with one write per
    /// segment.
    ///
    /// # Errors
    /// On any error, no batch was appended.
    pub fn append_many_as_leader(
        &mut self,
        batches: Vec<BytesMut>,
        leader_epoch: LeaderEpoch,
        now: WallClockMs,
    ) -> Result<Vec<Appended>, AppendError> {
        self.ensure_writable()?;
        let latest = self.epochs.latest();
        if let Some(latest) = latest.filter(|latest| leader_epoch < *latest) {
            return Err(AppendError::EpochRegressed {
                latest,
                found: leader_epoch,
            });
        }
        self.limit_cleaner_marks()?;
        let uses_append_time = self.config.timestamp_type == TimestampType::LogAppendTime;
        let mut prepared = Vec::with_capacity(batches.len());
        let mut next = self.log_end_offset();
        for mut batch in batches {
            stamp(&mut batch, next, leader_epoch);
            if uses_append_time {
                stamp_log_append_time(&mut batch, now);
            }
            let header = BatchHeader::parse(&batch).map_err(|error| match error {
                BatchError::Offsets {
                    last_offset_delta, ..
                } if last_offset_delta >= 0 => AppendError::OffsetsExhausted,
                error => AppendError::Corrupt(error),
            })?;
            let size_bytes = header.size_bytes();
            if size_bytes != batch.len() {
                let error = BatchError::Short {
                    needed: size_bytes,
                    have: batch.len(),
                };
                return Err(AppendError::Corrupt(error));
            }
            let segment_bytes = self.config.segment_bytes_max();
            if size_bytes as u64 > segment_bytes {
                return Err(AppendError::BatchTooLarge {
                    size_bytes,
                    segment_bytes,
                });
            }
            next = header.next_offset();
            prepared.push(prepare(header, batch.freeze())?);
        }
        self.append_prepared(&prepared, now)?;
        Ok(prepared
            .into_iter()
            .map(|prepared| Appended {
                base_offset: prepared.header.first_offset(),
                last_offset: prepared.header.last_offset(),
                log_append_time: uses_append_time.then_some(now),
                bytes: prepared.bytes,
            })
            .collect())
    }

    /// Appends replicated batches unchanged, with one write per segment. Each element of `records`
    /// holds one or more complete batches. Offset gaps are accepted only in the compacted range
    /// declared through [`Log::continue_from`].
    ///
    /// # Errors
    /// On any error, no batch was appended.
    pub fn append_as_follower(
        &mut self,
        records: &[Bytes],
        now: WallClockMs,
    ) -> Result<(), AppendError> {
        self.ensure_writable()?;
        let mut prepared = Vec::new();
        let mut expected = self.log_end_offset();
        let mut latest = self.epochs.latest();
        let all = records
            .iter()
            .flat_map(|bytes| batches(bytes).map(move |batch| (bytes, batch)));
        for (bytes, batch) in all {
            let (header, batch) = batch.map_err(AppendError::Corrupt)?;
            if !check_crc(batch) {
                return Err(AppendError::Corrupt(BatchError::Crc));
            }
            if !ActiveSegment::fits_any(batch.len()) {
                return Err(AppendError::Corrupt(BatchError::Length(
                    header.batch_length,
                )));
            }
            let found = header.first_offset();
            let follows_gap = found > expected && found <= self.cleaner_marks().touched;
            if found != expected
                && !follows_gap
                && !(prepared.is_empty() && self.starts_inside(&header))
            {
                return Err(AppendError::OutOfOrder { expected, found });
            }
            if let (Some(latest), Some(found)) = (latest, header.leader_epoch())
                && found < latest
            {
                return Err(AppendError::EpochRegressed { latest, found });
            }
            latest = header.leader_epoch().or(latest);
            expected = header.next_offset();
            prepared.push(prepare(header, bytes.slice_ref(batch))?);
        }
        let Some(first) = prepared.first() else {
            return Err(AppendError::Corrupt(BatchError::Short {
                needed: 1,
                have: 0,
            }));
        };
        let base_offset = first.header.first_offset();
        if base_offset < self.log_end_offset() {
            self.append_below_log_start(base_offset, &prepared, now)
        } else {
            self.append_prepared(&prepared, now)
        }
    }

    /// Returns whether the log is empty and its start offset is in the middle of this batch, as can
    /// happen after DeleteRecords on the leader.
    fn starts_inside(&self, header: &BatchHeader) -> bool {
        let start = self.log_start_offset;
        self.sealed.is_empty()
            && self.active.end().position == 0
            && start == self.log_end_offset()
            && header.first_offset() < start
            && header.last_offset() >= start
    }

    /// Appends to a new first segment whose base offset is below the unchanged log start offset.
    /// The old empty segment is removed on success and restored on failure.
    fn append_below_log_start(
        &mut self,
        base_offset: Offset,
        prepared: &[PreparedBatch],
        now: WallClockMs,
    ) -> Result<(), AppendError> {
        self.prepare_truncation(base_offset).map_err(append_error)?;
        let below = ActiveSegment::create(&self.state, &self.dir, base_offset, now)?;
        self.dir_sync.on_changed();
        let empty = std::mem::replace(&mut self.active, below);
        // Start a new log generation, so that earlier flushes do not count for these batches.
        self.enter_new_generation();
        let (start, flushed) = (self.log_start_offset, self.flushed_offset);
        let producers = self.producers.current.clone();
        self.flushed_offset = base_offset;
        let appended = self.append_prepared(prepared, now);
        self.log_start_offset = start;
        self.mark.set_log_start(start);
        let unused = if appended.is_ok() {
            self.mark.set(base_offset);
            empty.base_offset()
        } else {
            self.flushed_offset = flushed;
            self.producers.current = producers;
            self.active = empty;
            self.detached = false;
            base_offset
        };
        self.publish_segments();
        self.publish_log_start_offset();
        // The new generation may have dropped the snapshot of adopted producers (P-8).
        if self.has_producers() {
            self.queue_snapshot();
        }
        self.remove_segment(unused)?;
        appended
    }

    /// Returns whether appending this batch next would start a new segment. The rare roll for
    /// exhausted relative offsets is missed if the batch has no offsets yet.
    pub fn would_roll(&self, header: &BatchHeader, now: WallClockMs) -> bool {
        let (pending, is_held) = (Pending::default(), self.holds_early_rolls);
        (self.active).must_roll(&self.config, header, pending, now, is_held)
    }

    /// Writes batches with assigned offsets, rolling segments as needed.
    fn append_prepared(
        &mut self,
        prepared: &[PreparedBatch],
        now: WallClockMs,
    ) -> Result<(), AppendError> {
        let start = self.log_end_offset();
        let bytes: Vec<Bytes> = prepared
            .iter()
            .map(|prepared| prepared.bytes.clone())
            .collect();
        let (mut from, mut pending) = (0, Pending::default());
        // A copy of the producer state for rollback, taken only if the append spans segments.
        let mut before = None;
        for (at, batch) in prepared.iter().enumerate() {
            if self.active.must_roll(
                &self.config,
                &batch.header,
                pending,
                now,
                self.holds_early_rolls,
            ) {
                if from < at && before.is_none() {
                    before = Some(self.producers.current.clone());
                }
                let written = self
                    .write_run(&prepared[from..at], &bytes[from..at])
                    .and_then(|()| self.roll(now));
                written.map_err(|error| self.undo(start, before.take(), error))?;
                (from, pending) = (at, Pending::default());
            }
            pending.bytes += batch.header.size_bytes() as u64;
            pending.batches += 1;
        }
        let written = self.write_run(&prepared[from..], &bytes[from..]);
        written.map_err(|error| self.undo(start, before, error))?;
        self.active.publish();
        Ok(())
    }

    /// Writes batches to the active segment and updates leader epochs, producer state and indexes.
    fn write_run(&mut self, prepared: &[PreparedBatch], bytes: &[Bytes]) -> Result<(), DiskError> {
        let Some(first) = prepared.first().map(|batch| batch.header.first_offset()) else {
            return Ok(());
        };
        let end = self.log_end_offset();
        assert!(
            first >= end,
            "{}: a batch at {first} would repeat offsets below the log end {end}",
            self.dir.display()
        );
        if self.config.preallocate && self.active.end().position == 0 {
            self.active.allocate(self.config.segment_bytes_max());
        }
        self.active.write(bytes)?;
        self.keep_for_journal(bytes);
        for PreparedBatch { header, marker, .. } in prepared {
            if let Some(epoch) = header.leader_epoch() {
                // A gap left by compaction belongs to the epoch of the batch after it.
                self.assign_epoch(epoch, self.log_end_offset());
            }
            let ids_max = self.config.producer_ids_max;
            if let Some(aborted) = self.producers.on_appended(header, *marker, ids_max) {
                self.shared.aborted.push(aborted);
            }
            self.active
                .index_batch(header, self.config.index_interval_bytes);
        }
        Ok(())
    }

    /// Rolls back a partly written append. The producer state is restored from `before`: without
    /// free file descriptors no snapshot can be read, and a rebuild would scan the whole log.
    fn undo(&mut self, start: Offset, before: Option<Producers>, error: DiskError) -> AppendError {
        if self.log_end_offset() <= start {
            return error.into();
        }
        let truncated = self.truncate_segments(start);
        if let Some(before) = before
            && self.log_end_offset() <= start
        {
            self.producers.current = before;
            // The truncation dropped the pending producer snapshots, so take a new one.
            self.write_producer_snapshot();
        }
        truncated.map_or_else(append_error, |_| error.into())
    }

    /// Seals the active segment and starts a new one at the log end offset.
    ///
    /// # Errors
    /// The new segment cannot be created. The old segment stays active.
    pub(super) fn roll(&mut self, now: WallClockMs) -> Result<(), DiskError> {
        if self.active.end().position == 0 {
            return Ok(());
        }
        let log_end_offset = self.log_end_offset();
        let next = ActiveSegment::create(&self.state, &self.dir, log_end_offset, now)?;
        self.dir_sync.on_changed();
        let sealed = self.active.seal();
        self.active = next;
        self.record_active_segment();
        self.journaling.retire_link();
        self.unsynced.push(std::sync::Arc::clone(&sealed));
        self.sealed.push(sealed);
        self.publish_segments();
        self.write_producer_snapshot();
        Ok(())
    }

    /// Rolls the active segment if it is older than `segment.ms`, and returns whether it rolled.
    ///
    /// # Errors
    /// The new segment cannot be created. The old segment stays active.
    pub fn maybe_roll(&mut self, now: WallClockMs) -> Result<bool, LogError> {
        self.ensure_writable()?;
        // An idle log may never be flushed, so also remove an obsolete `recovery-floor` file here.
        self.remove_obsolete_floor()?;
        if !self.active.is_old(&self.config, now.0, now) {
            return Ok(false);
        }
        self.roll(now)?;
        Ok(true)
    }
}

fn prepare(header: BatchHeader, bytes: Bytes) -> Result<PreparedBatch, AppendError> {
    let marker = if header.attributes.is_control() {
        end_transaction(&bytes).map_err(AppendError::Corrupt)?
    } else {
        None
    };
    Ok(PreparedBatch {
        header,
        bytes,
        marker,
    })
}

fn append_error(error: LogError) -> AppendError {
    match error {
        LogError::Disk(error) => error.into(),
        other => {
            let source = std::io::Error::other(other.to_string());
            let path = std::path::PathBuf::new();
            AppendError::Io(DiskError::Io {
                operation: "append",
                path,
                source,
            })
        }
    }
}

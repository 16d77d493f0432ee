//! A replica's part in a mirror: the leader appends the source's batches unchanged, and every replica
//! cuts its log at the promotion (ADR 50).
//!
//! # Invariants
//! * A mirrored log has only the source's leader epochs, so all replicas hold prefixes of one log.
//! * A replica takes no role in a promoted partition while it has copied records beyond the cut (P-65).

use std::{io, slice, sync::Arc};

use ottla_metadata::{Image, MissedMarker, PartitionRecord, Promotion};
use ottla_records::BatchHeader;
use ottla_replication::{Assignment, lineage};
use ottla_storage::{CleanerMarks, Log};
use ottla_types::{LeaderEpoch, Offset};

use super::{Now, Partition, session::State};
use crate::{api::Pulled, disk::Writer, env::Env};

impl Partition {
    /// Fits the log to the mirror's bounds, before the replica takes the role in `assignment`.
    pub(super) fn on_mirror(
        &mut self,
        env: &Env,
        now: Now,
        image: &Image,
        record: &PartitionRecord,
        assignment: &Assignment,
    ) {
        self.metadata.mirror = image.mirror_bounds(self.id).map(Box::new);
        self.metadata
            .promotion
            .clone_from(&record.inherited().promotion);
        let leads = record.leader() == Some(env.config.broker_id);
        let misfit = |this: &Partition| {
            let end = this.replica.marks().log_end_offset;
            let has_surplus = |promotion: &&Promotion| {
                let cut = promotion.bounds.end;
                let start = this.replica.marks().log_start_offset;
                let epoch = lineage::epoch_at(&this.epochs, cut.max(start));
                cut.max(start) < end && epoch.is_some_and(|epoch| epoch <= promotion.last_epoch)
            };
            let cut = record.inherited().promotion.as_deref().filter(has_surplus);
            let start = this.source_start().filter(|start| leads && end < *start);
            cut.map(|promotion| promotion.bounds.end).or(start)
        };
        let Some(offset) = misfit(self).filter(|_| !self.is_offline()) else {
            return;
        };
        if self.replica.leader().is_some() {
            let between = Assignment {
                leader: None,
                leader_epoch: LeaderEpoch::saturating(record.leader_epoch().get() - 1),
                ..assignment.clone()
            };
            (self.replica).on_assignment(now.at, &between, &mut self.effects);
            self.perform(env, now);
        }
        if self.replica.leader().is_none() && !self.disk.space.stalled() {
            if offset < self.replica.marks().log_end_offset {
                self.truncate(env, now, offset)
            } else {
                self.restart_at(env, now, offset)
            }
            self.perform(env, now);
        }
        if misfit(self).is_some() {
            self.fail(env, &io::Error::other("cannot fit the log to its mirror"));
        }
    }

    /// Returns whether a promoted partition has the record from its source.
    pub(super) fn was_copied(&self, offset: Offset) -> bool {
        let epoch = lineage::epoch_at(&self.epochs, offset);
        (self.metadata.promotion.as_ref()).is_some_and(|promotion| {
            offset < promotion.bounds.end && epoch <= Some(promotion.last_epoch)
        })
    }

    fn source_start(&self) -> Option<Offset> {
        let promoted = self
            .metadata
            .promotion
            .as_ref()
            .map(|promotion| promotion.bounds.start);
        self.metadata
            .mirror
            .as_ref()
            .map(|mirror| mirror.start)
            .or(promoted)
    }

    /// As leader, deletes what the source had deleted at the last cut.
    pub(super) fn follow_source_start(&mut self, env: &Env, now: Now) {
        let Some(start) = self
            .source_start()
            .filter(|_| self.replica.leader().is_some())
        else {
            return;
        };
        match &mut self.remote {
            Some(remote) if remote.expired < start => {
                Arc::make_mut(remote).expired = start;
                self.changes.view = true;
            }
            Some(_) => {}
            None => self.move_log_start(env, now, start),
        }
    }

    /// Returns the log end offset. Appends nothing if the log or its leader has changed since the fetch.
    pub(super) fn on_pulled(
        &mut self,
        env: &Env,
        now: Now,
        pulled: Pulled,
    ) -> Result<Offset, String> {
        let (from, epoch) = (self.replica.marks().log_end_offset, self.leader_epoch());
        let leads = self.replica.leader().is_some() && self.metadata.mirror.is_some();
        if !leads || (pulled.from, pulled.leader_epoch) != (from, epoch) {
            return Ok(from);
        }
        if self.disk.space.is_blocked(Writer::Producer) || self.disk.space.stalled() {
            return Err("the disk is full or has stalled".to_owned());
        }
        let first = BatchHeader::parse(&pulled.batches).map_err(|error| error.to_string())?;
        self.open_log(env).map_err(|error| error.to_string())?;
        if first.first_offset() < from {
            // See `starts_inside_batch`.
            (self.disk.log_dir.write_log_starts()).map_err(|error| error.to_string())?;
        }
        let log = self.log.as_mut().ok_or("the log has failed")?;
        let marks = CleanerMarks {
            touched: pulled.touched,
            ..CleanerMarks::default()
        };
        let batches = slice::from_ref(&pulled.batches);
        let appended = if marks.touched > log.cleaner_marks().touched {
            log.continue_from(marks).map(drop).map_err(Into::into)
        } else {
            Ok(())
        };
        if let Err(error) = appended.and_then(|()| log.append_as_follower(batches, now.wall)) {
            self.on_leader_append_failed(env, &error);
            return Err(error.to_string());
        }
        let (next, bytes) = (log.log_end_offset(), pulled.batches.len());
        let is_plain = first.first_offset() == from && log.cleaner_marks().touched <= from;
        self.count_written(env, pulled.records, pulled.batch_count, bytes);
        self.refresh_epochs();
        if is_plain {
            self.push_batches(env, batches, from..next);
        }
        self.track_unflushed(env, now);
        self.on_log_changed(env, now);
        // Only a catch-up read tells a follower of gaps.
        for follower in Vec::from_iter(self.sessions.keys().copied().filter(|_| !is_plain)) {
            match self
                .sessions
                .get_mut(&follower)
                .map(|session| &mut session.state)
            {
                Some(state @ State::Live) => *state = State::Waiting,
                Some(State::Reading { overflow, .. }) => *overflow = true,
                _ => {}
            }
            self.advance_session(env, follower);
        }
        Ok(next)
    }
}

/// Returns markers for the open transactions, which apply to those that were copied.
pub(super) fn closing_markers(log: &Log, promotion: &Promotion) -> Vec<MissedMarker> {
    let marker = |(producer_id, producer_epoch)| MissedMarker {
        producer_id,
        producer_epoch,
        commit: promotion.committed.contains(&producer_id),
        coordinator_epoch: LeaderEpoch::ZERO,
        leader_epoch: promotion.last_epoch,
    };
    log.open_transactions().map(marker).collect()
}

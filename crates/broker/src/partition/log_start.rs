//! The old end of the log: what moves it, when that is on disk, and who waits for it
//! (DeleteRecords).
//!
//! # Invariants
//! * Nobody is told that records are gone before that is on the disk of every live replica, nor
//!   while one that is away may be elected with them.
//! * The checkpoint never says more than the log's start: a start that has to fall, because a
//!   leader without what is here was elected, is on disk before anything is appended there.

use ottla_replication::{FrameFacts, FrameKind};
use ottla_storage::{ActiveProducer, DeletedSegment, Log, LogError};
use ottla_types::{Offset, WallClockMs};
use tokio::sync::oneshot;

use crate::{
    api::{DeleteRecordsError, NotServed},
    env::Env,
    mailbox::{DeleteRecordsInput, LogStartKept},
};

use super::{Now, Partition};

/// Somebody who waits until all below an offset is gone from every live replica.
struct Deletion {
    before: Offset,
    reply: oneshot::Sender<Result<Offset, DeleteRecordsError>>,
}

/// What is known of the log start's way to the disk, and who waits for it.
pub(super) struct LogStart {
    /// On disk.
    kept: Offset,
    /// On its way there.
    asked: Option<Offset>,
    /// It did not get there; asked again at the next tick.
    failed: bool,
    /// The generation of the log in which it last fell: what was asked before says nothing any
    /// more, nor what was asked for a replica that was here before.
    life: u64,
    deletions: Vec<Deletion>,
}

impl LogStart {
    /// Of a log as recovered: where it starts is where it would start again.
    pub(super) fn new(log: &Log) -> LogStart {
        LogStart {
            kept: log.log_start_offset(),
            asked: None,
            failed: false,
            life: log.generation(),
            deletions: Vec::new(),
        }
    }

    /// Whether nobody waits, and nothing has to be asked again.
    pub(super) fn is_idle(&self) -> bool {
        self.deletions.is_empty() && !self.failed
    }

    pub(super) fn on_tick(&mut self) {
        self.deletions
            .retain(|deletion| !deletion.reply.is_closed());
        if std::mem::take(&mut self.failed) {
            self.asked = None;
        }
    }

    /// Whoever waits is told that it will not be.
    pub(super) fn refuse(&mut self, why: &DeleteRecordsError) {
        for deletion in self.deletions.drain(..) {
            let _ = deletion.reply.send(Err(why.clone()));
        }
    }
}

impl Partition {
    /// A client deletes records: the log starts later at once, and the client hears of it once
    /// every live replica has followed.
    pub(crate) fn on_delete_records(&mut self, env: &Env, now: Now, input: DeleteRecordsInput) {
        match self.deletion_of(input.before) {
            Ok(before) => {
                self.move_log_start(env, now, before);
                // Answered when the shard's round ends, or later.
                self.log_start.deletions.push(Deletion {
                    before,
                    reply: input.reply,
                });
            }
            Err(error) => {
                let _ = input.reply.send(Err(error));
            }
        }
    }

    fn deletion_of(&self, before: Option<Offset>) -> Result<Offset, DeleteRecordsError> {
        if self.replica.leader().is_none() {
            return Err(self.no_deletions());
        }
        let high_watermark = self.replica.high_watermark();
        match before {
            None => Ok(high_watermark),
            Some(before) if before <= high_watermark => Ok(before),
            Some(_) => Err(DeleteRecordsError::OffsetOutOfRange { high_watermark }),
        }
    }

    /// Why nothing is deleted by way of this replica.
    fn no_deletions(&self) -> DeleteRecordsError {
        match (&self.log, self.metadata.leader) {
            (None, None) => DeleteRecordsError::Storage,
            (_, leader) => NotServed::NotLeader(leader).into(),
        }
    }

    /// Moves the log start up to this offset, as far as the log reaches.
    pub(super) fn move_log_start(&mut self, env: &Env, now: Now, to: Offset) {
        let Some(log) = self.log.as_mut() else { return };
        let to = to.min(log.log_end_offset());
        if to > log.log_start_offset() {
            let outcome = log.set_log_start_offset(to);
            self.on_old_end_cut(env, now, outcome);
        }
    }

    /// Without room this replica takes no records and stands in no subscription. What the leader has
    /// deleted goes here all the same: nothing else may ever make room (P-23).
    pub(super) fn delete_without_room(&mut self, env: &Env, now: Now, frame: &FrameFacts) {
        let of_last_subscription = self.replica.follower().is_some_and(|follower| {
            frame.leader_epoch == follower.leader_epoch()
                && frame.subscription == follower.subscription()
        });
        // Records bring the marks along, and take the place of those that wait.
        let tells = matches!(frame.kind, FrameKind::Marks | FrameKind::Data { .. });
        if self.follower.no_space && of_last_subscription && tells {
            self.move_log_start(env, now, frame.log_start_offset);
        }
    }

    /// Regular work on the log; records expire by `time`. Nothing goes before metadata has said what
    /// this replica is: until then the log has the settings of a topic without configs (P-22).
    pub(crate) fn maintain(&mut self, env: &Env, now: Now, time: WallClockMs) {
        if self.replica.leader_epoch().is_none() {
            return;
        }
        let high_watermark = self.replica.high_watermark();
        let Some(log) = self.log.as_mut() else { return };
        log.expire_producers(now.at);
        let rolled = log.maybe_roll(now.wall);
        // Also where there is no room for a new segment: this makes some.
        let outcome = log.apply_retention(time, high_watermark);
        if let Err(error) = rolled {
            self.on_log_error(env, &error);
        }
        self.on_old_end_cut(env, now, outcome);
    }

    /// The log start may have moved, even where a segment below it could not be set aside.
    fn on_old_end_cut(
        &mut self,
        env: &Env,
        now: Now,
        outcome: Result<Vec<DeletedSegment>, LogError>,
    ) {
        match outcome {
            Ok(deleted) => {
                // Their files stay for a while: readers may still hold them.
                let due = now.at.plus_ms(self.settings.log.file_delete_delay_ms);
                env.disk.trash.put(deleted, due);
            }
            Err(error) => self.on_log_error(env, &error),
        }
        let before = self.replica.marks().log_start_offset;
        self.on_log_changed(env, now);
        self.refresh_epochs();
        if self.replica.marks().log_start_offset != before {
            // Waiting fetches may stand below it, and followers have to hear of it.
            self.changes.readable = true;
            self.changes.marks = true;
        }
    }

    /// The log start that no crash takes back.
    pub(super) fn kept_log_start(&self) -> Offset {
        self.log_start.kept
    }

    /// The log was dropped and starts at `offset` now, which may be lower than its checkpoint
    /// says. A start would take that for the sign that all here is deleted.
    pub(super) fn keep_new_log_start(&mut self, env: &Env, offset: Offset) -> Result<(), LogError> {
        let Some(log) = self.log.as_ref() else {
            return Ok(());
        };
        self.log_start.life = log.generation();
        self.log_start.asked = None;
        if offset < self.log_start.kept {
            env.disk.log_dir.write_log_starts()?;
        }
        self.log_start.kept = offset;
        Ok(())
    }

    /// Tries again where the log start fell and the disk would not have it: nothing may be asked
    /// for, and so appended, before it does.
    pub(super) fn keep_fallen_log_start(&mut self, env: &Env) -> Result<(), LogError> {
        match self.log.as_ref().map(Log::log_start_offset) {
            Some(start) if start < self.log_start.kept => self.keep_new_log_start(env, start),
            Some(_) | None => Ok(()),
        }
    }

    /// A log without records is about to begin with a batch that holds its start. Where that is may
    /// be said on disk by the name of its first segment alone, which goes, and the leader may have
    /// told it already: so it is written down before.
    pub(super) fn keep_start_inside(&self, env: &Env, frame: &FrameFacts) -> Result<(), LogError> {
        let start = self.replica.marks().log_start_offset;
        if matches!(frame.kind, FrameKind::Data { base_offset, .. } if base_offset < start) {
            env.disk.log_dir.write_log_starts()?;
        }
        Ok(())
    }

    pub(crate) fn on_log_start_kept(&mut self, done: &LogStartKept) {
        let log_start = &mut self.log_start;
        if done.life != log_start.life {
            return;
        }
        let Some(kept) = done.kept else {
            log_start.failed = true;
            return;
        };
        if log_start.asked == Some(kept) {
            log_start.asked = None;
        }
        log_start.kept = log_start.kept.max(kept);
        self.follower.ack_due = true;
    }

    /// Asks for what is not on disk yet, and answers those whose records are gone everywhere.
    pub(super) fn settle_log_start(&mut self, env: &Env) {
        if let Some(log) = self.log.as_ref() {
            let start = log.log_start_offset();
            if start > self.log_start.kept && self.log_start.asked < Some(start) {
                self.log_start.asked = Some(start);
                env.disk
                    .log_starts
                    .keep(self.id, self.log_start.life, start);
            }
        }
        if self.log_start.deletions.is_empty() {
            return;
        }
        let Some(leader) = self.replica.leader() else {
            let why = self.no_deletions();
            self.log_start.refuse(&why);
            return;
        };
        // Below min ISR one that left the ISR may be elected as it comes back, from before all this
        // (KIP-966). Who waits is answered once it is in sync, or hears that his time is over.
        if !self.metadata.elr.is_empty() {
            return;
        }
        let Some(reached) = leader.low_watermark(self.log_start.kept) else {
            return;
        };
        let deletions = &mut self.log_start.deletions;
        let gone = deletions.extract_if(.., |deletion| deletion.before <= reached);
        let gone: Vec<Deletion> = gone.collect();
        if gone.is_empty() {
            return;
        }
        self.replica.on_low_watermark_told(reached);
        for deletion in gone {
            let _ = deletion.reply.send(Ok(reached));
        }
    }

    /// Which producers the log knows; `None` if it has failed.
    pub(crate) fn producers(&self) -> Option<Vec<ActiveProducer>> {
        self.log.as_ref().map(Log::producers)
    }
}

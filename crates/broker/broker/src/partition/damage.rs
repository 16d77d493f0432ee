//! Repairs a replica whose log is found corrupt at run time (P-28).
//!
//! The replica serves only CRC-checked reads until the controller has moved leadership away and
//! removed it from the ISR and ELR. That starts a new leader epoch, which voids its earlier
//! acknowledgements. It then truncates the corrupt segments and catches up as a normal follower.
//!
//! # Invariants
//! * The log is truncated only in an epoch in which it has reported no progress.
//! * The last copy of committed records is never truncated. Valid batches stay readable, and reads
//!   of corrupt ones fail.

use std::sync::Arc;

use tracing::{error, info, warn};

use ottla_link::Report;
use ottla_metadata::PartitionRecord;
use ottla_storage::{Damage, Log, LogTail};
use ottla_types::{MonotonicMs, Offset, StrayKind};

use crate::env::Env;

use super::{Now, Partition};

/// Interval between repeated reports of the same corruption to the controller.
const REPORT_MS: u64 = 2_000;

/// What a replica knows about corruption of its log. More can be found during a repair.
pub(super) struct DamageState {
    pub(super) repair: Repair,
    /// Set while the log still has corruption.
    pub(super) report: Option<DamageReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    NotNeeded,
    /// The corrupt segments could not be truncated yet. The follower does so before it subscribes.
    TruncationDue,
    /// The corrupt segments were removed, and the replica has not rejoined the ISR yet.
    Refilling,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DamageReport {
    next_report: MonotonicMs,
    /// Whether this is the only replica known to have the committed records.
    pub(super) is_last_copy: bool,
}

impl Partition {
    pub(super) fn found_damage(&self) -> Option<Damage> {
        self.log.get().and_then(Log::damage)
    }

    /// Checks whether a read or a scrub has found corruption, and reports it to the controller.
    pub(super) fn check_damage(&mut self, env: &Env, now: Now) {
        let Some(damage) = self.found_damage() else {
            self.changes.view |= self.damage.report.take().is_some();
            return;
        };
        let isr = self.replica.leader().map(|leader| leader.isr().len());
        let is_last_copy = isr == Some(1) && self.metadata.elr.is_empty();
        let known = self.damage.report;
        if known.is_none() {
            env.metrics.damaged_replicas_found.inc();
        }
        if known.is_none_or(|known| known.is_last_copy != is_last_copy) {
            let (topic, partition, offset) = (&self.handle.topic, self.id.partition, damage.offset);
            if is_last_copy {
                error!(%topic, %partition, %offset,
                    "log is corrupt and no other in-sync replica has the records");
            } else {
                warn!(%topic, %partition, %offset, "log is corrupt, failing over to other replicas");
            }
            self.changes.view = true;
        }
        let mut next_report = known.map_or(now.at, |known| known.next_report);
        if !is_last_copy && self.metadata.leader.is_some() && now.at >= next_report {
            env.link.report(Report::Damage(self.id));
            next_report = now.at.plus_ms(REPORT_MS);
        }
        self.damage.report = Some(DamageReport {
            next_report,
            is_last_copy,
        });
    }

    /// Returns whether `record` makes it safe to truncate the corrupt segments: it starts a new
    /// epoch in which this replica is a follower and not electable.
    pub(super) fn may_quarantine_damage(&self, env: &Env, record: &PartitionRecord) -> bool {
        let electable = [record.isr(), record.elr(), record.last_known_elr()];
        let is_electable = electable
            .iter()
            .any(|replicas| replicas.contains(&env.config.broker_id));
        let is_new_epoch = self
            .replica
            .leader_epoch()
            .is_none_or(|known| record.leader_epoch() > known);
        let follows = record
            .leader()
            .is_some_and(|leader| leader != env.config.broker_id);
        is_new_epoch && follows && !is_electable && self.found_damage().is_some()
    }

    /// Quarantines the first corrupt segment and all later ones, so that they are replicated again
    /// from the leader.
    pub(super) fn quarantine_damage(&mut self, env: &Env, now: Now) {
        if self.is_preparing() || (self.replica.follower().is_some() && self.waits_for_disk(now)) {
            self.damage.repair = Repair::TruncationDue;
            return;
        }
        let (Some(log), Some(_)) = (self.log.get_mut(), self.replica.follower()) else {
            return;
        };
        // Damage that was found at startup gets here before the first tick has counted it.
        let is_new = self.damage.report.is_none() && self.damage.repair == Repair::NotNeeded;
        env.metrics.damaged_replicas_found.add(u64::from(is_new));
        let outcome = log.quarantine_damage();
        self.damage.repair = match outcome {
            Ok(()) => Repair::Refilling,
            Err(_) => Repair::TruncationDue,
        };
        let end = log.log_end_offset();
        info!(topic = %self.handle.topic, partition = %self.id.partition, %end,
            "refilling corrupt replica from its leader");

        self.after_truncation(env, now, outcome);
    }

    /// Clears the corruption marker once `record` shows the replica back in the ISR. The quarantined
    /// files are deleted only if it has just joined as a follower, with no outage in between.
    /// Otherwise their records may be nowhere else, and become a stray.
    pub(super) fn forget_damage(&mut self, env: &Env, record: &PartitionRecord) {
        let refilled = record.leader() != Some(env.config.broker_id);
        // After a restart or a failed attempt, nothing shows how the replica came back.
        let has_just_joined = self.has_metadata() && !self.metadata.is_electable;
        let elections = self.metadata.elections;
        let kind = match elections.outage {
            _ if !refilled || !has_just_joined => Some(StrayKind::PossibleLoss),
            Some(outage) => Some(elections.stray_kind(outage)),
            None => self
                .metadata
                .may_follow_outage
                .then_some(StrayKind::Truncated),
        };
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let cleared = log.forget_damage(kind.is_none());
        // On failure the next metadata update retries, because a leftover marker would flag the
        // replica as corrupt at the next startup.
        if cleared.is_ok() {
            self.damage.repair = Repair::NotNeeded;
        }
        let kept = match cleared {
            Ok(kept) => kept,
            Err(error) => return self.on_log_error(env, &error),
        };
        let (topic, partition) = (&self.handle.topic, self.id.partition);
        if refilled {
            env.metrics.damaged_replicas_healed.inc();
            info!(%topic, %partition, "corrupt replica repaired");
        }
        if !refilled || !kept.is_empty() {
            error!(%topic, %partition, files = ?kept, "records may be lost, keeping the corrupt segment files");
        }
        self.keep_lost_files(env, kept, kind.unwrap_or(StrayKind::PossibleLoss));
    }

    /// Makes strays of the log's `.lost` files, in the background. What a crash or an error leaves
    /// is found when the log is next opened.
    pub(super) fn keep_lost_files(&self, env: &Env, files: Vec<String>, kind: StrayKind) {
        let Some(log) = self.log.get().filter(|_| !files.is_empty()) else {
            return;
        };
        let (topic, partition) = (Arc::clone(&self.handle.topic), self.id.partition);
        let broker_id = env.config.broker_id;
        let message = format!(
            "broker {broker_id} had corrupt segments of {topic}-{partition} whose records may be \
             nowhere else, and keeps them as strays"
        );
        self.record_stray_event(env, kind, message);
        let log = LogTail::of(log, Offset::ZERO);
        let log_dir = Arc::clone(&self.disk.log_dir);
        let free_bytes_min = env.config.server.storage.produce_free_bytes_min;
        self.disk.io_pool.submit(move || {
            for file in files {
                if let Err(error) = log_dir.set_aside_lost(&log, &file, kind, free_bytes_min) {
                    error!(%topic, %partition, file, %error, "cannot make a stray of a corrupt segment");
                }
            }
        });
    }
}

//! A replica whose log was found damaged while it served (P-28).
//!
//! It goes on, reading only what it checks, until the controller has let others lead and taken it
//! out of ISR and ELR. With the epoch that says so nothing counts that it told its leader before:
//! then it cuts its log before the damage, and follows like one that has fallen behind.
//!
//! # Invariants
//! * The log is cut only in an epoch in which the leader has not heard of it.
//! * Where nobody else has what was committed nothing is cut: what is sound stays readable, and
//!   what is lost is said.

use tracing::{error, info, warn};

use ottla_link::Report;
use ottla_metadata::PartitionRecord;
use ottla_storage::{Damage, Log};
use ottla_types::MonotonicMs;

use crate::env::Env;

use super::{Now, Partition};

/// Between two reports of the same damage.
const REPORT_MS: u64 = 2_000;

/// The progress of a replica's repair after log corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// No repair is in progress.
    Healthy,
    /// Truncating the corrupt segments failed. The follower retries before it subscribes again.
    TruncationDue,
    /// The corrupt segments were removed, and the replica has not rejoined the ISR yet.
    Refilling,
}

/// Damage that is not healed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Damaged {
    next_report: MonotonicMs,
    /// Nobody else is known to have the records.
    pub(super) alone: bool,
}

impl Partition {
    fn found_damage(&self) -> Option<Damage> {
        self.log.as_ref().and_then(Log::damage)
    }

    /// Sees whether a read or a scrub has found anything, and asks the controller for help.
    pub(super) fn look_for_damage(&mut self, env: &Env, now: Now) {
        let Some(damage) = self.found_damage() else {
            self.changes.view |= self.damage.take().is_some();
            return;
        };
        let isr = self.replica.leader().map(|leader| leader.isr().len());
        let alone = isr == Some(1) && self.metadata.elr.is_empty();
        let known = self.damage;
        if known.is_none() {
            env.metrics.damaged_replicas_found.one();
        }
        if known.is_none_or(|known| known.alone != alone) {
            let (topic, partition, offset) = (&self.handle.topic, self.id.partition, damage.offset);
            if alone {
                error!(%topic, %partition, %offset,
                    "records are damaged, and no other replica in sync has them");
            } else {
                warn!(%topic, %partition, %offset, "replica is damaged, others take over");
            }
            self.changes.view = true;
        }
        let mut next_report = known.map_or(now.at, |known| known.next_report);
        if !alone && self.metadata.leader.is_some() && now.at >= next_report {
            env.link.report(Report::Damage(self.id));
            next_report = now.at.plus_ms(REPORT_MS);
        }
        self.damage = Some(Damaged { next_report, alone });
    }

    /// Whether the log may be cut before its damage once `record` is taken in.
    pub(super) fn may_start_anew(&self, env: &Env, record: &PartitionRecord) -> bool {
        let member = [&record.isr, &record.elr, &record.last_known_elr];
        let counts = member.iter().any(|of| of.contains(&env.config.broker_id));
        let unheard = self
            .replica
            .leader_epoch()
            .is_none_or(|known| record.leader_epoch > known);
        let follows = record
            .leader
            .is_some_and(|leader| leader != env.config.broker_id);
        unheard && follows && !counts && self.found_damage().is_some()
    }

    /// Cuts the log before the damage; the leader has the rest.
    pub(super) fn start_anew(&mut self, env: &Env, now: Now) {
        let (Some(log), Some(_)) = (self.log.as_mut(), self.replica.follower()) else {
            return;
        };
        let outcome = log.set_damage_aside();
        self.health = match outcome {
            Ok(()) => Health::Refilling,
            Err(_) => Health::TruncationDue,
        };
        let end = log.log_end_offset();
        info!(topic = %self.handle.topic, partition = %self.id.partition, %end,
            "damaged replica is filled again from its leader");

        self.after_truncation(env, now, outcome);
    }

    /// The controller was told, took this replica out of the ISR, and has let it in again: whole,
    /// unless it leads because nobody had more.
    pub(super) fn forget_damage(&mut self, env: &Env, record: &PartitionRecord) {
        let refilled = record.leader != Some(env.config.broker_id);
        let Some(log) = self.log.as_mut() else { return };
        let forgotten = log.forget_damage(refilled);
        // Else it is tried again: a file that stays says at the next start that this replica is damaged.
        if forgotten.is_ok() {
            self.health = Health::Healthy;
        }
        match forgotten {
            Ok(_) if refilled => {
                env.metrics.damaged_replicas_healed.one();
                info!(topic = %self.handle.topic, partition = %self.id.partition, "replica is whole again");
            }
            Ok(lost) => {
                error!(topic = %self.handle.topic, partition = %self.id.partition, files = ?lost,
                "records were lost, what is left of them is kept")
            }
            Err(error) => self.on_log_error(env, &error),
        }
    }
}

//! Protects a follower's records from a leader that lacks them, for example because that leader was
//! restored from a volume snapshot. [`ottla_replication::tail`] decides; this module acts.
//!
//! # Invariant
//! Until it may truncate, the follower keeps its log and acknowledges nothing.

use std::{
    ops::Range,
    sync::{Arc, OnceLock},
};

use tracing::{error, warn};

use ottla_events::{Event, Kind, Severity, Subject};
use ottla_link::Report;
use ottla_metadata::{ComparedLog, Comparison, PartitionRecord};
use ottla_replication::{
    lineage,
    tail::{Elections, LeaderLog, Outage, Tail, Verdict},
};
use ottla_rpc::replication as rpc;
use ottla_storage::{LogTail, SetAsideError};
use ottla_types::{BrokerId, LeaderEpoch, Offset, StrayKind};

use crate::{env::Env, mailbox::FrameInput};

use super::{Now, Partition};

/// Delay before resubscribing to a leader that lacks committed records. Each attempt reports that
/// leader to the controller again.
const STALE_LEADER_RETRY_MS: u64 = 500;
/// Delay before resubscribing while a challenge or a copy is under way.
const POLL_MS: u64 = 100;
/// Delay before a failed copy is tried again.
const COPY_RETRY_MS: u64 = 5_000;

/// A copy of the end of the log, which runs on the I/O pool.
pub(super) struct TailCopy {
    generation: u64,
    offsets: Range<Offset>,
    kind: StrayKind,
    /// The name of the stray's directory.
    result: OnceLock<Result<String, SetAsideError>>,
}

/// Returns what a follower on `broker_id` must know about the partition's elections.
pub(super) fn elections(record: &PartitionRecord, broker_id: BrokerId) -> Elections {
    let outage = record.missed_outage(broker_id).map(|missed| Outage {
        ended_in: missed.ended_in,
        witnesses: missed.witnesses.len(),
    });
    Elections {
        outage,
        last_unclean_epoch: record.last_unclean_epoch(),
        is_longest_log: record.possible_loss(),
    }
}

impl Partition {
    /// Returns whether the follower may remove its records from `offset` on, as `frame` demands. If
    /// not, it takes the next step to save them, and subscribes again later.
    pub(super) fn prepare_truncation(
        &mut self,
        env: &Env,
        now: Now,
        frame: &FrameInput,
        offset: Offset,
    ) -> bool {
        let delay_ms = match self.judge_tail(frame, offset) {
            Verdict::Discard => None,
            Verdict::RemoveLeader => {
                self.report_stale_leader(env, frame, offset);
                Some(STALE_LEADER_RETRY_MS)
            }
            Verdict::Challenge { leader_end } => {
                self.challenge(env, now, frame, leader_end);
                Some(POLL_MS)
            }
            Verdict::SetAside(kind) => self.set_aside(env, offset, kind),
        };
        self.proceed_or_wait(now, delay_ms)
    }

    /// Like [`Partition::prepare_truncation`], for a log that ends below the leader's local log. Its
    /// records cannot be compared. They count as deleted, unless the bucket has their offsets, or a
    /// leader without a witness may have used them again. After an outage, their removal is reported.
    pub(super) fn prepare_restart(&mut self, env: &Env, now: Now) -> bool {
        let marks = self.replica.marks();
        let Some(outage) = self.missed_outage() else {
            return true;
        };
        let from = if outage.witnesses < 2 && self.metadata.elr.is_empty() {
            Some(marks.log_start_offset)
        } else {
            let tiered = self
                .metadata
                .remote
                .as_ref()
                .filter(|remote| remote.log.is_tiered);
            tiered.map(|remote| remote.log.start.max(marks.log_start_offset))
        };
        let kept_from = from.filter(|from| *from < marks.log_end_offset);
        let delay_ms = kept_from.and_then(|from| self.set_aside(env, from, StrayKind::Truncated));
        let removed = marks.log_start_offset..kept_from.unwrap_or(marks.log_end_offset);
        if delay_ms.is_none() && !removed.is_empty() {
            self.report_uncompared_removal(env, &removed);
        }
        self.proceed_or_wait(now, delay_ms)
    }

    /// Reports that `offsets` are removed on the word of the other replicas. If those were all
    /// restored to one point, they have deleted other records than these.
    fn report_uncompared_removal(&self, env: &Env, offsets: &Range<Offset>) {
        let (broker_id, topic, partition) =
            (env.config.broker_id, &self.handle.topic, self.id.partition);
        let (first, last) = (offsets.start, offsets.end.get() - 1);
        warn!(%topic, %partition, %first, last,
            "removing records that could not be compared after an outage: the leader has deleted their offsets");
        let message = format!(
            "broker {broker_id} removed offsets {first} to {last} of {topic}-{partition} without comparing \
             them after an outage, because the other replicas have deleted those offsets"
        );
        self.record_stray_event(env, StrayKind::Truncated, message);
    }

    fn proceed_or_wait(&mut self, now: Now, delay_ms: Option<u64>) -> bool {
        if let Some(delay_ms) = delay_ms {
            self.replica.back_off(now.at, delay_ms);
        }
        delay_ms.is_none()
    }

    fn missed_outage(&self) -> Option<Outage> {
        // A mirror acknowledges nothing, and its log has the leader epochs of its source.
        self.metadata
            .elections
            .outage
            .filter(|_| self.metadata.inherited.mirror.is_none())
    }

    fn judge_tail(&self, frame: &FrameInput, from: Offset) -> Verdict {
        let marks = self.replica.marks();
        let tail = Tail {
            epochs: &self.epochs,
            log: marks.log_start_offset..marks.log_end_offset,
            high_watermark: self.replica.high_watermark(),
            from,
        };
        let elections = Elections {
            outage: self.missed_outage(),
            ..self.metadata.elections
        };
        // If the records that were just set aside were committed, so were those before them.
        let last_copy = self.follower.tail_copy.as_ref();
        let is_next_step = last_copy.is_some_and(|copy| {
            copy.offsets.start == tail.log.end || copy.offsets.end == tail.log.end
        });
        let leader_log = frame.leader_log.map(|log| LeaderLog {
            next_epoch: log.next_epoch.filter(|_| !is_next_step),
            ..log
        });
        match tail.judge(elections, leader_log) {
            Verdict::Discard
                if self.metadata.may_follow_outage && from.max(tail.log.start) < tail.log.end =>
            {
                Verdict::SetAside(StrayKind::Truncated)
            }
            // A damaged log contains no other.
            Verdict::Challenge { .. } if self.found_damage().is_some() => {
                Verdict::SetAside(StrayKind::PossibleLoss)
            }
            verdict => verdict,
        }
    }

    fn report_stale_leader(&mut self, env: &Env, frame: &FrameInput, to: Offset) {
        let leader_epoch = frame.header.leader_epoch;
        if self.follower.stale_leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            env.metrics.truncations_refused.inc();
            error!(topic = %self.handle.topic, partition = %self.id.partition, leader = %frame.leader,
                %leader_epoch, %to, high_watermark = %self.replica.high_watermark(),
                "leader lacks committed records: refusing to truncate them");
        }
        env.link.report(Report::StaleLeader(self.id, leader_epoch));
    }

    fn challenge(&mut self, env: &Env, now: Now, frame: &FrameInput, log_end_offset: Offset) {
        let (leader_epoch, log_start_offset) =
            (frame.header.leader_epoch, frame.header.log_start_offset);
        // As the leader, this replica must not bring deleted records back.
        self.move_log_start(env, now, log_start_offset);
        if self.persisted_log_start() < log_start_offset {
            return;
        }
        if self.follower.stale_leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            warn!(topic = %self.handle.topic, partition = %self.id.partition, leader = %frame.leader,
                leader_end = %log_end_offset, end = %self.replica.marks().log_end_offset,
                "leader has a shorter log after an outage: asking to take over");
        }
        let leader_log = ComparedLog {
            log_start_offset,
            log_end_offset,
        };
        env.link.report(Report::Comparison(Comparison {
            id: self.id,
            leader_epoch,
            leader_log,
        }));
    }

    /// Reports the final log, if this replica was the leader that `record` shows as challenged.
    pub(super) fn answer_challenge(&self, env: &Env, record: &PartitionRecord) {
        let challenged = record.challenge().map(|challenge| challenge.leader);
        if challenged == Some(env.config.broker_id) {
            let marks = self.replica.marks();
            env.link.report(Report::Comparison(Comparison {
                id: self.id,
                leader_epoch: record.leader_epoch(),
                leader_log: ComparedLog {
                    log_start_offset: marks.log_start_offset,
                    log_end_offset: marks.log_end_offset,
                },
            }));
        }
    }

    /// Describes this leader's log to a follower whose log agrees with it up to `common_epoch` at most.
    pub(super) fn describe_log(&self, common_epoch: LeaderEpoch) -> rpc::LeaderLog {
        let marks = self.replica.marks();
        let last_epoch =
            lineage::last_record_epoch(&self.epochs, marks.log_start_offset, marks.log_end_offset);
        let next = self.epochs.iter().find(|(epoch, _)| *epoch > common_epoch);
        rpc::LeaderLog {
            last_epoch: last_epoch.map(LeaderEpoch::get),
            log_end_offset: marks.log_end_offset.get(),
            next_epoch: next.map(|(epoch, _)| epoch.get()),
        }
    }

    /// Starts or checks the copy of the records from `offset` on. Returns the milliseconds until the
    /// next check, or `None` once the copy is durable.
    fn set_aside(&mut self, env: &Env, offset: Offset, kind: StrayKind) -> Option<u64> {
        let log = self.log.get()?;
        let tail = LogTail::of(log, offset);
        if self
            .follower
            .tail_copy
            .as_ref()
            .is_some_and(|copy| copy.result.get().is_none())
        {
            return Some(POLL_MS);
        }
        let (generation, offsets) = (log.generation(), tail.offsets());
        let finished = self.follower.tail_copy.take();
        let finished =
            finished.filter(|copy| copy.generation == generation && copy.offsets == offsets);
        match finished
            .as_deref()
            .and_then(|copy| Some((copy, copy.result.get()?)))
        {
            Some((copy, Ok(directory))) => {
                self.report_set_aside(env, copy, directory);
                self.follower.tail_copy = finished;
                None
            }
            Some((_, Err(error))) => {
                error!(topic = %self.handle.topic, partition = %self.id.partition, ?offsets, %error,
                    "cannot keep a copy of records that the leader lacks: staying out of sync");
                Some(COPY_RETRY_MS)
            }
            None => {
                let copy = Arc::new(TailCopy {
                    generation,
                    offsets,
                    kind,
                    result: OnceLock::new(),
                });
                self.follower.tail_copy = Some(Arc::clone(&copy));
                let log_dir = Arc::clone(&self.disk.log_dir);
                // An internal topic must be able to follow on a nearly full disk (G-11).
                let reserve = env.config.server.storage.replication_free_bytes_min;
                let free_bytes_min = if self.metadata.is_internal {
                    reserve / 4 * 3
                } else {
                    reserve
                };
                self.disk.io_pool.submit(move || {
                    copy.result
                        .get_or_init(|| log_dir.set_aside(&tail, kind, free_bytes_min));
                });
                Some(POLL_MS)
            }
        }
    }

    fn report_set_aside(&self, env: &Env, copy: &TailCopy, directory: &str) {
        let (broker_id, topic, partition) =
            (env.config.broker_id, &self.handle.topic, self.id.partition);
        let (first, last) = (copy.offsets.start, copy.offsets.end.get() - 1);
        warn!(%topic, %partition, %first, last, directory, kind = copy.kind.name(),
            "leader lacks records that may have been acknowledged: kept them, see `ottla stray list`");
        let message = format!(
            "broker {broker_id} truncated offsets {first} to {last} of {topic}-{partition}, \
             which may have been acknowledged, and keeps them as a stray"
        );
        self.record_stray_event(env, copy.kind, message);
    }

    /// Adds to the history of events that this replica has given up records after an outage.
    pub(super) fn record_stray_event(&self, env: &Env, kind: StrayKind, message: String) {
        env.config.events.record(Event {
            kind: Kind::Isr,
            severity: match kind {
                StrayKind::PossibleLoss => Severity::Critical,
                StrayKind::Truncated | StrayKind::WholeLog => Severity::Warning,
            },
            subject: Subject::Topic(self.handle.topic.to_string()),
            nodes: vec![env.config.broker_id.get()],
            message,
            ..Event::default()
        });
    }
}

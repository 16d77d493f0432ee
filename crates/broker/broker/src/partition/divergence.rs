//! Protects a follower's records from a leader that lacks them, for example because that leader was
//! restored from a volume snapshot. [`ottla_replication::tail`] decides; this module acts.
//!
//! # Invariant
//! Until it may truncate, the follower keeps its log and acknowledges nothing (guarantee
//! `safe-truncation`).

use std::{
    ops::Range,
    sync::{Arc, OnceLock},
};

use tracing::{error, warn};

use ottla_controller_client::Report;
use ottla_metadata::{ComparedLog, Comparison, PartitionRecord};
use ottla_replication::{
    lineage,
    tail::{Elections, LeaderLog, Tail, Verdict},
};
use ottla_rpc::replication as rpc;
use ottla_storage::{DiskError, LogTail, ReadError, SetAsideError};
use ottla_types::{LeaderEpoch, Offset, StrayKind};

use super::{context::Context, strays};
use crate::mailbox::FrameInput;

/// Delay before resubscribing to a leader that lacks committed records. Each attempt reports that
/// leader to the controller again.
const STALE_LEADER_RETRY_MS: u64 = 500;
/// Delay before resubscribing while a challenge or a copy is under way.
pub(super) const POLL_MS: u64 = 100;
/// Delay before a failed copy is tried again.
const COPY_RETRY_MS: u64 = 5_000;

/// A follower's steps towards a truncation that it may not make yet.
#[derive(Default)]
pub(super) struct Divergence {
    /// The leader epoch in which a truncation was last rejected, so that retries are not logged
    /// (guarantee `safe-truncation`).
    stale_leader_epoch: Option<LeaderEpoch>,
    /// The copy that a truncation waits for (guarantee `safe-truncation`).
    tail_copy: Option<Arc<TailCopy>>,
    /// The cut whose records were reported as removed without a copy, so that retries are not reported.
    uncopied_cut: Option<Offset>,
}

/// Whether a follower may remove the records that its leader lacks.
pub(super) enum Removal {
    Allowed,
    /// The follower keeps them, and subscribes again after this delay.
    Wait {
        delay_ms: u64,
    },
    /// The follower keeps them, adopts the leader's log start offset and then calls
    /// [`Divergence::log_comparison`].
    LogComparison {
        leader_end: Offset,
    },
}

impl Removal {
    fn after(delay_ms: Option<u64>) -> Removal {
        delay_ms.map_or(Removal::Allowed, |delay_ms| Removal::Wait { delay_ms })
    }
}

/// A copy of the end of the log, which runs on the I/O pool.
struct TailCopy {
    generation: u64,
    offsets: Range<Offset>,
    kind: StrayKind,
    /// The name of the stray's directory.
    result: OnceLock<Result<String, SetAsideError>>,
}

impl Divergence {
    /// Decides whether the follower may remove its records from `offset` on, as `frame` demands. If
    /// not, it takes the next step to save them.
    pub(super) fn prepare_truncation(
        &mut self,
        cx: Context<'_>,
        frame: &FrameInput,
        offset: Offset,
    ) -> Removal {
        match self.judge_tail(cx, frame, offset) {
            Verdict::Discard => Removal::Allowed,
            Verdict::RemoveLeader => {
                self.report_stale_leader(cx, frame, offset);
                Removal::Wait {
                    delay_ms: STALE_LEADER_RETRY_MS,
                }
            }
            Verdict::LogComparison { leader_end } => Removal::LogComparison { leader_end },
            Verdict::SetAside(kind) => Removal::after(self.set_aside(cx, offset, kind)),
        }
    }

    /// Like [`Divergence::prepare_truncation`], for a log that ends below the leader's local log. Its
    /// records cannot be compared. They count as deleted, unless the bucket has their offsets, or a
    /// leader without a witness may have used them again and they are not past retention. After an
    /// outage, their removal is reported.
    pub(super) fn prepare_restart(&mut self, cx: Context<'_>, frame: &FrameInput) -> Removal {
        let marks = cx.replica.marks();
        let Some(outage) = cx.metadata.missed_outage() else {
            return Removal::Allowed;
        };
        let lacks_witness = outage.witnesses < 2 && cx.metadata.elr.is_empty();
        let now = cx.env.controller_client.time().bounds.earliest;
        let has_expired = || {
            cx.log
                .get()
                .is_some_and(|log| log.is_past_retention(now, frame.header.high_watermark))
        };
        let from = if lacks_witness && !has_expired() {
            Some(marks.log_start_offset)
        } else {
            let tiered = cx
                .metadata
                .remote
                .get()
                .filter(|remote| remote.log.is_tiered);
            tiered.map(|remote| remote.log.start.max(marks.log_start_offset))
        };
        let kept_from = from.filter(|from| *from < marks.log_end_offset);
        let delay_ms = kept_from.and_then(|from| self.set_aside(cx, from, StrayKind::Truncated));
        let removed = marks.log_start_offset..kept_from.unwrap_or(marks.log_end_offset);
        if delay_ms.is_none() && !removed.is_empty() {
            report_uncompared_removal(cx, &removed);
        }
        Removal::after(delay_ms)
    }

    /// Copies the records that a promotion cuts off, from `offset` on. Returns whether they may be
    /// removed. If they are corrupt or the disk has no room, they may without a copy: the operator has
    /// accepted their loss, and waiting would not help.
    pub(super) fn prepare_cut(&mut self, cx: Context<'_>, offset: Offset) -> bool {
        if self.uncopied_cut == Some(offset) {
            return true;
        }
        let wanted = cx
            .log
            .get()
            .map(|log| (log.generation(), LogTail::of(log, offset).offsets()));
        let copy = self
            .tail_copy
            .as_ref()
            .filter(|copy| Some((copy.generation, copy.offsets.clone())) == wanted);
        let Some(Err(
            error @ (SetAsideError::Disk(DiskError::NoSpace)
            | SetAsideError::Read(ReadError::Corrupt { .. })),
        )) = copy.and_then(|copy| copy.result.get())
        else {
            return self.set_aside(cx, offset, StrayKind::Truncated).is_none();
        };
        let broker_id = cx.env.config.broker_id;
        let (topic, partition) = cx.log.name();
        error!(%topic, %partition, %offset, %error, "removing the records beyond a mirror's cut without a copy");
        let message = format!(
            "broker {broker_id} removed {topic}-{partition} from offset {offset} on for a promotion, and could not keep a copy: {error}"
        );
        strays::record_event(cx.env, cx.log, StrayKind::PossibleLoss, message);
        self.uncopied_cut = Some(offset);
        self.tail_copy = None;
        true
    }

    /// The log ends at the cut. A later cut at the same offset removes other records.
    pub(super) fn finish_cut(&mut self) {
        self.uncopied_cut = None;
    }

    /// Copies the records from `offset` on, which a restore would replace. Returns whether they are safe.
    pub(super) fn prepare_restore(&mut self, cx: Context<'_>, offset: Offset) -> bool {
        let marks = cx.replica.marks();
        offset.max(marks.log_start_offset) >= marks.log_end_offset
            || self
                .set_aside(cx, offset, StrayKind::PossibleLoss)
                .is_none()
    }

    fn judge_tail(&self, cx: Context<'_>, frame: &FrameInput, from: Offset) -> Verdict {
        let marks = cx.replica.marks();
        let saved = cx.log.disk().log_dir.saved_high_watermark(cx.log.id());
        let tail = Tail {
            epochs: cx.log.epochs(),
            log: marks.log_start_offset..marks.log_end_offset,
            high_watermark: cx.replica.high_watermark(),
            saved_high_watermark: saved.filter(|_| cx.saves_high_watermark()),
            from,
        };
        let elections = Elections {
            outage: cx.metadata.missed_outage(),
            ..cx.metadata.elections
        };
        // If the records that were just set aside were committed, so were those before them.
        let last_copy = self.tail_copy.as_ref();
        let is_next_step = last_copy.is_some_and(|copy| {
            copy.offsets.start == tail.log.end || copy.offsets.end == tail.log.end
        });
        let leader_log = frame.leader_log.map(|log| LeaderLog {
            next_epoch: log.next_epoch.filter(|_| !is_next_step),
            ..log
        });
        match tail.judge(elections, leader_log) {
            // A damaged log contains no other.
            Verdict::LogComparison { .. } if cx.log.damage().is_some() => {
                Verdict::SetAside(StrayKind::PossibleLoss)
            }
            verdict => verdict,
        }
    }

    fn report_stale_leader(&mut self, cx: Context<'_>, frame: &FrameInput, to: Offset) {
        let leader_epoch = frame.header.leader_epoch;
        if self.stale_leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            cx.env.metrics.truncations_refused.inc();
            let (topic, partition) = cx.log.name();
            error!(%topic, %partition, leader = %frame.leader,
                %leader_epoch, %to, high_watermark = %cx.replica.high_watermark(),
                "leader lacks committed records: refusing to truncate them");
        }
        cx.record_error("has committed records that its leader lacks");
        cx.env
            .controller_client
            .report(Report::StaleLeader(cx.log.id(), leader_epoch));
    }

    /// Asks the controller to let this replica take over from the sender of `frame`, whose log ends at
    /// `log_end_offset`. It does so only once it has persisted that leader's log start offset.
    pub(super) fn log_comparison(
        &mut self,
        cx: Context<'_>,
        frame: &FrameInput,
        log_end_offset: Offset,
        persisted_start: Offset,
    ) {
        let leader_epoch = frame.header.leader_epoch;
        let log_start_offset = frame.header.log_start_offset;
        // As the leader, this replica must not bring deleted records back (guarantee
        // `monotonic-offsets`).
        if persisted_start < log_start_offset {
            return;
        }
        if self.stale_leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            let (topic, partition) = cx.log.name();
            warn!(%topic, %partition, leader = %frame.leader,
                leader_end = %log_end_offset, end = %cx.replica.marks().log_end_offset,
                "leader has a shorter log after an outage: asking to take over");
        }
        let leader_log = ComparedLog {
            log_start_offset,
            log_end_offset,
        };
        cx.env
            .controller_client
            .report(Report::Comparison(Comparison {
                id: cx.log.id(),
                leader_epoch,
                leader_log,
            }));
    }

    /// Starts or checks the copy of the records from `offset` on. Returns the milliseconds until the
    /// next check, or `None` once the copy is durable.
    fn set_aside(&mut self, cx: Context<'_>, offset: Offset, kind: StrayKind) -> Option<u64> {
        let log = cx.log.get()?;
        let tail = LogTail::of(log, offset);
        if self
            .tail_copy
            .as_ref()
            .is_some_and(|copy| copy.result.get().is_none())
        {
            return Some(POLL_MS);
        }
        let generation = log.generation();
        let offsets = tail.offsets();
        let finished = self.tail_copy.take();
        let finished =
            finished.filter(|copy| copy.generation == generation && copy.offsets == offsets);
        match finished
            .as_deref()
            .and_then(|copy| Some((copy, copy.result.get()?)))
        {
            Some((copy, Ok(directory))) => {
                report_set_aside(cx, copy, directory);
                self.tail_copy = finished;
                None
            }
            Some((_, Err(error))) => {
                let (topic, partition) = cx.log.name();
                error!(%topic, %partition, ?offsets, %error,
                    "cannot keep a copy of records that the leader lacks: staying out of sync");
                cx.record_error(format_args!(
                    "cannot keep a copy of the records that it must truncate: {error}"
                ));
                Some(COPY_RETRY_MS)
            }
            None => {
                let copy = Arc::new(TailCopy {
                    generation,
                    offsets,
                    kind,
                    result: OnceLock::new(),
                });
                self.tail_copy = Some(Arc::clone(&copy));
                let log_dir = Arc::clone(&cx.log.disk().log_dir);
                // An internal topic must be able to follow on a nearly full disk (guarantee
                // `full-disk-tolerance`).
                let reserve = cx.log.disk().reserves.replication_bytes;
                let free_bytes_min = if cx.metadata.is_internal {
                    reserve / 4 * 3
                } else {
                    reserve
                };
                cx.log.disk().io_pool.submit(move || {
                    copy.result
                        .get_or_init(|| log_dir.set_aside(&tail, kind, free_bytes_min));
                });
                Some(POLL_MS)
            }
        }
    }
}

/// Reports the final log, if this replica was the leader that `record` shows as challenged.
pub(super) fn answer_log_comparison(cx: Context<'_>, record: &PartitionRecord) {
    let challenged = record
        .log_comparison()
        .map(|log_comparison| log_comparison.leader);
    if challenged == Some(cx.env.config.broker_id) {
        let marks = cx.replica.marks();
        cx.env
            .controller_client
            .report(Report::Comparison(Comparison {
                id: cx.log.id(),
                leader_epoch: record.leader_epoch(),
                leader_log: ComparedLog {
                    log_start_offset: marks.log_start_offset,
                    log_end_offset: marks.log_end_offset,
                },
            }));
    }
}

/// Describes this leader's log to a follower whose log agrees with it up to `common_epoch` at most.
pub(super) fn describe_log(cx: Context<'_>, common_epoch: LeaderEpoch) -> rpc::LeaderLog {
    let marks = cx.replica.marks();
    let last_epoch = lineage::last_record_epoch(
        cx.log.epochs(),
        marks.log_start_offset,
        marks.log_end_offset,
    );
    let next = cx
        .log
        .epochs()
        .iter()
        .find(|(epoch, _)| *epoch > common_epoch);
    rpc::LeaderLog {
        last_epoch: last_epoch.map(LeaderEpoch::get),
        log_end_offset: marks.log_end_offset.get(),
        next_epoch: next.map(|(epoch, _)| epoch.get()),
    }
}

/// Reports that `offsets` are removed on the word of the other replicas. If those were all
/// restored to one point, they have deleted other records than these.
fn report_uncompared_removal(cx: Context<'_>, offsets: &Range<Offset>) {
    let broker_id = cx.env.config.broker_id;
    let (topic, partition) = cx.log.name();
    let first = offsets.start;
    let last = offsets.end.get() - 1;
    warn!(%topic, %partition, %first, last,
        "removing records that could not be compared after an outage: the leader has deleted their offsets");
    let message = format!(
        "broker {broker_id} removed offsets {first} to {last} of {topic}-{partition} without comparing \
         them after an outage, because the other replicas have deleted those offsets"
    );
    strays::record_event(cx.env, cx.log, StrayKind::Truncated, message);
}

fn report_set_aside(cx: Context<'_>, copy: &TailCopy, directory: &str) {
    let broker_id = cx.env.config.broker_id;
    let (topic, partition) = cx.log.name();
    let first = copy.offsets.start;
    let last = copy.offsets.end.get() - 1;
    warn!(%topic, %partition, %first, last, directory, kind = copy.kind.name(),
        "truncating records that may have been acknowledged: kept them, see `ottla stray list`");
    let message = format!(
        "broker {broker_id} truncated offsets {first} to {last} of {topic}-{partition}, \
         which may have been acknowledged, and keeps them as a stray"
    );
    strays::record_event(cx.env, cx.log, copy.kind, message);
}

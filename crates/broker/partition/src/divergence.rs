//! Protects a follower's records from a leader that lacks them, for example because that leader was
//! started on an old snapshot of its volume. [`ottla_replication::tail`] decides whether the records may be
//! truncated, and this module gathers its evidence.
//!
//! # Invariant
//! Until it may truncate, the follower keeps its log and acknowledges nothing (guarantee
//! `safe-truncation`).

use tracing::{error, warn};

use ottla_replication::{
    lineage,
    tail::{Elections, LeaderLog, Tail, Verdict},
};
use ottla_storage::Log;
use ottla_types::{LeaderEpoch, Offset, StrayKind};

use crate::{context::Context, env::Report, input::Frame};

/// A follower's reports of a leader that lacks some of its records.
#[derive(Default)]
pub(crate) struct Divergence {
    /// The leader epoch in which a truncation was last refused, so that retries are not logged.
    stale_leader_epoch: Option<LeaderEpoch>,
}

impl Divergence {
    pub(crate) fn report_stale_leader(&mut self, cx: Context<'_>, frame: &Frame, to: Offset) {
        let leader_epoch = frame.header.leader_epoch;
        if self.stale_leader_epoch.replace(leader_epoch) != Some(leader_epoch) {
            cx.env.metrics().truncations_refused.inc();
            let (topic, partition) = cx.log.name();
            error!(%topic, %partition, leader = %frame.leader,
                %leader_epoch, %to, high_watermark = %cx.replica.high_watermark(),
                "leader lacks committed records: refusing to truncate them");
        }
        cx.record_error("has committed records that its leader lacks");
        cx.env
            .report(cx.log.handle(), Report::StaleLeader(leader_epoch));
    }

    /// Asks the controller to compare the logs and let this follower take over from the leader that
    /// sent `frame`, whose log ends at `log_end_offset`. Does nothing until this replica has
    /// persisted the leader's log start offset.
    pub(crate) fn request_log_comparison(
        &mut self,
        cx: Context<'_>,
        frame: &Frame,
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
                leader_end = %log_end_offset, end = %cx.replica.offsets().log_end_offset,
                "leader has a shorter log after an outage: asking to take over");
        }
        let leader_log = log_start_offset..log_end_offset;
        cx.env.report(
            cx.log.handle(),
            Report::LongerLog {
                leader_epoch,
                leader_log,
            },
        );
    }
}

/// Decides what becomes of the records from `from` on, which the leader that sent `frame` lacks.
pub(crate) fn judge_tail(cx: Context<'_>, frame: &Frame, from: Offset) -> Verdict {
    let offsets = cx.replica.offsets();
    let saved = cx.log.disk().log_dir().saved_high_watermark(cx.log.id());
    let tail = Tail {
        epochs: cx.log.epochs(),
        log: offsets.log_start_offset..offsets.log_end_offset,
        high_watermark: cx.replica.high_watermark(),
        saved_high_watermark: saved,
        from,
    };
    let elections = Elections {
        outage: cx.metadata.policy.missed_outage,
        ..cx.metadata.elections
    };
    // A truncation can take several steps. If the previous step saved its records because they
    // may have been committed, then the earlier records may have been too. So ignore the
    // leader's next epoch, which could allow discarding them.
    let is_next_step = cx
        .replica
        .last_stray()
        .is_some_and(|last| last.start == tail.log.end || last.end == tail.log.end);
    let leader_log = frame.leader_log.map(|log| LeaderLog {
        next_epoch: log.next_epoch.filter(|_| !is_next_step),
        ..log
    });
    match tail.judge(elections, leader_log) {
        // A corrupt log cannot take over from the leader, so save the records instead.
        Verdict::LogComparison { .. } if cx.log.damage().is_some() => {
            Verdict::SetAside(StrayKind::PossibleLoss)
        }
        verdict => verdict,
    }
}

/// Returns the first offset to keep as a stray, for a follower that must empty its log because it
/// ends below the leader's, so that the two logs cannot be compared.
///
/// Normally the leader has simply deleted those records. If the follower missed an outage, its
/// records are kept in two cases: clients can still read their offsets, or they have not expired and
/// only one replica's log survived the outage, so that the leader may have reused their offsets.
pub(crate) fn uncompared_to_keep(cx: Context<'_>, frame: &Frame) -> Option<Offset> {
    let start = cx.replica.offsets().log_start_offset;
    let outage = cx.metadata.policy.missed_outage?;
    let lacks_witness = outage.witnesses < 2 && cx.metadata.elr.is_empty();
    let now = cx.env.time().bounds.earliest;
    let has_expired = |log: &Log| log.is_past_retention(now, frame.header.high_watermark);
    if lacks_witness && !cx.log.get().is_some_and(has_expired) {
        return Some(start);
    }
    cx.metadata.policy.keep_from.map(|from| from.max(start))
}

/// Describes this leader's log to a follower whose log agrees with it up to `common_epoch` at most.
pub(crate) fn describe_log(cx: Context<'_>, common_epoch: LeaderEpoch) -> LeaderLog {
    let offsets = cx.replica.offsets();
    let last_epoch = lineage::last_record_epoch(
        cx.log.epochs(),
        offsets.log_start_offset,
        offsets.log_end_offset,
    );
    let next = cx
        .log
        .epochs()
        .iter()
        .find(|(epoch, _)| *epoch > common_epoch);
    LeaderLog {
        last_epoch,
        log_end_offset: offsets.log_end_offset,
        next_epoch: next.map(|(epoch, _)| *epoch),
    }
}

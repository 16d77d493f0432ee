//! Repairs a replica whose log is found corrupt at run time (guarantee `corruption-detected`).
//!
//! The replica serves only CRC-checked reads until the controller has moved leadership away and
//! removed it from the ISR and ELR. That starts a new leader epoch, which voids its earlier
//! acknowledgements. It then truncates the corrupt segments and catches up as a normal follower.
//!
//! # Invariants
//! * The log is truncated only in an epoch in which it has reported no progress (guarantees
//!   `acked-means-replicated`, `isr-completeness`).
//! * The last copy of committed records is never truncated. Valid batches stay readable, and reads
//!   of corrupt ones fail.

use tracing::{error, info, warn};

use ottla_replication::{Assignment, Replica};
use ottla_storage::LogError;
use ottla_types::{MonotonicMs, StrayKind};

use crate::{
    context::Context,
    env::{Env, Report},
    log::LocalLog,
    metadata::Metadata,
    strays,
};

/// Interval between repeated reports of the same corruption to the controller.
const REPORT_MS: u64 = 2_000;

/// The known corruption of a replica's log. More can be found during a repair, whose progress is
/// [`Replica::repair`].
#[derive(Default)]
pub(crate) struct DamageState {
    /// Set while the log still has corruption.
    report: Option<DamageReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DamageReport {
    next_report: MonotonicMs,
    /// Whether this is the only replica known to have the committed records.
    is_last_copy: bool,
}

impl DamageState {
    /// Returns whether the log had corruption at the last check.
    pub(crate) fn is_known(&self) -> bool {
        self.report.is_some()
    }

    /// Returns whether the log has corruption and no other replica is known to have the records.
    pub(crate) fn is_last_copy(&self) -> bool {
        self.report.is_some_and(|report| report.is_last_copy)
    }

    /// Checks whether a read or a scrub has found corruption, and reports it to the controller.
    /// Returns whether the published view is out of date.
    #[must_use]
    pub(crate) fn check(&mut self, cx: Context<'_>, now: MonotonicMs) -> bool {
        let Some(damage) = cx.log.damage() else {
            return self.report.take().is_some();
        };
        let isr = cx.replica.leader().map(|leader| leader.isr().len());
        let is_last_copy = isr == Some(1) && cx.metadata.elr.is_empty();
        let known = self.report;
        if known.is_none() {
            cx.env.metrics().damaged_replicas_found.inc();
        }
        let is_changed = known.is_none_or(|known| known.is_last_copy != is_last_copy);
        if is_changed {
            let (topic, partition) = cx.log.name();
            let offset = damage.offset;
            if is_last_copy {
                error!(%topic, %partition, %offset,
                    "log is corrupt and no other in-sync replica has the records");
            } else {
                warn!(%topic, %partition, %offset, "log is corrupt, failing over to other replicas");
            }
        }
        let mut next_report = known.map_or(now, |known| known.next_report);
        if !is_last_copy && cx.metadata.leader.is_some() && now >= next_report {
            cx.env.report(cx.log.handle(), Report::Damage);
            next_report = now.plus_ms(REPORT_MS);
        }
        self.report = Some(DamageReport {
            next_report,
            is_last_copy,
        });
        is_changed
    }
}

/// Clears the corruption marker once `assignment` shows the replica back in the ISR. The
/// quarantined files are deleted only if the replica has just rejoined as a follower, with no
/// outage in between (guarantee `safe-truncation`). Otherwise they may be the only copy of
/// their records, and are kept as a stray. That is no possible loss if the log has regained all
/// that was committed.
///
/// `metadata` must not have been updated with `assignment` yet.
pub(crate) fn forget(
    env: &dyn Env,
    local: &mut LocalLog,
    replica: &mut Replica,
    metadata: &Metadata,
    assignment: &Assignment,
) -> Result<(), LogError> {
    let rereplicated = assignment.leader != Some(env.config().broker_id);
    // After a restart or a failed attempt to clear the marker, the replica is already in the
    // ISR, and it is unknown whether it rejoined by catching up.
    let has_just_joined = replica.leader_epoch().is_some() && !metadata.is_electable;
    let elections = metadata.elections;
    let Some(log) = local.get_mut() else {
        return Ok(());
    };
    // Without fsync, the high watermark is not saved before an outage.
    let regained = log.regained_epoch().filter(|_| metadata.leader_flushes);
    let kind = if rereplicated && has_just_joined {
        elections
            .outage
            .map(|outage| elections.kind_of_uncommitted(outage, regained))
    } else {
        Some(StrayKind::PossibleLoss)
    };
    // On failure the next metadata update retries, because a leftover marker would flag the
    // replica as corrupt at the next startup.
    let kept = log.forget_damage(kind.is_none())?;
    replica.on_repaired();
    let (topic, partition) = local.name();
    if rereplicated {
        env.metrics().damaged_replicas_healed.inc();
        info!(%topic, %partition, "corrupt replica repaired");
    }
    let kind = kind.unwrap_or(StrayKind::PossibleLoss);
    if !rereplicated || (!kept.is_empty() && kind == StrayKind::PossibleLoss) {
        error!(%topic, %partition, files = ?kept, "records may be lost, keeping the corrupt segment files");
    } else if !kept.is_empty() {
        info!(%topic, %partition, files = ?kept, "keeping the corrupt segment files as strays after an outage");
    }
    strays::keep_lost_files(env, local, kept, kind);
    Ok(())
}

/// Returns whether a replica that is no candidate for election may truncate its corrupt segments:
/// `assignment` starts a new epoch in which it is a follower.
pub(crate) fn may_quarantine(cx: Context<'_>, assignment: &Assignment) -> bool {
    let is_new_epoch = Some(assignment.leader_epoch) > cx.replica.leader_epoch();
    let follows = cx.metadata.has_other_leader(cx.env.config().broker_id);
    is_new_epoch && follows && cx.log.damage().is_some()
}

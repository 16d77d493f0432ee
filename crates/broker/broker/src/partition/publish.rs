//! Exports a partition's state: its published view, and the end of its log for an election.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use ottla_link::Report;
use ottla_metadata::{Image, KnownCommits, LogReport, PartitionRecord, ReportedLog};
use ottla_replication::{Role, lineage};
use ottla_storage::Log;
use ottla_types::Offset;

use super::context::Context;
use crate::{
    api::ReplicaRole,
    view::{ReadReplicas, TransactionView, View},
};

/// Bounds the size of a [`LogReport`].
const UNCOMMITTED_EPOCHS_MAX: usize = 8;

/// Replaces the view that fetches and other readers see.
pub(super) fn publish_view(
    cx: Context<'_>,
    transactions: &TransactionView,
    read_replicas: &ReadReplicas,
    has_lost_records: bool,
) {
    let marks = cx.replica.marks();
    let leader = cx.replica.leader();
    let role = match cx.replica.role() {
        Role::Unassigned | Role::Preparing(_) | Role::Failed => ReplicaRole::Offline,
        Role::Leader(_) => ReplicaRole::Leader,
        Role::Follower(_) => ReplicaRole::Follower,
    };
    let previous = cx.log.handle().view.load();
    let isr = match leader {
        Some(leader) => {
            let isr = leader.isr();
            if previous.isr[..] == isr[..] {
                Arc::clone(&previous.isr)
            } else {
                isr.into()
            }
        }
        None if previous.isr.is_empty() => Arc::clone(&previous.isr),
        None => Arc::default(),
    };
    let view = View {
        role,
        failed: cx.log.is_offline(),
        is_unwritten: cx.log.is_unwritten(),
        leader: cx.metadata.leader,
        leader_epoch: cx.leader_epoch(),
        epoch_start_offset: leader.map(|leader| leader.epoch_start_offset()),
        log_start_offset: marks.log_start_offset,
        high_watermark: cx.replica.high_watermark(),
        log_end_offset: marks.log_end_offset,
        flushed_offset: marks.flushed_offset,
        truncations: cx.log.get().map_or(0, |log| log.truncations()),
        size_bytes: cx.log.get().map_or(0, Log::size_bytes),
        epochs: Arc::clone(cx.log.epochs()),
        isr,
        partition_epoch: leader.map_or_else(Default::default, |leader| leader.partition_epoch()),
        min_isr: leader.map_or(1, |leader| leader.min_isr()),
        reader: (cx.log.get().map(Log::reader)).or_else(|| {
            cx.log
                .is_unwritten()
                .then(|| cx.log.disk().empty_reader.clone())
        }),
        has_lost_records,
        transactions: transactions.clone(),
        read_replicas: read_replicas.clone(),
        remote: cx.metadata.remote.get().cloned(),
    };
    view.check();
    cx.log.handle().view.store(Arc::new(view));
    if cx.replica.high_watermark() > previous.high_watermark && cx.saves_high_watermark() {
        cx.log.disk().moved_high_watermarks.add(cx.log.handle());
    }
    if !cx.log.is_unwritten() && !cx.log.disk().has_new_views.load(SeqCst) {
        cx.log.disk().has_new_views.store(true, SeqCst);
    }
}

/// Reports the log's last epoch and end offset if the controller needs them to elect a leader.
pub(super) fn report_log(cx: Context<'_>, image: &Image, record: &PartitionRecord) {
    let Some(broker_epoch) = image
        .broker(cx.env.config.broker_id)
        .map(|broker| broker.epoch)
    else {
        return;
    };
    let broker_id = cx.env.config.broker_id;
    // The log of a marked replica may be outdated.
    let is_offline = cx.log.is_offline() || record.is_offline_on(broker_id);
    if is_offline || !image.asks_for_log(&cx.log.handle().topic, record, broker_id) {
        return;
    }
    let marks = cx.replica.marks();
    let (start, log_end_offset) = (marks.log_start_offset, marks.log_end_offset);
    let last_epoch = lineage::last_record_epoch(cx.log.epochs(), start, log_end_offset);
    let own_end = (last_epoch, log_end_offset);
    // After a stale leader, the report is repeated as the other replicas report theirs.
    let ends = record.reported_logs().iter().map(ReportedLog::end);
    let contains = ends
        .filter(|end| record.leader_was_stale() && *end != own_end)
        .filter(|&(epoch, end)| {
            lineage::contains(cx.log.epochs(), start..log_end_offset, epoch, end)
        })
        .collect();
    let is_reported = record.reported_logs().iter().any(|log| {
        (log.broker_id, log.broker_epoch) == (broker_id, broker_epoch)
            && log.end() == own_end
            && log.contains == contains
    });
    if !is_reported {
        let tells_deletions = cx.metadata.remote.get().is_none();
        cx.env.link.report(Report::Log(LogReport {
            log_start_offset: Some(start).filter(|start| tells_deletions && *start > Offset::ZERO),
            id: cx.log.id(),
            last_epoch,
            log_end_offset,
            contains,
            commits: known_commits(cx, record),
        }));
    }
}

/// Returns `None` for a log that is not open.
fn known_commits(cx: Context<'_>, record: &PartitionRecord) -> Option<KnownCommits> {
    let (epochs, marks) = (cx.log.epochs(), cx.replica.marks());
    let (start, committed) = (marks.log_start_offset, cx.replica.high_watermark());
    // Only committed records are compacted, and a gap can make an epoch seem to start earlier.
    let compacted = cx.log.get()?.cleaner_marks().touched;
    let is_protected = lineage::loses_committed_records(
        epochs,
        start..committed,
        start,
        record.last_unclean_epoch(),
    );
    let uncommitted = committed.max(compacted)..marks.log_end_offset;
    let uncommitted = epochs
        .iter()
        .filter(|(_, start)| uncommitted.contains(start));
    let committed_in = lineage::last_record_epoch(epochs, start, committed);
    Some(KnownCommits {
        protected: (committed_in.filter(|_| is_protected), committed),
        uncommitted_epochs: uncommitted.take(UNCOMMITTED_EPOCHS_MAX).copied().collect(),
    })
}

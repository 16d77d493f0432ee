//! Exports a partition's state: its published view, and the end of its log for an election.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use ottla_controller_client::Report;
use ottla_metadata::{Image, KnownCommits, LogReport, PartitionRecord, ReportedLog};
use ottla_replication::{Leader, Role, lineage};
use ottla_storage::{Log, LogReader};
use ottla_types::Offset;

use super::context::Context;
use crate::{
    api::ReplicaRole,
    published::view::{ReadReplicas, TransactionView, View},
};

/// Maximum number of uncommitted leader epochs in a [`LogReport`], which bounds its size.
const UNCOMMITTED_EPOCHS_MAX: usize = 8;

/// Updates the view that fetches and other readers see.
pub(super) fn publish_view(
    cx: Context<'_>,
    transactions: &TransactionView,
    read_replicas: &ReadReplicas,
    has_lost_records: bool,
) {
    let mut has_advanced = false;
    let old_reader = cx.log.handle().view.update(|view| {
        has_advanced = cx.replica.high_watermark() > view.high_watermark;
        view.has_lost_records = has_lost_records;
        view.transactions = transactions.clone();
        view.read_replicas = read_replicas.clone();
        update_role(cx, view);
        update_log(cx, view);
        view.check();
        replace_reader(cx, view)
    });
    drop(old_reader);
    if has_advanced && cx.saves_high_watermark() {
        cx.log.disk().moved_high_watermarks.add(cx.log.handle());
    }
    if !cx.log.is_unwritten() && !cx.log.disk().has_new_views.load(SeqCst) {
        cx.log.disk().has_new_views.store(true, SeqCst);
    }
}

fn update_role(cx: Context<'_>, view: &mut View) {
    view.role = match cx.replica.role() {
        Role::Unassigned | Role::Preparing(_) | Role::Failed => ReplicaRole::Offline,
        Role::Leader(_) => ReplicaRole::Leader,
        Role::Follower(_) => ReplicaRole::Follower,
    };
    view.leader = cx.metadata.leader;
    view.leader_epoch = cx.leader_epoch();
    let leader = cx.replica.leader();
    view.epoch_start_offset = leader.map(Leader::epoch_start_offset);
    view.partition_epoch = leader.map(Leader::partition_epoch).unwrap_or_default();
    view.min_isr = leader.map_or(1, Leader::min_isr);
    let isr = leader.map(Leader::isr).unwrap_or_default();
    if *view.isr != *isr {
        view.isr = isr.into();
    }
}

fn update_log(cx: Context<'_>, view: &mut View) {
    let marks = cx.replica.marks();
    view.failed = cx.log.is_offline();
    view.is_unwritten = cx.log.is_unwritten();
    view.log_start_offset = marks.log_start_offset;
    view.high_watermark = cx.replica.high_watermark();
    view.log_end_offset = marks.log_end_offset;
    view.flushed_offset = marks.flushed_offset;
    view.truncations = cx.log.get().map_or(0, Log::truncations);
    view.remote = cx.metadata.remote.get().cloned();
    if !Arc::ptr_eq(&view.epochs, cx.log.epochs()) {
        view.epochs = Arc::clone(cx.log.epochs());
    }
}

/// Points the view's reader at the current log. Returns the replaced reader, if any, so that the
/// caller can close its files outside the view's lock.
fn replace_reader(cx: Context<'_>, view: &mut View) -> Option<LogReader> {
    match (cx.log.get(), &view.reader) {
        (Some(log), Some(reader)) if log.is_read_by(reader) => None,
        (Some(log), _) => view.reader.replace(log.reader()),
        (None, _) if view.is_unwritten => view.reader.replace(cx.log.disk().empty_reader.clone()),
        (None, _) => view.reader.take(),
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
    // Do not report the log of a replica that the metadata marks as offline: it may be outdated.
    let is_offline = cx.log.is_offline() || record.is_offline_on(broker_id);
    if is_offline || !image.asks_for_log(&cx.log.handle().topic, record, broker_id) {
        return;
    }
    let marks = cx.replica.marks();
    let start = marks.log_start_offset;
    let log_end_offset = marks.log_end_offset;
    let last_epoch = lineage::last_record_epoch(cx.log.epochs(), start, log_end_offset);
    let own_end = (last_epoch, log_end_offset);
    // After a stale leader, also report which of the other replicas' reported logs this log
    // contains. The report is resent whenever a new report changes that list (guarantee
    // `leader-completeness`).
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
        cx.env.controller_client.report(Report::Log(LogReport {
            log_start_offset: Some(start).filter(|start| tells_deletions && *start > Offset::ZERO),
            id: cx.log.id(),
            last_epoch,
            log_end_offset,
            contains,
            commits: known_commits(cx, record),
        }));
    }
}

/// Returns which part of the log this replica knows to be committed, for an election. Returns
/// `None` if the log is not open.
fn known_commits(cx: Context<'_>, record: &PartitionRecord) -> Option<KnownCommits> {
    let epochs = cx.log.epochs();
    let marks = cx.replica.marks();
    let start = marks.log_start_offset;
    let committed = cx.replica.high_watermark();
    // Treat the compacted range as committed, since only committed records are compacted. An offset
    // gap in that range can make an epoch seem to start earlier than it did.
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

//! Copies a partition's state into its published view.

use std::sync::Arc;

use ottla_replication::{Leader, Role};
use ottla_storage::{Log, LogReader};
use ottla_types::Offset;

use crate::{
    api::ReplicaRole,
    context::Context,
    view::{ReadReplicas, TransactionView, View},
};

/// Updates the view that fetches and other readers see.
pub(crate) fn publish_view(
    cx: Context<'_>,
    transactions: &TransactionView,
    read_replicas: &ReadReplicas,
    has_lost_records: bool,
    proposed_start: Offset,
) {
    let mut has_advanced = false;
    let old_reader = cx.log.handle().view.update(|view| {
        has_advanced = cx.replica.high_watermark() > view.high_watermark;
        view.has_lost_records = has_lost_records;
        view.proposed_start = proposed_start;
        view.transactions = transactions.clone();
        view.read_replicas = read_replicas.clone();
        update_role(cx, view);
        update_log(cx, view);
        view.check();
        replace_reader(cx, view)
    });
    drop(old_reader);
    if has_advanced {
        cx.log.disk().save_high_watermark(cx.log.handle());
    }
    if !cx.log.is_unwritten() {
        cx.log.disk().on_view_published();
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
    let offsets = cx.replica.offsets();
    view.failed = cx.log.is_offline();
    view.is_unwritten = cx.log.is_unwritten();
    view.log_start_offset = offsets.log_start_offset;
    view.high_watermark = cx.replica.high_watermark();
    view.log_end_offset = offsets.log_end_offset;
    view.flushed_offset = offsets.flushed_offset;
    view.truncations = cx.log.get().map_or(0, Log::truncations);
    let policy = &cx.metadata.policy;
    view.appender = policy.appender;
    view.first_offset = policy.first_offset;
    view.policy_origin.clone_from(&policy.origin);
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
        (None, _) if view.is_unwritten => view.reader.replace(cx.log.disk().empty_reader()),
        (None, _) => view.reader.take(),
    }
}

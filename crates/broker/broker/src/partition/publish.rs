//! Exports a partition's state: its published view, checkpoint offsets and leader epoch history.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use ottla_link::Report;
use ottla_metadata::{Image, LogReport, PartitionRecord, ReportedLog};
use ottla_replication::{Role, lineage, lineage::EpochStart};
use ottla_storage::{Log, PartitionMarks};
use ottla_types::{Level, Offset};

use crate::{api::ReplicaRole, env::Env, view::View};

use super::Partition;

impl Partition {
    pub(super) fn publish(&self) {
        let marks = self.replica.marks();
        let leader = self.replica.leader();
        let role = match self.replica.role() {
            Role::Unassigned | Role::Preparing(_) | Role::Failed => ReplicaRole::Offline,
            Role::Leader(_) => ReplicaRole::Leader,
            Role::Follower(_) => ReplicaRole::Follower,
        };
        let previous = self.handle.view.load();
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
            failed: self.is_offline(),
            is_unwritten: self.is_unwritten(),
            leader: self.metadata.leader,
            leader_epoch: self.replica.leader_epoch().unwrap_or_default(),
            epoch_start_offset: leader.map(|leader| leader.epoch_start_offset()),
            log_start_offset: marks.log_start_offset,
            high_watermark: self.replica.high_watermark(),
            log_end_offset: marks.log_end_offset,
            flushed_offset: marks.flushed_offset,
            size_bytes: self.log.get().map_or(0, Log::size_bytes),
            epochs: Arc::clone(&self.epochs),
            isr,
            partition_epoch: leader
                .map_or_else(Default::default, |leader| leader.partition_epoch()),
            min_isr: leader.map_or(1, |leader| leader.min_isr()),
            reader: (self.log.get().map(Log::reader))
                .or_else(|| self.is_unwritten().then(|| self.disk.empty_reader.clone())),
            has_lost_records: self.damage.report.is_some_and(|damage| damage.is_last_copy),
            transactions: self.transactions.view.clone(),
            read_replicas: self.read_replicas.clone(),
            remote: self.metadata.remote.clone(),
        };
        view.check();
        self.handle.view.store(Arc::new(view));
        if !self.is_unwritten() && !self.disk.has_new_views.load(SeqCst) {
            self.disk.has_new_views.store(true, SeqCst);
        }
    }

    pub(crate) fn marks(&self) -> Option<PartitionMarks> {
        let log = self.log.get()?;
        Some(PartitionMarks {
            topic: self.handle.topic.to_string(),
            id: self.id,
            recovery_point: log.flushed_offset(),
            log_start_offset: log.log_start_offset(),
            high_watermark: self.replica.high_watermark(),
        })
    }

    /// Reports the log's last epoch and end offset if the controller needs them to elect a leader.
    pub(super) fn report_log(&self, env: &Env, image: &Image, record: &PartitionRecord) {
        let Some(broker_epoch) = image
            .broker(env.config.broker_id)
            .map(|broker| broker.epoch)
        else {
            return;
        };
        let broker_id = env.config.broker_id;
        // The log of a marked replica may be outdated.
        let is_offline = self.is_offline() || record.is_offline_on(broker_id);
        if is_offline || !image.asks_for_log(&self.handle.topic, record, broker_id) {
            return;
        }
        let marks = self.replica.marks();
        let (start, log_end_offset) = (marks.log_start_offset, marks.log_end_offset);
        let last_epoch = lineage::last_record_epoch(&self.epochs, start, log_end_offset);
        let own_end = (last_epoch, log_end_offset);
        // After a stale leader, the report is repeated as the other replicas report theirs.
        let ends = record.reported_logs().iter().map(ReportedLog::end);
        let contains = ends
            .filter(|end| record.leader_was_stale() && *end != own_end)
            .filter(|&(epoch, end)| {
                lineage::contains(&self.epochs, start..log_end_offset, epoch, end)
            })
            .collect();
        let is_reported = record.reported_logs().iter().any(|log| {
            (log.broker_id, log.broker_epoch) == (broker_id, broker_epoch)
                && log.end() == own_end
                && log.contains == contains
        });
        if !is_reported {
            let tells_deletions = image.level() >= Level::V2 && self.metadata.remote.is_none();
            env.link.report(Report::Log(LogReport {
                log_start_offset: Some(start)
                    .filter(|start| tells_deletions && *start > Offset::ZERO),
                id: self.id,
                last_epoch,
                log_end_offset,
                contains,
            }));
        }
    }

    pub(super) fn drop_empty_epochs(&mut self, env: &Env) {
        if self.is_unwritten() {
            self.epochs = Arc::default();
        }
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let end = log.log_end_offset();
        let empty = log
            .epochs()
            .entries()
            .last()
            .is_some_and(|entry| entry.start_offset >= end);
        if empty && let Err(error) = log.truncate_to(end) {
            self.on_log_error(env, &error);
            return;
        }
        self.refresh_epochs();
    }

    pub(super) fn refresh_epochs(&mut self) {
        let Some(log) = self.log.get() else { return };
        let known = &self.epochs;
        let entries = log.epochs().entries();
        let same = entries.len() == known.len()
            && entries
                .iter()
                .zip(known.iter())
                .all(|(entry, (epoch, start))| {
                    entry.epoch == *epoch && entry.start_offset == *start
                });
        if !same {
            self.epochs = epoch_starts(log);
            self.changes.view = true;
        }
    }
}

pub(super) fn epoch_starts(log: &Log) -> Arc<[EpochStart]> {
    log.epochs()
        .entries()
        .iter()
        .map(|entry| (entry.epoch, entry.start_offset))
        .collect()
}

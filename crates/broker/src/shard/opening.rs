//! Opens or creates the logs of newly assigned partitions.

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::Image;
use ottla_storage::{LogConfig, LogDir, LogError};
use ottla_types::{BrokerId, PartitionId};
use parking_lot::Mutex;
use tracing::warn;

use super::{Location, Shard};
use crate::{
    disk::Disk,
    mailbox::{OpenedLog, RecoveredLog, shard_of},
    partition::Now,
    settings::TopicSettings,
};

/// Delay before retrying a log that failed to open with a persistent disk error.
const REOPEN_MS: u64 = 30_000;

type MissingLog = (PartitionId, String, Arc<TopicSettings>);

impl Shard {
    /// Creates the partitions in `ids` that are assigned to this broker and not hosted yet.
    ///
    /// The logs are opened concurrently. Each needs several fsyncs, so opening a thousand in
    /// sequence would block the shard for seconds.
    pub(super) fn create_missing(&mut self, now: Now, image: &Arc<Image>, ids: &[PartitionId]) {
        let mut by_disk = vec![Vec::new(); self.disks.len()];
        for id in ids {
            let known = self.partitions.contains_key(id) || !self.is_assigned(image, *id);
            if self.incomplete.contains(id)
                && must_be_complete(image, *id, self.env.config.broker_id)
            {
                continue; // Wait until the controller has processed the report.
            }
            if let Some(topic) = image.topics.get(&id.topic_id).filter(|_| !known) {
                let settings = Arc::clone(self.settings.of(&topic.name));
                by_disk[self.disk_for(image, *id)].push((*id, topic.name.clone(), settings));
            }
        }
        for (disk, missing) in by_disk.into_iter().enumerate() {
            if !missing.is_empty() {
                self.open_on(&Arc::clone(&self.disks[disk]), now, image, missing);
            }
        }
    }

    /// Returns the disk that has files of the partition. New logs take the disks in turn.
    fn disk_for(&self, image: &Image, id: PartitionId) -> usize {
        if self.disks.len() == 1 {
            return 0;
        }
        let stray = image.partition(id).and_then(|record| record.imported_from);
        let has_files = |Disk { log_dir, .. }: &Disk| {
            let has_stray = |id| {
                log_dir
                    .list_strays()
                    .is_ok_and(|all| all.iter().any(|it| it.id == id))
            };
            log_dir.with_retained(|logs| logs.contains_key(&id)) || stray.is_some_and(has_stray)
        };
        let known = self.missing.get(&id).or(self.pending_deletions.get(&id));
        (known.map(|location| location.disk.number))
            .or_else(|| self.disks.iter().position(|disk| has_files(disk)))
            .unwrap_or_else(|| shard_of(id, self.shards * self.disks.len()) / self.shards)
    }

    fn open_on(
        &mut self,
        disk: &Arc<Disk>,
        now: Now,
        image: &Arc<Image>,
        missing: Vec<MissingLog>,
    ) {
        let missing = self.create_together(disk, image, missing);
        let missing = Arc::new(missing);
        let all = Arc::new(Mutex::new(BTreeMap::new()));
        let open_one = {
            let (missing, image, all) = (Arc::clone(&missing), Arc::clone(image), Arc::clone(&all));
            let (log_dir, broker_id) = (Arc::clone(&disk.log_dir), self.env.config.broker_id);
            move |number: usize| {
                let (id, topic, settings) = &missing[number];
                let relied_on = is_relied_on(&image, *id, broker_id);
                let record = image.partition(*id);
                let stray = record.and_then(|record| record.imported_from);
                let epoch = record.map(|record| record.leader_epoch).unwrap_or_default();
                let opened = stray
                    .map_or(Ok(()), |stray| log_dir.import_stray(stray, topic, *id))
                    .and_then(|()| log_dir.restore_retained(topic, *id, epoch))
                    .and_then(|()| {
                        let must_be_complete = must_be_complete(&image, *id, broker_id);
                        if must_be_complete && !log_dir.has_partition(topic, *id)? {
                            return Ok(None);
                        }
                        let opened = open(&log_dir, topic, *id, &settings.log, now, relied_on)?;
                        let is_damaged =
                            opened.as_ref().is_some_and(|it| it.1.damaged_below_durable);
                        Ok((!(must_be_complete && is_damaged)).then_some(opened))
                    });
                if let (Ok(Some(_)), Some(removal)) = (&opened, image.last_removal(*id, broker_id))
                {
                    // This only moves the fsyncs off the shard thread. The shard repeats the call
                    // and logs any failure.
                    let _ = log_dir.record_readded(topic, id.partition, removal);
                }
                all.lock().insert(*id, opened);
            }
        };
        disk.flush_pool.for_each(missing.len(), open_one);
        let mut all = std::mem::take(&mut *all.lock());
        for (id, topic, _) in &*missing {
            let location = Location {
                topic: Arc::from(&**topic),
                disk: Arc::clone(disk),
            };
            match all.remove(id) {
                Some(Ok(None)) => self.on_incomplete(location, *id),
                Some(Ok(Some(opened))) => {
                    self.on_opened(disk, RecoveredLog::new(*id, location.topic, opened));
                }
                Some(Err(error)) => self.on_open_failed(now, location, *id, &error),
                None => {}
            }
        }
    }

    /// Creates the logs without a history in one batch, if there are many. Returns the others.
    fn create_together(
        &mut self,
        disk: &Disk,
        image: &Image,
        mut missing: Vec<MissingLog>,
    ) -> Vec<MissingLog> {
        let is_new = |id: &PartitionId| {
            image.partition(*id).is_some_and(|record| {
                record.imported_from.is_none() && !record.undeleted && record.removals.is_empty()
            }) && !disk.log_dir.with_retained(|logs| logs.contains_key(id))
        };
        let new = missing.iter().filter(|(id, ..)| is_new(id));
        let new: Vec<_> = new.map(|(id, topic, _)| (topic.as_str(), *id)).collect();
        let created = disk.log_dir.create_logs_together(&new);
        for (id, topic, _) in missing.extract_if(.., |(id, ..)| created.contains(id)) {
            self.on_opened(disk, RecoveredLog::new(id, topic.into(), None));
        }
        missing
    }

    fn on_opened(&mut self, disk: &Disk, log: RecoveredLog) {
        self.incomplete.remove(&log.id);
        self.missing.remove(&log.id);
        self.retry_open_at.remove(&log.id);
        // The replica was assigned again before its old log was deleted, and reuses that log.
        self.pending_deletions.remove(&log.id);
        self.adopt(disk.number, log);
    }

    /// Reports an undeleted replica that lacks records, so that it leaves the ISR before it serves.
    fn on_incomplete(&mut self, location: Location, id: PartitionId) {
        let topic = &location.topic;
        warn!(%topic, partition = %id.partition, "the log of an undeleted partition is missing or damaged");
        self.incomplete.insert(id);
        self.missing.insert(id, location);
        self.env.link.reregister_with_damage(&[id]);
    }

    /// Schedules a retry for a log that failed to open: at the next tick, or after `REOPEN_MS` for
    /// a persistent disk error, since each attempt may block for seconds. Reports a directory
    /// without a topic id to the controller. Recovery has already reported other failures.
    fn on_open_failed(&mut self, now: Now, location: Location, id: PartitionId, error: &LogError) {
        let Location { topic, disk } = &location;
        if disk.log_dir.failed() {
            disk.failed.notify_one();
        }
        let is_persistent = matches!(error, LogError::Disk(error) if !error.is_transient());
        if is_persistent {
            self.retry_open_at.insert(id, now.at.plus_ms(REOPEN_MS));
        }
        if self.missing.insert(id, location.clone()).is_none() {
            warn!(%topic, partition = %id.partition, %error, "could not open log");
            if matches!(error, LogError::TopicIdMismatch { found: None, .. }) {
                self.env.link.reregister_with_damage(&[id]);
            }
        }
    }
}

/// Opens or creates a log. An existing directory without a topic id is quarantined and replaced,
/// unless the cluster relies on this replica's data.
fn open(
    log_dir: &LogDir,
    topic: &str,
    id: PartitionId,
    config: &LogConfig,
    now: Now,
    relied_on: bool,
) -> Result<OpenedLog, LogError> {
    let attempt = || {
        if log_dir.create_log(topic, id)? {
            return Ok(None);
        }
        let (log, recovery) = log_dir.open_log(topic, id, config.clone(), now.wall)?;
        Ok(Some((Box::new(log), recovery)))
    };
    let opened = attempt();
    if relied_on || !matches!(opened, Err(LogError::TopicIdMismatch { found: None, .. })) {
        return opened;
    }
    if let Err(error) = log_dir.mark_as_stray(topic, id) {
        warn!(%topic, partition = %id.partition, %error, "could not quarantine a directory without a topic id");
    }
    attempt()
}

/// Returns whether an undeleted partition counts on this replica's old log (P-39). After an unclean
/// election, the operator has accepted whatever the leader has.
fn must_be_complete(image: &Image, id: PartitionId, broker_id: BrokerId) -> bool {
    let record = image.partition(id);
    record.is_some_and(|record| {
        record.undeleted && !record.recovering && record.is_complete_on(broker_id)
    })
}

/// Returns whether the cluster may rely on this replica to hold committed records.
fn is_relied_on(image: &Image, id: PartitionId, broker_id: BrokerId) -> bool {
    image
        .partition(id)
        .is_none_or(|record| record.counts_on(broker_id) || record.leader == Some(broker_id))
}

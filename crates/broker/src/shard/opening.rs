//! Opens or creates the logs of newly assigned partitions.

use std::{collections::BTreeMap, sync::Arc};

use ottla_metadata::Image;
use ottla_storage::{Log, LogConfig, LogDir, LogError, Recovery};
use ottla_types::{BrokerId, PartitionId};
use parking_lot::Mutex;
use tracing::warn;

use super::Shard;
use crate::{mailbox::RecoveredLog, partition::Now};

/// Delay before retrying a log that failed to open with a persistent disk error.
const REOPEN_MS: u64 = 30_000;

/// The result of opening or creating a log.
type Opened = Result<(Log, Recovery), LogError>;

impl Shard {
    /// Creates the partitions in `ids` that are assigned to this broker and not hosted yet.
    ///
    /// The logs are opened concurrently. Each needs several fsyncs, so opening a thousand in
    /// sequence would block the shard for seconds.
    pub(super) fn create_missing(&mut self, now: Now, image: &Arc<Image>, ids: &[PartitionId]) {
        let mut missing = Vec::new();
        for id in ids {
            let known = self.partitions.contains_key(id) || !self.is_assigned(image, *id);
            if self.incomplete.contains(id)
                && must_be_complete(image, *id, self.env.config.broker_id)
            {
                continue; // Wait until the controller has processed the report.
            }
            if let Some(topic) = image.topics.get(&id.topic_id).filter(|_| !known) {
                let settings = Arc::clone(self.settings.of(&topic.name));
                missing.push((*id, topic.name.clone(), settings));
            }
        }
        if missing.is_empty() {
            return;
        }
        let missing = Arc::new(missing);
        let all = Arc::new(Mutex::new(BTreeMap::new()));
        let open_one = {
            let (missing, image, all) = (Arc::clone(&missing), Arc::clone(image), Arc::clone(&all));
            let (log_dir, broker_id) = (
                Arc::clone(&self.env.disk.log_dir),
                self.env.config.broker_id,
            );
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
                        Ok(Some(opened).filter(|(_, found)| {
                            !(must_be_complete && found.damaged_below_durable)
                        }))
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
        self.env.disk.flush_pool.for_each(missing.len(), open_one);
        let mut all = std::mem::take(&mut *all.lock());
        for (id, topic, _) in &*missing {
            match all.remove(id) {
                Some(Ok(None)) => self.on_incomplete(topic, *id),
                Some(Ok(Some((log, recovery)))) => {
                    self.incomplete.remove(id);
                    self.missing.remove(id);
                    self.retry_open_at.remove(id);
                    // The replica was assigned again before its old log was deleted, and reuses that log.
                    self.pending_deletions.remove(id);
                    self.adopt(RecoveredLog {
                        id: *id,
                        topic: Arc::from(&**topic),
                        log,
                        high_watermark: recovery.high_watermark,
                        damaged: recovery.damaged_below_durable,
                    });
                }
                Some(Err(error)) => self.on_open_failed(now, topic, *id, &error),
                None => {}
            }
        }
    }

    /// Reports an undeleted replica that lacks records, so that it leaves the ISR before it serves.
    fn on_incomplete(&mut self, topic: &str, id: PartitionId) {
        warn!(%topic, partition = %id.partition, "the log of an undeleted partition is missing or damaged");
        self.incomplete.insert(id);
        self.missing.insert(id, Arc::from(topic));
        self.env.link.reregister_with_damage(&[id]);
    }

    /// Schedules a retry for a log that failed to open: at the next tick, or after `REOPEN_MS` for
    /// a persistent disk error, since each attempt may block for seconds. Reports a directory
    /// without a topic id to the controller. Recovery has already reported other failures.
    fn on_open_failed(&mut self, now: Now, topic: &str, id: PartitionId, error: &LogError) {
        if self.env.disk.log_dir.failed() {
            self.env.disk.failed.notify_one();
        }
        let is_persistent = matches!(error, LogError::Disk(error) if !error.is_transient());
        if is_persistent {
            self.retry_open_at.insert(id, now.at.plus_ms(REOPEN_MS));
        }
        if self.missing.insert(id, Arc::from(topic)).is_none() {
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
) -> Opened {
    let opened = log_dir.open_log(topic, id, config.clone(), now.wall);
    if relied_on || !matches!(opened, Err(LogError::TopicIdMismatch { found: None, .. })) {
        return opened;
    }
    if let Err(error) = log_dir.mark_as_stray(topic, id) {
        warn!(%topic, partition = %id.partition, %error, "could not quarantine a directory without a topic id");
    }
    log_dir.open_log(topic, id, config.clone(), now.wall)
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

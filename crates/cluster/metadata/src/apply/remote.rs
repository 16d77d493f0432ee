//! Applies the commands of tiered storage: changes to remote logs, and restores from the bucket.
//!
//! # Invariants
//! * Only a partition's current leader changes its remote log, and only from the current version.
//! * A partition that is being restored has no leader until a replica has all its records
//!   (guarantee `consistent-restore`).

use std::{collections::BTreeSet, slice};

use uuid::Uuid;

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId};

use super::MetadataDelta;
use crate::decision::Decision;
use crate::partition::{Event, InheritEvent};
use crate::{
    CommandError, ConfigResource, CreateTopic, Outcome, Record, RemoteCommand, RemoteLog,
    RestoreSource, Restored, RollbackCause,
};

/// The key that a broker publishes with its static config if it is configured to write to a bucket.
pub const HAS_BUCKET: &str = "ottla.has.bucket";

impl MetadataDelta<'_> {
    pub(super) fn change_remote(
        &mut self,
        command: &RemoteCommand,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let applied = match command {
            RemoteCommand::UseBucket(ownership_id) => self.use_bucket(*ownership_id),
            RemoteCommand::Commit { id, replaces, log } => self.commit_remote(*id, *replaces, *log),
            RemoteCommand::Adopt { id, replaces, log } => self.adopt_remote(*id, *replaces, *log),
            RemoteCommand::Trim(starts) => self.trim_remote(starts),
            RemoteCommand::Restore(restored, records) => self.restore(*restored, records),
            RemoteCommand::RestoreTopic {
                topic,
                source,
                last_epoch,
            } => {
                return self.restore_topic(topic, *source, *last_epoch, live);
            }
            RemoteCommand::Downloaded {
                broker_id,
                broker_epoch,
                partitions,
            } => self.on_downloaded(*broker_id, *broker_epoch, partitions),
        };
        applied.map_or_else(Outcome::Refused, |()| Outcome::Done)
    }

    fn use_bucket(&mut self, ownership_id: Uuid) -> Result<(), CommandError> {
        if self
            .image
            .bucket
            .is_some_and(|current| current != ownership_id)
            && self.image.has_uploads()
        {
            return Err(invalid(
                "the cluster has segments in another bucket, perhaps of a deleted topic that is not purged",
            ));
        }
        self.emit(Record::Bucket(ownership_id));
        Ok(())
    }

    /// Returns the remote log of a partition that has a leader in `epoch`.
    fn led_remote(&self, id: PartitionId, epoch: LeaderEpoch) -> Result<RemoteLog, CommandError> {
        let record = self
            .image
            .partition(id)
            .ok_or(CommandError::UnknownTopicOrPartition)?;
        if record.leader().is_none() || record.leader_epoch() != epoch {
            return Err(invalid("the leader epoch has ended"));
        }
        Ok(self.image.remote_log(id).unwrap_or_default())
    }

    fn commit_remote(
        &mut self,
        id: PartitionId,
        replaces: u64,
        log: RemoteLog,
    ) -> Result<(), CommandError> {
        let current = self.led_remote(id, log.leader_epoch)?;
        if log.manifest.is_some()
            && (current.version, current.manifest) == (log.version, log.manifest)
        {
            return Ok(()); // This is a retry of a commit that was already applied.
        }
        if current.version != replaces || log.version <= replaces {
            return Err(invalid("the remote log has changed"));
        }
        let log = starting_at(log, current.start);
        self.emit(Record::RemoteLog { id, log });
        Ok(())
    }

    fn adopt_remote(
        &mut self,
        id: PartitionId,
        replaces: u64,
        mut log: RemoteLog,
    ) -> Result<(), CommandError> {
        log.may_be_outdated = true;
        self.commit_remote(id, replaces, log)?;
        self.transition(id, Event::LeaderEpochRaised(log.leader_epoch.next().next()));
        Ok(())
    }

    /// Makes the next leader of each partition look for uploads that a quorum recovery has lost.
    pub(super) fn mark_remote_logs_outdated(&mut self) {
        if self.image.bucket.is_none() {
            return;
        }
        let partitions = self.image.partitions().map(|(id, _)| id);
        let uploaded = self.image.all_remote_logs().map(|(id, _)| id);
        self.mark_outdated(BTreeSet::from_iter(partitions.chain(uploaded)));
    }

    /// Does the same for a broker's partitions that have yet to find a leader after the recovery, if
    /// that broker has a bucket. The survivor may have missed the bucket's first use, and then has
    /// marked nothing. Call this before the broker can be elected.
    pub(super) fn mark_remote_logs_outdated_on(&mut self, broker_id: BrokerId) {
        let image = &*self.image;
        let file = image.configs_of(&ConfigResource::BrokerFile(broker_id));
        let cause = image.last_rollback().map(|rollback| rollback.cause);
        if !Decision::DoubtUploadsToUnknownBucket.applies_at(image.level())
            || cause != Some(RollbackCause::QuorumRecovery)
            || !file.is_some_and(|file| file.contains_key(HAS_BUCKET))
        {
            return;
        }
        // A recovery empties every ISR and ELR.
        let unmarked = image.partitions_of(broker_id).filter(|(id, record)| {
            record.isr().is_empty()
                && record.elr().is_empty()
                && !image.remote_log(*id).is_some_and(|log| log.may_be_outdated)
        });
        self.mark_outdated(unmarked.map(|(id, _)| id).collect());
    }

    fn mark_outdated(&mut self, partitions: BTreeSet<PartitionId>) {
        for id in partitions {
            let mut log = self.image.remote_log(id).unwrap_or_default();
            log.may_be_outdated = true;
            self.emit(Record::RemoteLog { id, log });
        }
    }

    fn trim_remote(
        &mut self,
        starts: &[(PartitionId, LeaderEpoch, Offset)],
    ) -> Result<(), CommandError> {
        for &(id, epoch, _) in starts {
            self.led_remote(id, epoch)?;
        }
        for &(id, epoch, start) in starts {
            let current = self.led_remote(id, epoch)?;
            if start > current.start {
                let log = starting_at(current, start);
                self.emit(Record::RemoteLog { id, log });
            }
        }
        Ok(())
    }

    fn restore(&mut self, restored: Restored, records: &[Record]) -> Result<(), CommandError> {
        if self.image.cluster_id.is_some()
            || self.image.restored.is_some_and(|begun| begun != restored)
        {
            return Err(invalid(
                "the cluster has formed, or another restore has begun",
            ));
        }
        if records
            .iter()
            .any(|record| record.since() > self.image.level())
        {
            return Err(invalid("the restore point has a higher ottla.version"));
        }
        self.emit(Record::Restored(restored));
        records.iter().for_each(|record| self.emit(record.clone()));
        Ok(())
    }

    fn restore_topic(
        &mut self,
        topic: &CreateTopic,
        source: RestoreSource,
        last_epoch: LeaderEpoch,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let mut scratch = self.image.clone();
        let mut plain = MetadataDelta::new(&mut scratch);
        let outcome = plain.create_topics(slice::from_ref(topic), live);
        for mut record in plain.records {
            let event = Event::Inherit(InheritEvent::Restoring { source, last_epoch });
            if let Record::Partition { state, .. } = &mut record
                && let Some(restoring) = state.after(event)
            {
                *state = restoring;
            }
            self.emit(record);
        }
        outcome
    }

    fn on_downloaded(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        partitions: &[PartitionId],
    ) -> Result<(), CommandError> {
        let broker = self.image.broker(broker_id);
        if !broker.is_some_and(|broker| broker.epoch == broker_epoch && broker.in_service()) {
            return Err(CommandError::StaleBrokerEpoch);
        }
        for &id in partitions {
            self.transition(id, Event::Inherit(InheritEvent::Downloaded(broker_id)));
        }
        Ok(())
    }
}

fn starting_at(log: RemoteLog, start: Offset) -> RemoteLog {
    let start = log.start.max(start);
    RemoteLog {
        start,
        end: log.end.max(start),
        ..log
    }
}

fn invalid(reason: &str) -> CommandError {
    CommandError::InvalidRequest(reason.to_owned())
}

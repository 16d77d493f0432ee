//! Questions about remote logs and restores.

use ottla_types::{PartitionId, ProducerId, TopicId};

use crate::{Image, PartitionRecord, RemoteLog};

impl RemoteLog {
    /// Returns whether the remote log is known to match the log of the partition's current leader.
    /// After an unclean election or a quorum recovery this is false, until the new leader has
    /// committed a new version of the remote log.
    pub fn is_verified(&self, partition: &PartitionRecord) -> bool {
        !self.may_be_outdated && !self.predates_unclean_election(partition)
    }

    /// Returns whether the remote log may contain records that an unclean election has discarded.
    pub fn predates_unclean_election(&self, partition: &PartitionRecord) -> bool {
        self.manifest.is_some() && Some(self.leader_epoch) < partition.last_unclean_epoch()
    }
}

impl Image {
    /// Returns the remote log of a partition, also if its topic is soft-deleted.
    pub fn remote_log(&self, id: PartitionId) -> Option<RemoteLog> {
        self.remote_logs
            .get(&id.topic_id)?
            .get(&id.partition)
            .copied()
    }

    /// Returns the size of a topic's remote logs, or `None` if it has none.
    pub fn remote_size_bytes(&self, topic_id: TopicId) -> Option<u64> {
        let logs = self.remote_logs.get(&topic_id)?;
        Some(logs.values().map(|log| log.size_bytes).sum())
    }

    pub fn all_remote_logs(&self) -> impl Iterator<Item = (PartitionId, RemoteLog)> {
        self.remote_logs.iter().flat_map(|(&topic_id, logs)| {
            logs.iter().map(move |(&partition, log)| {
                (
                    PartitionId {
                        topic_id,
                        partition,
                    },
                    *log,
                )
            })
        })
    }

    /// Returns whether any partition has a segment in the bucket.
    pub fn has_uploads(&self) -> bool {
        self.all_remote_logs()
            .any(|(_, log)| log.manifest.is_some())
    }

    /// Returns whether the bucket belongs to the cluster of which this one is a read-only restore or a
    /// clone. This cluster then never writes to a bucket.
    pub fn only_reads_bucket(&self) -> bool {
        self.bucket == Some(crate::remote::BUCKET_OF_ORIGINAL)
            || self
                .restored
                .is_some_and(|restored| restored.owner_epoch.is_none())
    }

    /// Returns whether the cluster that this one was restored or cloned from issued the producer id.
    pub fn predates_restore(&self, producer_id: ProducerId) -> bool {
        let restored = self.restored.map(|restored| restored.first_producer_id);
        let cloned = self.cloned.as_ref().map(|cloned| cloned.first_producer_id);
        Some(producer_id) < restored.max(cloned)
    }
}

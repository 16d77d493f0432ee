//! The difference between two metadata images, so that a broker need not scan every partition.

use ottla_types::{PartitionId, PartitionIndex, TopicId};

use crate::Record;

/// The parts of the image that a metadata update changed.
#[derive(Clone, Debug, Default)]
pub struct Changed {
    /// Whether the whole image must be checked, for example after a snapshot.
    pub all: bool,
    pub partitions: Vec<PartitionId>,
    pub removed_topics: Vec<TopicId>,
    pub brokers: bool,
    pub configs: bool,
}

impl Changed {
    pub fn by(records: &[Record]) -> Changed {
        let mut changed = Changed::default();
        for record in records {
            match record {
                Record::Partition { id, .. } | Record::RemoteLog { id, .. } => {
                    changed.partitions.push(*id)
                }
                &Record::MirroredTopic(topic_id, Some(ref topic)) => {
                    let all = (0..).map(PartitionIndex).take(topic.bounds.len());
                    changed.partitions.extend(all.map(|partition| PartitionId {
                        topic_id,
                        partition,
                    }));
                }
                Record::RemoveTopic { topic_id } => changed.removed_topics.push(*topic_id),
                Record::SoftDeleteTopic(topic) => {
                    changed.removed_topics.push(topic.deletion.topic_id)
                }
                Record::Broker(_) => changed.brokers = true,
                // The static config of an unregistered broker no longer applies, so effective
                // configs may change too.
                Record::RemoveBroker { .. } => {
                    changed.brokers = true;
                    changed.configs = true;
                }
                Record::Config { .. } | Record::InternalTopic { .. } => changed.configs = true,
                Record::Cluster { .. }
                | Record::Decommissioned { .. }
                | Record::History(_)
                | Record::Mirror(..)
                | Record::MirrorCut(..)
                | Record::MirroredTopic(_, None)
                | Record::Restored(_)
                | Record::Rollback(_)
                | Record::Cloned(_)
                | Record::CloneCuts(..)
                | Record::Bucket(_)
                | Record::Quorum(_)
                | Record::Topic { .. }
                | Record::SoftDeletedPartition { .. }
                | Record::MissedMarker(..)
                | Record::ScramUser(..)
                | Record::ScramDecoyKey(_)
                | Record::Acl(_)
                | Record::RemoveAcl(_)
                | Record::Quotas(_)
                | Record::ProducerIds { .. }
                | Record::Feature { .. } => {}
            }
        }
        changed
    }
}

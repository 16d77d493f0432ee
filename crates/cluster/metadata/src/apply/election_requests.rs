//! Requested leader elections, preferred or unclean (KIP-460).

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId, PartitionIndex};

use super::MetadataDelta;
use crate::elections::electable;
use crate::partition::{Electable, Election, Event};
use crate::{CommandError, ElectLeaders, ElectionKind, Image, Outcome, PartitionRecord, Record};

/// A requested topic name and partition, with the partition id if it exists.
type RequestedPartition = (String, PartitionIndex, Option<PartitionId>);

impl MetadataDelta<'_> {
    /// Runs the requested elections. A request for all partitions omits from its results those that
    /// need no election.
    pub(super) fn elect_leaders(
        &mut self,
        request: &ElectLeaders,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let electable = electable(self.image, live);
        let mut results = Vec::new();
        for (name, partition, id) in self.requested(request) {
            let result = match id {
                Some(id) => self.elect_one(id, &name, request.kind, &electable),
                None => Err(CommandError::UnknownTopicOrPartition),
            };
            let not_needed = result == Err(CommandError::ElectionNotNeeded);
            if request.partitions.is_some() || !not_needed {
                results.push((name, partition, result));
            }
        }
        Outcome::Elections(results)
    }

    fn requested(&self, request: &ElectLeaders) -> Vec<RequestedPartition> {
        let find = |name: &String, partition: PartitionIndex| {
            let id = PartitionId {
                topic_id: *self.image.topic_ids.get(name)?,
                partition,
            };
            self.image.partition(id).map(|_| id)
        };
        match &request.partitions {
            Some(named) => {
                let found = named
                    .iter()
                    .map(|(name, partition)| (name.clone(), *partition, find(name, *partition)));
                found.collect()
            }
            None => {
                let all = self.image.topics.values().flat_map(|topic| {
                    topic.partitions.keys().map(|&partition| {
                        let id = PartitionId {
                            topic_id: topic.topic_id,
                            partition,
                        };
                        (topic.name.clone(), partition, Some(id))
                    })
                });
                all.collect()
            }
        }
    }

    fn elect_one(
        &mut self,
        id: PartitionId,
        topic: &str,
        kind: ElectionKind,
        electable: &Electable,
    ) -> Result<(), CommandError> {
        let before = self.image.partition(id);
        let before = before.ok_or(CommandError::UnknownTopicOrPartition)?;
        let cx = self.image.context(topic, electable);
        let election = match kind {
            ElectionKind::Preferred => Election::Preferred,
            ElectionKind::Unclean => Election::Unclean,
        };
        let after = before.after(Event::Election(election, cx));
        let result = match (kind, before.leader()) {
            (ElectionKind::Preferred, Some(leader))
                if before.replicas().first() == Some(&leader) =>
            {
                Err(CommandError::ElectionNotNeeded)
            }
            (ElectionKind::Preferred, _) if before.can_elect_preferred(cx) => Ok(()),
            (ElectionKind::Preferred, _) => Err(CommandError::PreferredLeaderNotAvailable),
            (ElectionKind::Unclean, Some(_)) => Err(CommandError::ElectionNotNeeded),
            (ElectionKind::Unclean, None) => after
                .as_ref()
                .and_then(PartitionRecord::leader)
                .map(drop)
                .ok_or(CommandError::EligibleLeadersNotAvailable),
        };
        if let Some(state) = after {
            self.emit(Record::Partition { id, state });
        }
        result
    }
}

impl Image {
    /// Returns the partitions in which a preferred leader election may change something: the
    /// leaderless partitions and, if `give_back` is set, those whose preferred replica can take
    /// over.
    pub fn due_elections(&self, live: &BTreeSet<BrokerId>, give_back: bool) -> Vec<PartitionId> {
        let electable = electable(self, live);
        let is_due = |record: &PartitionRecord| {
            record.leader().is_none()
                || (give_back && record.preferred_successor(&electable).is_some())
        };
        let due = self.partitions().filter(|(_, record)| is_due(record));
        due.map(|(id, _)| id).collect()
    }
}

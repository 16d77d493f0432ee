//! Requested leader elections, preferred or unclean (KIP-460).

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId, PartitionIndex};

use super::Draft;
use crate::elections::{Electable, bump_epochs, elect, electable, lead, leave_unclean};
use crate::reassignment::complete;
use crate::{CommandError, ElectLeaders, ElectionKind, Image, Outcome, PartitionRecord, Record};

/// A requested topic name and partition, with the partition id if it exists.
type RequestedPartition = (String, PartitionIndex, Option<PartitionId>);

impl Draft<'_> {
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
        let rules = self.image.topic_rules(topic);
        let min_isr = rules.min_isr_of(before);
        let mut after = before.clone();
        let result = match kind {
            ElectionKind::Preferred => {
                // A leaderless partition first gets the best available leader, preferred or not.
                elect(
                    &mut after,
                    electable,
                    min_isr,
                    rules.unclean_leader_election,
                );
                prefer(before, &mut after, electable)
            }
            ElectionKind::Unclean if before.leader.is_some() => {
                Err(CommandError::ElectionNotNeeded)
            }
            ElectionKind::Unclean => {
                elect(&mut after, electable, min_isr, true);
                if after.leader.is_none() {
                    give_up_disk(&mut after, electable, min_isr);
                }
                let elected = after.leader.is_some();
                if elected {
                    Ok(())
                } else {
                    Err(CommandError::EligibleLeadersNotAvailable)
                }
            }
        };
        complete(&mut after, electable, &rules);
        if let Some(state) = bump_epochs(before, after) {
            self.emit(Record::Partition { id, state });
        }
        result
    }
}

impl Image {
    /// Returns the partitions in which a preferred election may change something: those without a
    /// leader and, with `give_back`, those whose preferred replica can take over.
    pub fn due_elections(&self, live: &BTreeSet<BrokerId>, give_back: bool) -> Vec<PartitionId> {
        let electable = electable(self, live);
        let is_due = |record: &PartitionRecord| {
            record.leader.is_none()
                || (give_back && electable.preferred_successor(record).is_some())
        };
        let due = self.partitions().filter(|(_, record)| is_due(record));
        due.map(|(id, _)| id).collect()
    }
}

impl Electable {
    fn preferred_successor(&self, record: &PartitionRecord) -> Option<BrokerId> {
        let electable = self.for_partition(record);
        record.replicas.first().copied().filter(|id| {
            record.leader != Some(*id)
                && record.isr.contains(id)
                && electable.brokers.contains(id)
                && electable.handicap(*id)
                    <= record.leader.map_or(0, |leader| electable.handicap(leader))
        })
    }
}

/// Elects the preferred replica if it is in sync and in service, unless that would move the
/// leadership to a full disk or a broker in maintenance.
fn prefer(
    before: &PartitionRecord,
    after: &mut PartitionRecord,
    electable: &Electable,
) -> Result<(), CommandError> {
    let preferred = after.replicas.first().copied();
    if preferred.is_some() && before.leader == preferred {
        return Err(CommandError::ElectionNotNeeded);
    }
    if after.leader == preferred {
        return Ok(());
    }
    match electable.preferred_successor(after) {
        Some(preferred) => {
            lead(after, preferred);
            Ok(())
        }
        None => Err(CommandError::PreferredLeaderNotAvailable),
    }
}

/// Elects an offline replica, which starts with an empty or outdated log. Only an operator may do
/// that: `unclean.leader.election.enable` waits for the disk (P-61).
fn give_up_disk(record: &mut PartitionRecord, electable: &Electable, min_isr: usize) {
    let mut offline = record.replicas.clone();
    offline.retain(|id| record.is_offline_on(*id));
    let Some(replica) = electable.first_of(&offline) else {
        return;
    };
    let mut without = record.clone();
    without.disk_faults.remove(&replica);
    leave_unclean(&mut without, replica, min_isr, &electable.brokers);
    elect(&mut without, electable, min_isr, true);
    if without.leader.is_some() {
        *record = without;
    }
}

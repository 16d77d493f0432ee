//! The cooperative sticky assignor: members keep their partitions unless that unbalances the group.
//!
//! # Invariants
//! * An owned partition is never assigned to another member in the same rebalance. It is revoked
//!   first (KIP-429).
//! * After all moves, members with the same subscription differ by at most one partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Assignments, Counts, Member};
use crate::metadata::TopicPartition;

pub(super) fn assign(members: &[&Member], counts: &Counts) -> Assignments {
    let owners = owners(members, counts);
    let mut plan = Plan {
        members,
        loads: members.iter().map(|_| BTreeSet::new()).collect(),
    };
    let mut free = Vec::new();
    for (topic, count) in counts {
        for index in 0..*count {
            let partition = TopicPartition::new(Arc::clone(topic), index);
            match owners.get(&partition) {
                Some(owner) => plan.give(*owner, partition),
                None => free.push(partition),
            }
        }
    }
    for partition in free {
        if let Some(assignee) = plan.least_loaded(&partition.topic) {
            plan.give(assignee, partition);
        }
    }
    while plan.move_one() {}
    plan.without_unrevoked(&owners)
}

/// Returns each partition's current owner, as an index into `members`. If several members report a
/// partition as owned, the member with the latest generation wins; after a tie, there is no owner.
fn owners(members: &[&Member], counts: &Counts) -> BTreeMap<TopicPartition, usize> {
    let mut claims: BTreeMap<TopicPartition, (i32, Option<usize>)> = BTreeMap::new();
    for (slot, member) in members.iter().enumerate() {
        for partition in &member.owned {
            let exists = counts
                .get(&partition.topic)
                .is_some_and(|count| (0..*count).contains(&partition.partition));
            if !exists || !member.subscribes(&partition.topic) {
                continue;
            }
            let claim = (member.generation, Some(slot));
            let best = claims.entry(partition.clone()).or_insert(claim);
            if member.generation > best.0 {
                *best = claim;
            } else if member.generation == best.0 && best.1 != Some(slot) {
                best.1 = None;
            }
        }
    }
    let undisputed = |(partition, (_, owner)): (TopicPartition, (i32, Option<usize>))| {
        owner.map(|owner| (partition, owner))
    };
    claims.into_iter().filter_map(undisputed).collect()
}

struct Plan<'a> {
    members: &'a [&'a Member],
    loads: Vec<BTreeSet<TopicPartition>>,
}

impl Plan<'_> {
    fn give(&mut self, assignee: usize, partition: TopicPartition) {
        if let Some(load) = self.loads.get_mut(assignee) {
            load.insert(partition);
        }
    }

    fn load(&self, slot: usize) -> usize {
        self.loads.get(slot).map_or(0, BTreeSet::len)
    }

    fn least_loaded(&self, topic: &str) -> Option<usize> {
        let subscribers = self
            .members
            .iter()
            .enumerate()
            .filter(|(_, m)| m.subscribes(topic));
        subscribers
            .map(|(slot, _)| slot)
            .min_by_key(|slot| self.load(*slot))
    }

    /// Moves one partition to a member that has at least two fewer, or returns `false`. Each move
    /// lowers the sum of squared loads, so repeating it terminates.
    fn move_one(&mut self) -> bool {
        let mut by_load: Vec<usize> = (0..self.members.len()).collect();
        by_load.sort_by_key(|slot| std::cmp::Reverse(self.load(*slot)));
        for donor in by_load {
            let Some(load) = self.loads.get(donor) else {
                continue;
            };
            // Move the highest partitions first, so that the lowest stay put across rebalances.
            for partition in load.iter().rev() {
                let Some(assignee) = self.least_loaded(&partition.topic) else {
                    continue;
                };
                if self.load(assignee) + 1 < load.len() {
                    let partition = partition.clone();
                    if let Some(load) = self.loads.get_mut(donor) {
                        load.remove(&partition);
                    }
                    self.give(assignee, partition);
                    return true;
                }
            }
        }
        false
    }

    fn without_unrevoked(self, owners: &BTreeMap<TopicPartition, usize>) -> Assignments {
        // A partition that another member reports as owned stays unassigned until that member has
        // revoked it, even if the report is invalid.
        let mut claimed: BTreeMap<&TopicPartition, Vec<usize>> = BTreeMap::new();
        for (slot, member) in self.members.iter().enumerate() {
            for partition in &member.owned {
                claimed.entry(partition).or_default().push(slot);
            }
        }
        let is_free_for = |partition: &TopicPartition, slot: usize| {
            let by_another = claimed
                .get(partition)
                .is_some_and(|by| by.iter().any(|other| *other != slot));
            // The owner keeps its partition even if a member of an older generation also reports
            // it.
            owners.get(partition) == Some(&slot) || !by_another
        };
        let members = self.members.iter().zip(self.loads).enumerate();
        members
            .map(|(slot, (member, load))| {
                let kept = load
                    .into_iter()
                    .filter(|partition| is_free_for(partition, slot));
                (member.id.clone(), kept.collect())
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{
        Assignor,
        tests::{counts, member, shown},
    };
    use super::*;

    fn round(members: &[Member], counts: &Counts) -> Vec<String> {
        shown(&Assignor::CooperativeSticky.assign(members, counts))
    }

    #[test]
    fn a_new_member_gets_its_partitions_in_the_second_rebalance() {
        let counts = counts(&[("t", 4)]);
        let mut members = vec![
            member("a", &["t"], &[("t", 0), ("t", 1), ("t", 2), ("t", 3)]),
            member("b", &["t"], &[]),
        ];
        assert_eq!(round(&members, &counts), ["a: t-0 t-1", "b: "]);
        members[0] = member("a", &["t"], &[("t", 0), ("t", 1)]);
        assert_eq!(round(&members, &counts), ["a: t-0 t-1", "b: t-2 t-3"]);
    }

    #[test]
    fn remaining_members_keep_their_partitions() {
        let members = [
            member("a", &["t"], &[("t", 1), ("t", 4)]),
            member("c", &["t"], &[("t", 0), ("t", 5)]),
        ];
        let got = round(&members, &counts(&[("t", 6)]));
        assert_eq!(got, ["a: t-1 t-2 t-4", "c: t-0 t-3 t-5"]);
    }

    #[test]
    fn a_partition_owned_by_two_members_stays_with_the_later_generation() {
        let mut stale = member("a", &["t"], &[("t", 0), ("t", 1)]);
        stale.generation = 0;
        let members = [stale, member("b", &["t"], &[("t", 0)])];
        assert_eq!(round(&members, &counts(&[("t", 2)])), ["a: t-1", "b: t-0"]);
    }

    #[test]
    fn a_partition_owned_by_two_members_of_one_generation_is_revoked_from_both() {
        let members = [
            member("a", &["t"], &[("t", 0)]),
            member("b", &["t"], &[("t", 0)]),
        ];
        assert_eq!(round(&members, &counts(&[("t", 1)])), ["a: ", "b: "]);
    }

    #[test]
    fn different_subscriptions_are_balanced_as_far_as_they_allow() {
        let members = [
            member("a", &["t", "u"], &[("t", 0), ("t", 1), ("u", 0), ("u", 1)]),
            member("b", &["u"], &[]),
        ];
        assert_eq!(
            round(&members, &counts(&[("t", 2), ("u", 2)])),
            ["a: t-0 t-1", "b: "]
        );
    }
}

//! Consumer group invariants: committed offsets persist, generations increase, and each partition
//! has one owner at a time.
//!
//! Members are identified by a stable name rather than their member id. The checks assume that
//! members resume from the committed offset and never commit a lower one.

mod offsets;

use std::collections::{BTreeMap, BTreeSet};

use ottla_invariants::Violation;
use ottla_types::TopicId;

use self::offsets::Stored;
use crate::params::MemberTimeouts;

/// A group generation as reported in JoinGroup responses.
#[derive(Clone, Debug, Default)]
struct Generation {
    leader: String,
    /// The generation's members, which only the group leader receives.
    members: Option<BTreeSet<String>>,
}

/// The member that currently owns a partition.
#[derive(Clone, Debug)]
struct Owner {
    member: String,
    generation: i32,
    /// Lower bound on the time when the coordinator last heard from the member.
    last_seen_ms: u64,
    /// The latest time at which the group was known not to be rebalancing.
    stable_ms: u64,
    timeouts: MemberTimeouts,
}

impl Owner {
    /// Returns whether the member's session or rebalance timeout may have expired.
    fn may_have_timed_out(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.last_seen_ms) >= self.timeouts.session_ms
            || now_ms.saturating_sub(self.stable_ms) >= self.timeouts.rebalance_ms
    }
}

#[derive(Clone, Debug, Default)]
struct Group {
    reported: BTreeMap<i32, Generation>,
    /// The last generation persisted in `__consumer_offsets`, with its members.
    logged: Option<(i32, BTreeSet<String>)>,
    /// The offsets persisted in `__consumer_offsets`, by partition.
    offsets: BTreeMap<i32, Stored>,
    /// Former committed offsets that were removed, or replaced after the topic was recreated.
    removed: Vec<(i32, Stored)>,
    /// Number of offset commit records persisted for the group.
    records: u64,
    owners: BTreeMap<i32, Owner>,
    /// Send time of the last successful request from any member.
    alive_ms: u64,
    /// Number of times the group was deleted.
    removals: u32,
}

/// A snapshot of a group's observed state at the time a request was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupPosition {
    /// The newest generation that any member had received.
    newest: i32,
    removals: u32,
    /// Number of offset commit records persisted for the group.
    records: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Assignment<'a> {
    /// The member that received the assignment.
    pub(crate) member: &'a str,
    pub(crate) generation: i32,
    pub(crate) partitions: &'a [i32],
    /// Send time of the SyncGroup request.
    pub(crate) requested_ms: u64,
    /// The member's timeouts. The coordinator must not evict it before one expires.
    pub(crate) timeouts: MemberTimeouts,
}

/// Checks group coordinator responses against each other and against `__consumer_offsets`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    groups: BTreeMap<String, Group>,
    deleted: BTreeSet<TopicId>,
    /// A soft-deleted topic. Its offsets are hidden, but must be kept for an undelete (guarantee
    /// `complete-undelete`).
    pub(crate) soft_deleted: Option<TopicId>,
}

impl Groups {
    fn group(&mut self, group: &str) -> &mut Group {
        self.groups.entry(group.to_owned()).or_default()
    }

    /// Returns a snapshot of the group for a request about to be sent. The request must be rejected
    /// if its generation is older than the snapshot's (guarantee `one-owner-per-partition`).
    #[must_use]
    pub(crate) fn position(&self, group: &str) -> GroupPosition {
        let known = self.groups.get(group);
        known.map_or_else(GroupPosition::default, |group| GroupPosition {
            newest: group.reported.keys().next_back().copied().unwrap_or(0),
            removals: group.removals,
            records: group.records,
        })
    }

    /// Records a committed group metadata record. `None` is a tombstone that deletes the group.
    pub(crate) fn logged(
        &mut self,
        group: &str,
        record: Option<(i32, BTreeSet<String>)>,
        violations: &mut Vec<Violation>,
    ) {
        let known = self.group(group);
        let Some((generation, members)) = record else {
            // Generations restart after the group is deleted.
            *known = Group {
                offsets: std::mem::take(&mut known.offsets),
                removed: std::mem::take(&mut known.removed),
                records: known.records,
                removals: known.removals + 1,
                ..Group::default()
            };
            return;
        };
        if let Some((last, last_members)) = &known.logged {
            let same = generation == *last && members == *last_members;
            if generation < *last || (generation == *last && !same) {
                violations.push(Violation::new(
                    "one-owner-per-partition",
                    format!(
                        "{group}: generation {generation} of {members:?} is stored after {last} \
                         of {last_members:?}"
                    ),
                ));
            }
        }
        known.logged = Some((generation, members));
    }

    /// Checks a successful JoinGroup response (guarantee `one-owner-per-partition`). `at_request`
    /// is the [`Groups::position`] from when the request was sent.
    pub(crate) fn joined(
        &mut self,
        group: &str,
        at_request: GroupPosition,
        (generation, leader): (i32, &str),
        members: Option<BTreeSet<String>>,
        violations: &mut Vec<Violation>,
    ) {
        let known = self.group(group);
        if at_request.removals != known.removals {
            return; // The group was deleted after the request was sent.
        }
        let mut report = |message: String| {
            violations.push(Violation::new(
                "one-owner-per-partition",
                format!("{group}: generation {generation} {message}"),
            ));
        };
        if generation < at_request.newest {
            report(format!("was returned after {}", at_request.newest));
        }
        let logged = known.logged.as_ref().map_or(0, |(last, _)| *last);
        if generation > logged {
            report(format!("was returned, but only {logged} is persisted"));
        }
        let reported = known
            .reported
            .entry(generation)
            .or_insert_with(|| Generation {
                leader: leader.to_owned(),
                members: None,
            });
        if reported.leader != leader {
            report(format!("is led by {} and by {leader}", reported.leader));
        }
        if let Some(members) = members {
            let before = reported.members.get_or_insert_with(|| members.clone());
            if *before != members {
                report(format!("is {before:?} and {members:?}"));
            }
        }
    }

    /// Checks a new assignment. No other member may own the partitions, unless it may have timed
    /// out (guarantee `one-owner-per-partition`).
    pub(crate) fn assigned(
        &mut self,
        group: &str,
        assignment: &Assignment<'_>,
        now_ms: u64,
        violations: &mut Vec<Violation>,
    ) {
        let known = self.group(group);
        known.alive_ms = known.alive_ms.max(assignment.requested_ms);
        for partition in assignment.partitions {
            let owner = Owner {
                member: assignment.member.to_owned(),
                generation: assignment.generation,
                last_seen_ms: assignment.requested_ms,
                stable_ms: assignment.requested_ms,
                timeouts: assignment.timeouts,
            };
            let Some(before) = known.owners.get(partition) else {
                known.owners.insert(*partition, owner);
                continue;
            };
            let silent_ms = now_ms.saturating_sub(before.last_seen_ms);
            let other = before.member != assignment.member;
            if other && before.generation > assignment.generation {
                continue; // A delayed response to a member of an older generation.
            }
            let same = before.generation == assignment.generation;
            if other && (same || !before.may_have_timed_out(now_ms)) {
                violations.push(Violation::new(
                    "one-owner-per-partition",
                    format!(
                        "{group}-{partition} is given to {} in generation {}, {} has it in {} and \
                         was heard {silent_ms} ms ago",
                        assignment.member, assignment.generation, before.member, before.generation
                    ),
                ));
            }
            known.owners.insert(*partition, owner);
        }
    }

    /// Records that a member has revoked all of its partitions.
    pub(crate) fn gave_up(&mut self, group: &str, member: &str) {
        let owners = &mut self.group(group).owners;
        owners.retain(|_, owner| owner.member != member);
    }

    /// Checks that a successful request did not use a stale generation (guarantee
    /// `one-owner-per-partition`). `at_request` is the [`Groups::position`] from when the request
    /// was sent.
    pub(crate) fn granted(
        &mut self,
        group: &str,
        member: &str,
        (generation, at_request): (i32, GroupPosition),
        requested_ms: u64,
        violations: &mut Vec<Violation>,
    ) {
        let known = self.group(group);
        if at_request.removals != known.removals {
            return;
        }
        known.alive_ms = known.alive_ms.max(requested_ms);
        if generation < at_request.newest {
            violations.push(Violation::new(
                "one-owner-per-partition",
                format!(
                    "{group}: {member} succeeded in generation {generation}, after {} began",
                    at_request.newest
                ),
            ));
        }
        for owner in known.owners.values_mut() {
            if owner.member == member {
                owner.last_seen_ms = owner.last_seen_ms.max(requested_ms);
            }
        }
    }

    /// Records a successful heartbeat, which shows that the group was not rebalancing when it was
    /// sent.
    pub(crate) fn settled(&mut self, group: &str, member: &str, requested_ms: u64) {
        for owner in self.group(group).owners.values_mut() {
            if owner.member == member {
                owner.stable_ms = owner.stable_ms.max(requested_ms);
            }
        }
    }

    /// Checks that a new coordinator has applied all records committed before its leader epoch
    /// (guarantee `committed-offsets-survive`).
    pub(crate) fn serves(
        partition: &str,
        applied: i64,
        committed_before: i64,
        violations: &mut Vec<Violation>,
    ) {
        if applied < committed_before {
            violations.push(Violation::new(
                "committed-offsets-survive",
                format!("{partition}: coordinator serves at {applied}, below {committed_before}"),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(act: impl FnOnce(&mut Groups, &mut Vec<Violation>)) -> Vec<&'static str> {
        let mut groups = Groups::default();
        let mut violations = Vec::new();
        groups.logged("g", Some((3, set(&["a", "b"]))), &mut violations);
        act(&mut groups, &mut violations);
        violations.iter().map(|violation| violation.id).collect()
    }

    fn set(members: &[&str]) -> BTreeSet<String> {
        members.iter().map(|&member| member.to_owned()).collect()
    }

    fn assignment(member: &str, generation: i32, requested_ms: u64) -> Assignment<'_> {
        Assignment {
            member,
            generation,
            partitions: &[0],
            requested_ms,
            timeouts: MemberTimeouts {
                session_ms: 100,
                rebalance_ms: 60,
            },
        }
    }

    #[test]
    fn a_request_with_an_old_group_generation_must_fail() {
        let granted = |generation| {
            ids(|g, f| {
                g.joined("g", GroupPosition::default(), (3, "a"), None, f);
                let now = g.position("g");
                g.granted("g", "a", (generation, now), 0, f);
            })
        };
        assert!(granted(3).is_empty());
        assert_eq!(granted(2), ["one-owner-per-partition"]);
    }

    #[test]
    fn a_partition_must_have_at_most_one_owner_in_a_group() {
        let then = |generation, now_ms, gave_up| {
            ids(|g, f| {
                g.assigned("g", &assignment("a", 3, 1_000), 1_001, f);
                if gave_up {
                    g.gave_up("g", "a");
                }
                g.assigned("g", &assignment("b", generation, now_ms), now_ms, f);
            })
        };
        assert!(
            then(4, 1_100, false).is_empty(),
            "the first owner timed out"
        );
        assert!(then(4, 1_050, true).is_empty());
        assert_eq!(then(4, 1_050, false), ["one-owner-per-partition"]);
        assert_eq!(
            then(3, 2_000, false),
            ["one-owner-per-partition"],
            "never in one generation"
        );
    }

    #[test]
    fn a_member_that_misses_the_rebalance_timeout_may_be_evicted() {
        let then = |now_ms, stable_ms| {
            ids(|g, f| {
                g.assigned("g", &assignment("a", 3, 1_000), 1_001, f);
                g.granted("g", "a", (3, GroupPosition::default()), 1_055, f);
                g.settled("g", "a", stable_ms);
                g.assigned("g", &assignment("b", 4, now_ms), now_ms, f);
            })
        };
        assert!(then(1_060, 1_000).is_empty());
        assert_eq!(then(1_059, 1_000), ["one-owner-per-partition"]);
        assert_eq!(then(1_060, 1_001), ["one-owner-per-partition"]);
    }

    #[test]
    fn generations_increase_and_are_persisted_before_they_are_returned() {
        let reported = |generation, leader: &str| {
            ids(|g, f| {
                g.joined(
                    "g",
                    GroupPosition::default(),
                    (3, "a"),
                    Some(set(&["a", "b"])),
                    f,
                );
                let now = g.position("g");
                g.joined("g", now, (generation, leader), None, f);
            })
        };
        assert!(reported(3, "a").is_empty());
        assert_eq!(reported(3, "b"), ["one-owner-per-partition"]);
        assert_eq!(reported(2, "a"), ["one-owner-per-partition"]);
        assert_eq!(reported(4, "a"), ["one-owner-per-partition"]);
        let stored = |generation, members: &[&str]| {
            ids(|g, f| g.logged("g", Some((generation, set(members))), f))
        };
        assert!(stored(3, &["a", "b"]).is_empty());
        assert!(stored(4, &["a"]).is_empty());
        assert_eq!(stored(3, &["a"]), ["one-owner-per-partition"]);
        assert_eq!(stored(2, &["a", "b"]), ["one-owner-per-partition"]);
    }

    #[test]
    fn a_coordinator_must_load_its_state_before_it_serves_requests() {
        assert!(ids(|_, f| Groups::serves("p", 7, 7, f)).is_empty());
        assert_eq!(
            ids(|_, f| Groups::serves("p", 6, 7, f)),
            ["committed-offsets-survive"]
        );
    }
}

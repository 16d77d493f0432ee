//! The values of a group's records, as MessagePack with field names
//! (docs/internals/coordinators.md#group-membership).
//!
//! Loading accepts any mix of older and newer records, because a write may be partly committed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{GroupError, GroupRules, MembershipKey, Now};

use super::{
    Member, Membership, Profile, Role, Unit, Units,
    member::{HeldUnits, Holding},
    streams::topology_bytes,
};

pub(super) const MEMBER_ID_BYTES_MAX: usize = 1_024;
/// Upper bound on the framing of a batch with one record.
const FRAMING_BYTES: usize = 256;

/// The assigned partitions of one role and one topic or subtopology, as (partition, epoch) pairs.
type Run = (Role, Uuid, Vec<(i32, i32)>);

#[derive(Serialize, Deserialize)]
struct AssignmentValue {
    epoch: i32,
    previous_epoch: i32,
    assigned: Vec<Run>,
    revoking: Vec<Run>,
    /// Whether the member has yet to report part of its assignment. After a load, it must report
    /// all of it.
    is_unreported: bool,
}

impl Membership {
    /// Restores a group from its records and restarts the sessions. Returns `None` without a
    /// header.
    pub(crate) fn load(
        now: Now,
        group_id: &str,
        rules: &GroupRules,
        records: &BTreeMap<MembershipKey, Bytes>,
    ) -> Option<Membership> {
        let mut group = Membership {
            header: rmp_serde::from_slice(records.get(&MembershipKey::Header)?).ok()?,
            value_bytes_max: value_bytes_max(group_id, rules),
            group_id_bytes: group_id.len(),
            recheck: true,
            ..Membership::default()
        };
        let mut members = Vec::from_iter(records.iter().filter_map(|(key, value)| {
            let MembershipKey::Profile(member_id) = key else {
                return None;
            };
            let profile: Profile = rmp_serde::from_slice(value).ok()?;
            let holding =
                decode_holding(records.get(&MembershipKey::Assignment(member_id.clone()))?)?;
            Some((
                member_id,
                Member::restore(now, profile, charge(value.len()), holding),
            ))
        }));
        // Load the members with older epochs first, so that they win any conflict. A conflict means
        // that the newer member's write was incomplete, so it never received its response.
        members.sort_by_key(|(_, member)| member.epoch());
        let mut repairs: BTreeSet<MembershipKey> = records.keys().cloned().collect();
        for (member_id, member) in members {
            let instance = member.profile.instance_id.as_ref();
            if instance.is_some_and(|instance| group.instances.contains_key(instance)) {
                continue;
            }
            let held = member.held();
            group.start_at_epoch(member.epoch());
            group.insert(member_id, member);
            if group.members[member_id].held() == held {
                for key in MembershipKey::of_member(member_id) {
                    repairs.remove(&key);
                }
            }
        }
        repairs.remove(&MembershipKey::Header);
        group.changes = repairs;
        group.target_units = group
            .members
            .values()
            .map(|member| member.target.len())
            .sum();
        group.streams.topology_bytes = topology_bytes(&group.header.topology);
        Some(group)
    }

    /// Returns the keys of the records that changed since the last call.
    pub(crate) fn take_changes(&mut self) -> BTreeSet<MembershipKey> {
        std::mem::take(&mut self.changes)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = MembershipKey> {
        let members = self
            .members
            .keys()
            .flat_map(|id| MembershipKey::of_member(id));
        members.chain([MembershipKey::Header])
    }

    /// Returns the current value of a record; `None` is a tombstone.
    pub(crate) fn value(&self, key: &MembershipKey) -> Option<Bytes> {
        Some(match key {
            MembershipKey::Header => encode(&self.header),
            MembershipKey::Profile(member_id) => encode(&self.members.get(member_id)?.profile),
            MembershipKey::Assignment(member_id) => {
                let holding = &self.members.get(member_id)?.holding;
                encode(&AssignmentValue {
                    epoch: holding.epoch,
                    previous_epoch: holding.previous_epoch,
                    assigned: to_runs(&holding.assigned),
                    revoking: to_runs(&holding.revoking),
                    is_unreported: !holding.unreported.is_empty(),
                })
            }
        })
    }

    pub(crate) fn update_size_limit(&mut self, group_id: &str, rules: &GroupRules) {
        self.value_bytes_max = value_bytes_max(group_id, rules);
    }

    /// Returns the encoded size of a value. Fails if it is too large for a batch, because it could
    /// then never be written.
    pub(super) fn check_size(&self, value: &impl Serialize) -> Result<usize, GroupError> {
        Some(encode(value).len())
            .filter(|bytes| *bytes <= self.value_bytes_max)
            .ok_or(GroupError::InvalidRequest(
                "the group metadata exceeds message.max.bytes",
            ))
    }
}

pub(super) fn value_bytes_max(group_id: &str, rules: &GroupRules) -> usize {
    rules
        .group_bytes_max
        .saturating_sub(group_id.len() + MEMBER_ID_BYTES_MAX + FRAMING_BYTES)
}

/// Returns what a profile of this encoded size counts towards the limit on a group's size.
pub(super) fn charge(encoded_bytes: usize) -> usize {
    encoded_bytes.max(1_024)
}

/// Returns an upper bound on the encoded size of an assignment, however much of it is revoked.
pub(super) fn assignment_bytes_max(units: &Units) -> usize {
    const RUN_BYTES: usize = 32;
    const UNIT_BYTES: usize = 11;
    let pairs = units.iter().zip(units.iter().skip(1));
    let runs = 1 + pairs
        .filter(|(a, b)| (a.role, a.source) != (b.role, b.source))
        .count();
    FRAMING_BYTES + 2 * runs * RUN_BYTES + units.len() * UNIT_BYTES
}

fn encode(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(value)
        .expect("plain data encodes into memory")
        .into()
}

fn decode_holding(bytes: &[u8]) -> Option<Holding> {
    let value: AssignmentValue = rmp_serde::from_slice(bytes).ok()?;
    let mut holding = Holding {
        epoch: value.epoch,
        previous_epoch: value.previous_epoch,
        assigned: from_runs(value.assigned),
        revoking: from_runs(value.revoking),
        unreported: Units::new(),
    };
    if value.is_unreported {
        holding.expect_report();
    }
    Some(holding)
}

fn to_runs(units: &HeldUnits) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (unit, epoch) in units {
        let source = Uuid::from_u128(unit.source);
        let entry = (unit.partition, *epoch);
        match runs.last_mut() {
            Some(run) if (run.0, run.1) == (unit.role, source) => run.2.push(entry),
            Some(_) | None => runs.push((unit.role, source, vec![entry])),
        }
    }
    runs
}

fn from_runs(runs: Vec<Run>) -> HeldUnits {
    let units = runs.into_iter().flat_map(|(role, source, entries)| {
        let source = source.as_u128();
        entries.into_iter().map(move |(partition, epoch)| {
            (
                Unit {
                    role,
                    source,
                    partition,
                },
                epoch,
            )
        })
    });
    units.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_types::{Level, WallClockMs};

    use super::*;
    use crate::membership::streams::{Endpoint, InternalTopic, Subtopology, Topology};
    use crate::membership::{ClassicProfile, Header};
    use crate::{Assignor, GroupType};

    #[test]
    fn golden_membership_values() {
        let names = |name: &str| BTreeSet::from([name.to_owned()]);
        let pairs = BTreeMap::from([("k".to_owned(), "v".to_owned())]);
        let topic = InternalTopic {
            partitions: Some(1),
            replication_factor: 2,
            configs: pairs.clone(),
        };
        let subtopology = Subtopology {
            id: "s".to_owned(),
            sources: names("a"),
            repartition_sources: [("b".to_owned(), topic)].into(),
            repartition_sinks: names("c"),
            changelogs: [("d".to_owned(), InternalTopic::default())].into(),
            copartitioned: [names("a")].into(),
        };
        let header = Header {
            group_type: GroupType::Streams,
            epoch: 3,
            target_epoch: 2,
            topology: Arc::new(Topology {
                epoch: 1,
                subtopologies: vec![subtopology],
            }),
            shutdown: true,
            emptied_at: WallClockMs(4),
        };
        let profile = Profile {
            instance_id: Some("i".to_owned()),
            process_id: Some("p".into()),
            rack_id: Some("r".to_owned()),
            client_id: "c".to_owned(),
            client_host: "/h".to_owned(),
            session_timeout_ms: 5,
            rebalance_timeout_ms: 6,
            topics: names("a").into(),
            regex: "b.*".to_owned(),
            matches: names("b").into(),
            assignor: Some(Assignor::Range),
            classic: Some(ClassicProfile {
                protocols: vec![("range".to_owned(), Bytes::from_static(b"x"))],
            }),
            endpoint: Some(Endpoint {
                host: "h".to_owned(),
                port: 7,
            }),
            client_tags: pairs.into(),
        };
        let runs = |role| {
            let unit = |partition| Unit {
                role,
                source: 8,
                partition,
            };
            to_runs(&[(unit(0), 1), (unit(1), 2)].into())
        };
        let assignment = AssignmentValue {
            epoch: 2,
            previous_epoch: 1,
            assigned: [runs(Role::Active), runs(Role::Shared)].concat(),
            revoking: runs(Role::Standby),
            is_unreported: true,
        };
        let values = [encode(&header), encode(&profile), encode(&assignment)];
        ottla_golden::check_bytes(Level::V1, "membership-values", &values.concat());
    }
}

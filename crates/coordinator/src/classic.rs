//! The state machine of one classic consumer group: members, generation and assignment.
//! Under the id of a consumer, share or streams group it stays `Empty` and holds the [`Membership`].
//!
//! # Invariants
//! * A generation is committed before any JoinGroup response carries it, and an assignment before
//!   any SyncGroup response (G-4). No two coordinators issue the same generation with different
//!   members.
//! * Members receive only assignments computed by the current generation's leader (G-3).
//! * `Empty` and `Dead` groups have no members; a `Stable` group has no parked requests.

mod commit;
mod describe;
mod join;
mod leave;
mod member;
mod memory;
mod migration;
mod rebalance;
mod session;
mod size_limit;
mod sync;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use ottla_types::{MonotonicMs, PartitionIndex, WallClockMs};

use crate::{
    GenerationId, GroupError, GroupMetadataValue, GroupState, Membership, MembershipKey, Now,
    outbox::Outbox,
};

pub(crate) use self::{commit::accepted, size_limit::check_size};

use self::{member::Member, rebalance::JoinTimer, writes::Writes};

/// The in-memory state of a group on the active coordinator.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: String,
    state: GroupState,
    /// The time at which the group entered its current state.
    state_since: MonotonicMs,
    state_timestamp: WallClockMs,
    protocol_type: Option<String>,
    generation: GenerationId,
    protocol: Option<String>,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// The current member id for each `group.instance.id`.
    static_members: BTreeMap<String, String>,
    /// Member ids that were issued but not yet used to join (KIP-394), with their expiry times.
    pending_members: BTreeMap<String, MonotonicMs>,
    /// A lower bound on the expiry times in `pending_members`, which avoids scanning them at every
    /// step.
    pending_until: Option<MonotonicMs>,
    join_timer: Option<JoinTimer>,
    /// In `CompletingRebalance`, whether the generation is committed and the JoinGroup responses
    /// were sent.
    generation_stored: bool,
    /// The members of the current generation that have not sent SyncGroup yet.
    pending_sync: BTreeSet<String>,
    sync_deadline: Option<MonotonicMs>,
    /// The group leader's assignment, while its record is being written.
    assigning: Option<BTreeMap<String, Bytes>>,
    /// The number of in-flight offset commit records for each partition.
    pending_offsets: BTreeMap<(String, PartitionIndex), usize>,
    next_join_order: u64,
    /// The members, unless the group is a classic one.
    pub(crate) membership: Option<Box<Membership>>,
    writes: Writes,
}

impl Group {
    /// Creates an empty group.
    pub(crate) fn new(id: &str, now: Now) -> Group {
        Group {
            id: id.to_owned(),
            state: GroupState::Empty,
            state_since: now.monotonic,
            state_timestamp: now.confirmed_wall(),
            protocol_type: None,
            generation: GenerationId::default(),
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_members: BTreeMap::new(),
            pending_until: None,
            join_timer: None,
            generation_stored: false,
            pending_sync: BTreeSet::new(),
            sync_deadline: None,
            assigning: None,
            pending_offsets: BTreeMap::new(),
            next_join_order: 0,
            membership: None,
            writes: Writes::default(),
        }
    }

    /// Restores a group from its metadata record and restarts the members' sessions. If the record
    /// has no assignment (no leader), the group starts a rebalance.
    pub(crate) fn load(
        id: &str,
        now: Now,
        seen_at: MonotonicMs,
        value: &GroupMetadataValue,
    ) -> Group {
        let mut group = Group::new(id, now);
        group.state_since = seen_at;
        group.state_timestamp = value
            .current_state_timestamp
            .unwrap_or(now.confirmed_wall());
        group.protocol_type = Some(value.protocol_type.clone()).filter(|name| !name.is_empty());
        group.generation = value.generation;
        group.protocol = value.protocol.clone();
        for stored in &value.members {
            let member = Member::load(now.monotonic, stored, value.protocol.as_deref());
            group.insert_member(member);
        }
        if group.members.is_empty() {
            return group;
        }
        match &value.leader {
            Some(leader) => {
                group.leader = Some(leader.clone());
                group.state = GroupState::Stable;
            }
            None => {
                group.state = GroupState::PreparingRebalance;
                let at = now.monotonic.plus_ms(group.rebalance_timeout_ms());
                group.join_timer = Some(JoinTimer::Rebalance { at });
            }
        }
        group
    }

    pub(crate) fn state(&self) -> GroupState {
        self.state
    }

    pub(crate) fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// Returns when the last member of an empty group left, or zero if that is unknown.
    pub(crate) fn emptied_at(&self) -> WallClockMs {
        match &self.membership {
            Some(membership) => membership.header().emptied_at,
            None => self.state_timestamp,
        }
    }

    fn set_state(&mut self, now: Now, state: GroupState) {
        self.state = state;
        self.state_since = now.monotonic;
        self.state_timestamp = now.confirmed_wall();
    }

    /// Marks the group `Dead` while its tombstones are being written.
    pub(crate) fn kill(&mut self, now: Now, out: &mut Outbox) {
        self.writes
            .abandon(&GroupError::CoordinatorNotAvailable, out);
        self.set_state(now, GroupState::Dead);
        self.pending_members.clear();
    }

    /// Returns the group to `Empty` after writing its tombstones failed.
    pub(crate) fn revive(&mut self, now: Now) {
        self.writes
            .add(self.membership.as_ref().map(|_| MembershipKey::Header));
        self.set_state(now, GroupState::Empty);
    }

    /// Returns whether the group has no members, pending member ids or in-flight writes. A share
    /// group is never idle: it lasts until it is deleted.
    pub(crate) fn is_idle(&self) -> bool {
        self.state == GroupState::Empty
            && self.is_vacant()
            && self.unwritten_keys().next().is_none()
            && self.pending_members.is_empty()
            && self.pending_offsets.is_empty()
    }

    /// Returns whether the group ever formed a generation, committed or not.
    pub(crate) fn had_generation(&self) -> bool {
        self.generation != GenerationId::default() || self.membership.is_some()
    }

    fn insert_member(&mut self, mut member: Member) {
        member.join_order = self.next_join_order;
        self.next_join_order += 1;
        if let Some(instance) = &member.group_instance_id {
            self.static_members
                .insert(instance.clone(), member.member_id.clone());
        }
        if self.leader.is_none() {
            self.leader = Some(member.member_id.clone());
        }
        self.members.insert(member.member_id.clone(), member);
    }

    /// Removes a member and fails its parked requests with `UnknownMemberId`.
    fn remove_member(&mut self, member_id: &str, out: &mut Outbox) {
        let Some(mut member) = self.members.remove(member_id) else {
            return;
        };
        member.fail(&GroupError::UnknownMemberId, out);
        if let Some(instance) = &member.group_instance_id {
            self.static_members.remove(instance);
        }
        self.pending_sync.remove(member_id);
        if self.members.is_empty() {
            // Free the last nodes, because an empty group may stay for days.
            (self.members, self.static_members) = Default::default();
        }
        if self.leader.as_deref() == Some(member_id) {
            let first = self.members.values().min_by_key(|member| member.join_order);
            self.leader = first.map(|member| member.member_id.clone());
        }
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Returns the member, or an error if it is unknown or another member now holds its instance id
    /// (G-2).
    fn check_member(
        &mut self,
        member_id: &str,
        group_instance_id: Option<&str>,
    ) -> Result<&mut Member, GroupError> {
        if let Some(instance) = group_instance_id {
            let holder = self
                .static_members
                .get(instance)
                .ok_or(GroupError::UnknownMemberId)?;
            if holder != member_id {
                return Err(GroupError::FencedInstanceId);
            }
        }
        self.members
            .get_mut(member_id)
            .ok_or(GroupError::UnknownMemberId)
    }

    fn check_generation(&self, generation: Option<GenerationId>) -> Result<(), GroupError> {
        if generation == Some(self.generation) {
            Ok(())
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    /// Returns the largest rebalance timeout of any member.
    fn rebalance_timeout_ms(&self) -> u64 {
        self.members
            .values()
            .map(Member::rebalance_timeout)
            .max()
            .unwrap_or(0)
    }

    /// Builds the group metadata record. Without `assignments` the record only reserves the
    /// generation id.
    fn metadata(&self, assignments: Option<&BTreeMap<String, Bytes>>) -> GroupMetadataValue {
        let none = Bytes::new();
        let assigned = |member: &Member| {
            assignments
                .and_then(|all| all.get(&member.member_id))
                .unwrap_or(&none)
                .clone()
        };
        let members = self
            .members
            .values()
            .map(|member| member.stored(self.protocol.as_deref(), assigned(member)))
            .collect();
        GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone().filter(|_| assignments.is_some()),
            current_state_timestamp: Some(self.state_timestamp),
            members,
        }
    }

    fn assignments(&self) -> BTreeMap<String, Bytes> {
        self.members
            .iter()
            .map(|(id, member)| (id.clone(), member.assignment.clone()))
            .collect()
    }

    /// Fails all parked requests because this broker no longer coordinates the group.
    pub(crate) fn abandon(&mut self, error: &GroupError, out: &mut Outbox) {
        self.writes.abandon(error, out);
        for member in self.members.values_mut() {
            member.fail(error, out);
        }
    }

    /// Returns the reply tokens of all parked JoinGroup and SyncGroup requests.
    #[cfg(test)]
    pub(crate) fn waiting(&self) -> Vec<crate::ReplyToken> {
        let tokens = |member: &Member| [member.awaiting_join, member.awaiting_sync];
        self.members.values().flat_map(tokens).flatten().collect()
    }
}

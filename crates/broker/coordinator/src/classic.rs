//! The state machine of one classic consumer group: members, generation and assignment.
//!
//! # Invariants
//! * A generation is committed before any JoinGroup response carries it, and an assignment before
//!   any SyncGroup response (guarantee `one-owner-per-partition`). No two coordinators issue the
//!   same generation with different members.
//! * Members receive only assignments computed by the current generation's leader (guarantee
//!   `one-owner-per-partition`).
//! * `Empty` and `Dead` groups have no members; a `Stable` group has no waiting requests.

mod commit;
mod describe;
mod join;
mod leave;
mod member;
mod memory;
mod rebalance;
mod session;
mod size_limit;
mod sync;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use ottla_types::{MonotonicMs, WallClockMs};

use crate::{
    ClassicState, GenerationId, GroupError, GroupMetadataValue, GroupRules, MembershipKey, Now,
    OffsetsRecord,
    outbox::{Outbox, Purpose},
};

pub(crate) use self::size_limit::check_size;

use self::{member::Member, rebalance::JoinTimer};

/// What a group needs to handle one request, timer or completed write.
pub(crate) struct Step<'a> {
    pub(crate) now: Now,
    pub(crate) rules: &'a GroupRules,
    pub(crate) out: &'a mut Outbox,
    pub(crate) group_id: &'a str,
    /// Whether the log may still hold the header record of a consumer, share or streams group with
    /// this id. On load, that header would override the classic group's record.
    pub(crate) has_stale_header: bool,
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    state: ClassicState,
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
    next_join_order: u64,
}

impl ClassicGroup {
    /// Creates an empty group whose first generation follows `generation`.
    pub(crate) fn new(now: Now, generation: GenerationId) -> ClassicGroup {
        ClassicGroup {
            state: ClassicState::Empty,
            state_since: now.monotonic,
            state_timestamp: now.confirmed_wall(),
            protocol_type: None,
            generation,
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
            next_join_order: 0,
        }
    }

    /// Restores a group from its metadata record and restarts the members' sessions. If the record
    /// has no assignment (no leader), the group starts a rebalance.
    pub(crate) fn load(now: Now, seen_at: MonotonicMs, value: &GroupMetadataValue) -> ClassicGroup {
        let mut group = ClassicGroup::new(now, value.generation);
        group.state_since = seen_at;
        group.state_timestamp = value
            .current_state_timestamp
            .unwrap_or(now.confirmed_wall());
        group.protocol_type = Some(value.protocol_type.clone()).filter(|name| !name.is_empty());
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
                group.state = ClassicState::Stable;
            }
            None => {
                group.state = ClassicState::PreparingRebalance;
                let at = now.monotonic.plus_ms(group.rebalance_timeout_ms());
                group.join_timer = Some(JoinTimer::Rebalance { at });
            }
        }
        group
    }

    pub(crate) fn state(&self) -> ClassicState {
        self.state
    }

    pub(crate) fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    pub(crate) fn generation(&self) -> GenerationId {
        self.generation
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn has_pending_members(&self) -> bool {
        !self.pending_members.is_empty()
    }

    pub(crate) fn kill(&mut self, now: Now) {
        self.set_state(now, ClassicState::Dead);
        self.pending_members.clear();
    }

    pub(crate) fn set_state(&mut self, now: Now, state: ClassicState) {
        self.state = state;
        self.state_since = now.monotonic;
        self.state_timestamp = now.confirmed_wall();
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

    /// Removes a member and fails its waiting requests with `UnknownMemberId`.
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
            // Replace the emptied maps to free their memory, because an empty group may stay for
            // days.
            self.members = BTreeMap::new();
            self.static_members = BTreeMap::new();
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
    /// (guarantee `one-owner-per-partition`).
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

    fn rebalance_timeout_ms(&self) -> u64 {
        self.members
            .values()
            .map(Member::rebalance_timeout)
            .max()
            .unwrap_or(0)
    }

    /// Builds the group metadata record. Without `assignments` the record only reserves the
    /// generation id.
    pub(crate) fn metadata(
        &self,
        assignments: Option<&BTreeMap<String, Bytes>>,
    ) -> GroupMetadataValue {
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

    /// Returns the group's metadata record. With `has_stale_header`, it is followed by a tombstone
    /// for the header of the group's former type, which would otherwise override it.
    pub(crate) fn records(
        &self,
        group_id: &str,
        has_stale_header: bool,
        assignments: Option<&BTreeMap<String, Bytes>>,
    ) -> Vec<OffsetsRecord> {
        let mut records = vec![OffsetsRecord::Group {
            group_id: group_id.to_owned(),
            value: Some(self.metadata(assignments)),
        }];
        records.extend(has_stale_header.then(|| OffsetsRecord::Membership {
            group_id: group_id.to_owned(),
            key: MembershipKey::Header,
            value: None,
        }));
        records
    }

    fn persist(
        &self,
        step: &mut Step<'_>,
        assignments: Option<&BTreeMap<String, Bytes>>,
        purpose: Purpose,
    ) {
        let records = self.records(step.group_id, step.has_stale_header, assignments);
        step.out.persist(records, purpose);
    }

    pub(crate) fn assignments(&self) -> BTreeMap<String, Bytes> {
        self.members
            .iter()
            .map(|(id, member)| (id.clone(), member.assignment.clone()))
            .collect()
    }

    /// Fails all waiting requests because this broker no longer coordinates the group.
    pub(crate) fn abandon(&mut self, error: &GroupError, out: &mut Outbox) {
        for member in self.members.values_mut() {
            member.fail(error, out);
        }
    }

    /// Returns the reply tokens of all waiting JoinGroup and SyncGroup requests.
    #[cfg(test)]
    pub(crate) fn waiting(&self) -> Vec<crate::ReplyToken> {
        let tokens = |member: &Member| [member.awaiting_join, member.awaiting_sync];
        self.members.values().flat_map(tokens).flatten().collect()
    }
}

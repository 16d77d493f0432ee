//! The members of a group whose assignment the broker computes: a consumer group (KIP-848), a share
//! group (KIP-932) or a streams group (KIP-1071).
//!
//! A heartbeat takes three steps. `admit` updates the member, `update_target` runs the group type's
//! assignor if the group has changed, and `reconcile` moves the member towards its target
//! assignment. An assignment is a set of *units*: partitions, or the tasks of a streams group.
//!
//! # Invariants
//! * Member epoch ≤ target epoch ≤ group epoch.
//! * An active partition or task has at most one holder, which keeps it until it reports the
//!   revocation or is removed (guarantee `one-owner-per-partition`).
//! * The time for a heartbeat that changes nothing does not grow with the group's size.

mod admit;
mod classic;
mod commit;
mod describe;
mod heartbeat;
mod member;
mod memory;
mod reconcile;
mod storage;
pub mod streams;
mod unit;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use ottla_types::{MonotonicMs, WallClockMs};

use crate::{
    GroupError, GroupRules, GroupType, MembershipKey, MembershipState, Now, Rebalance,
    RebalanceCause, memory::Allowance,
};

pub use self::{
    heartbeat::{Assigned, MemberHeartbeat, MemberSettings, Pattern, Subscription, TopicHeartbeat},
    member::{ClassicProfile, Member, Profile},
    unit::{Role, Unit, Units},
};

use self::{
    streams::{StreamsState, Topology},
    unit::UnitLocks,
};

/// The member epoch of a request to join or rejoin.
pub const JOIN_EPOCH: i32 = 0;
pub const LEAVE_EPOCH: i32 = -1;
/// The member epoch of a static member that has left and will come back.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// The stored state of a consumer, share or streams group that is not specific to a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    pub group_type: GroupType,
    /// Incremented by every change that needs a new target assignment.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    /// The topology of a streams group; empty for other types.
    pub topology: Arc<Topology>,
    /// Whether a member of a streams group asked all instances to stop.
    pub shutdown: bool,
    /// When the last member left; zero if that is unknown or the group has members.
    pub emptied_at: WallClockMs,
}

/// The members, epochs and assignments of a consumer, share or streams group.
#[derive(Clone, Debug, Default)]
pub struct Membership {
    header: Header,
    members: BTreeMap<String, Member>,
    /// The current member id for each `group.instance.id`.
    instances: BTreeMap<String, String>,
    unit_locks: UnitLocks,
    /// When the assignor last ran.
    assigned_at: Option<MonotonicMs>,
    /// Whether the assignor's input may have changed within the group epoch.
    recheck: bool,
    /// Whether a member was removed since [`Membership::take_departure`].
    departure: bool,
    /// A lower bound on the members' deadlines.
    next_deadline: Option<MonotonicMs>,
    /// The records that changed since [`Membership::take_changes`].
    changes: BTreeSet<MembershipKey>,
    /// The causes of new group epochs that have not been reported as events yet.
    pub(crate) rebalances: Vec<Rebalance>,
    /// The sum of [`Member::profile_bytes`].
    profile_bytes: usize,
    /// The estimated memory of the members, without their assignments.
    member_bytes: usize,
    /// An upper bound on the number of partitions or tasks in all target assignments.
    target_units: usize,
    group_id_bytes: usize,
    allowance: Option<Allowance>,
    value_bytes_max: usize,
    streams: StreamsState,
}

impl Membership {
    /// Creates an empty group. As in Kafka, its first assignment has epoch 2.
    pub(crate) fn new(group_id: &str, group_type: GroupType, rules: &GroupRules) -> Membership {
        let mut group = Membership {
            changes: BTreeSet::from([MembershipKey::Header]),
            group_id_bytes: group_id.len(),
            value_bytes_max: storage::value_bytes_max(group_id, rules),
            ..Membership::default()
        };
        group.header.group_type = group_type;
        group.start_at_epoch(1);
        group
    }

    /// Raises the group epoch and the target epoch to at least `epoch`, which a member already has.
    fn start_at_epoch(&mut self, epoch: i32) {
        self.header.epoch = self.header.epoch.max(epoch);
        self.header.target_epoch = self.header.target_epoch.max(epoch);
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    pub fn members(&self) -> &BTreeMap<String, Member> {
        &self.members
    }

    pub fn state(&self) -> MembershipState {
        let header = &self.header;
        if self.members.is_empty() {
            MembershipState::Empty
        } else if header.group_type == GroupType::Share {
            MembershipState::Stable
        } else if self.streams.layout.problem.is_some() {
            MembershipState::NotReady
        } else if header.epoch > header.target_epoch {
            MembershipState::Assigning
        } else if self
            .members
            .values()
            .all(|member| member.is_reconciled(header.target_epoch))
        {
            MembershipState::Stable
        } else {
            MembershipState::Reconciling
        }
    }

    /// Requests a new target assignment in a new epoch.
    pub(crate) fn bump_epoch(&mut self, cause: Rebalance) {
        self.rebalances.push(cause);
        self.header.epoch = self.header.epoch.saturating_add(1);
        self.changes.insert(MembershipKey::Header);
    }

    /// Requests another run of the assignor, which starts an epoch only if the result differs.
    pub(crate) fn recheck(&mut self) {
        self.recheck = true;
    }

    /// Runs `assign` if the target assignment is outdated and at least `interval_ms` old
    /// (KIP-1263).
    ///
    /// `assign` returns one target assignment per member, in the order of [`Membership::members`].
    /// It must be idempotent: given its own result, it must return that again. Target assignments
    /// are not stored, so a new coordinator recomputes them from the current assignments.
    ///
    /// Fails and keeps the old target assignment if the new one exceeds the memory share of the
    /// group's owner.
    pub(crate) fn update_target(
        &mut self,
        now: Now,
        interval_ms: u64,
        assign: impl FnOnce(&Membership) -> Vec<Units>,
    ) -> Result<(), GroupError> {
        let is_outdated = self.header.epoch > self.header.target_epoch;
        let is_due = self
            .assigned_at
            .is_none_or(|at| now.monotonic.ms_since(at) >= interval_ms);
        if !(is_due && (is_outdated || self.recheck)) {
            return Ok(());
        }
        let targets = assign(self);
        self.assigned_at = Some(now.monotonic);
        let units = targets.iter().map(Units::len).sum();
        self.check_units(units)?;
        self.recheck = false;
        self.target_units = units;
        if !is_outdated {
            if self
                .members
                .values()
                .map(|member| &member.target)
                .eq(&targets)
            {
                return Ok(());
            }
            self.bump_epoch(RebalanceCause::TopicsChanged.of_group());
        }
        for (member, target) in self.members.values_mut().zip(targets) {
            member.target = target;
        }
        self.header.target_epoch = self.header.epoch;
        self.changes.insert(MembershipKey::Header);
        Ok(())
    }

    /// Stores when the group became empty, so that its offsets age across restarts (guarantee
    /// `no-early-expiry`).
    pub(crate) fn stamp_if_empty(&mut self, now: Now) {
        let has_offsets = self.header.group_type != GroupType::Share;
        if has_offsets && self.members.is_empty() && self.header.emptied_at.0 == 0 {
            self.header.emptied_at = now.confirmed_wall();
            self.changes.insert(MembershipKey::Header);
        }
    }

    /// Adds a member, dropping any of its partitions or tasks that another member holds. Such
    /// conflicts come from a partly committed write or from a faulty assignor of a classic group.
    fn insert(&mut self, member_id: &str, mut member: Member) {
        let process = &member.profile.process_id;
        for units in [&mut member.holding.assigned, &mut member.holding.revoking] {
            units.retain(|unit, _| self.unit_locks.acquire(*unit, process));
        }
        let holding = &mut member.holding;
        holding
            .unreported
            .retain(|unit| holding.assigned.contains_key(unit));
        if let Some(instance) = &member.profile.instance_id {
            self.instances
                .insert(instance.clone(), member_id.to_owned());
        }
        self.profile_bytes += member.profile_bytes;
        self.member_bytes += memory::member_bytes(member_id, &member.profile);
        if std::mem::take(&mut self.header.emptied_at).0 != 0 {
            self.changes.insert(MembershipKey::Header);
        }
        self.wake_by(member.deadline());
        self.members.insert(member_id.to_owned(), member);
        self.changes.extend(MembershipKey::of_member(member_id));
    }

    /// Removes a member and releases its partitions or tasks, without bumping the group epoch.
    fn take(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        for unit in member.held() {
            self.unit_locks.release(unit, &member.profile.process_id);
        }
        if let Some(instance) = &member.profile.instance_id {
            self.instances.remove(instance);
        }
        self.profile_bytes -= member.profile_bytes;
        self.member_bytes -= memory::member_bytes(member_id, &member.profile);
        self.changes.extend(MembershipKey::of_member(member_id));
        self.departure = true;
        self.streams.endpoints = None;
        Some(member)
    }

    fn remove(&mut self, member_id: &str, cause: RebalanceCause) {
        self.take(member_id);
        self.bump_epoch(cause.of([member_id]));
        if self.members.is_empty() {
            self.header.target_epoch = self.header.epoch;
            // Replace the emptied maps to free their memory, because an empty group may stay for
            // days.
            self.members = BTreeMap::new();
            self.instances = BTreeMap::new();
            self.unit_locks = UnitLocks::default();
            self.target_units = 0;
        }
    }

    /// Returns whether a member was removed or replaced since the last call.
    pub(crate) fn take_departure(&mut self) -> bool {
        std::mem::take(&mut self.departure)
    }

    fn wake_by(&mut self, at: MonotonicMs) {
        self.next_deadline = Some(self.next_deadline.map_or(at, |next| next.min(at)));
    }

    pub(crate) fn next_deadline(&self) -> Option<MonotonicMs> {
        self.next_deadline
    }

    /// Removes the members whose session or rebalance timeout has passed.
    pub(crate) fn on_time(&mut self, now: Now) {
        let expired = self
            .members
            .iter()
            .filter(|(_, member)| member.deadline() <= now.monotonic);
        let expired = expired.map(|(id, member)| {
            if member.session_deadline <= now.monotonic {
                (id.clone(), RebalanceCause::SessionTimeout)
            } else {
                (id.clone(), RebalanceCause::RebalanceTimeout)
            }
        });
        for (member_id, cause) in Vec::from_iter(expired) {
            self.remove(&member_id, cause);
        }
        self.next_deadline = self.members.values().map(Member::deadline).min();
    }

    /// Extends every deadline by the length of a process stall.
    pub(crate) fn extend_sessions(&mut self, ms: u64) {
        for member in self.members.values_mut() {
            member.session_deadline = member.session_deadline.plus_ms(ms);
            member.rebalance_deadline = member.rebalance_deadline.map(|at| at.plus_ms(ms));
        }
    }
}

//! One member of a consumer, share or streams group: its profile, assignment and deadlines.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use ottla_types::MonotonicMs;

use crate::{Assignor, Now};

use super::{
    streams::Endpoint,
    unit::{Role, Unit, Units},
};

/// The settings and subscription that a member has sent. Every heartbeat clones the profile, so
/// large fields are reference-counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// The `group.instance.id` of a static member. It cannot change after the join.
    pub instance_id: Option<String>,
    /// The process id of a streams member. It cannot change after the join.
    pub process_id: Option<Arc<str>>,
    /// The member's `client.rack`.
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, formatted as `/address`.
    pub client_host: String,
    /// How long the member may go without a heartbeat.
    pub session_timeout_ms: u64,
    /// How long the member may take to revoke partitions or tasks.
    pub rebalance_timeout_ms: u64,
    pub topics: Arc<BTreeSet<String>>,
    /// The subscribed regular expression; empty for none.
    pub regex: String,
    /// The topics that match `regex` and that the member may describe.
    pub matches: Arc<BTreeSet<String>>,
    pub assignor: Option<Assignor>,
    /// Set if the member of a consumer group uses the classic protocol.
    pub classic: Option<ClassicProfile>,
    /// The `application.server` of a streams member.
    pub endpoint: Option<Endpoint>,
    /// The `client.tag.*` configs of a streams member.
    pub client_tags: Arc<BTreeMap<String, String>>,
}

impl Profile {
    /// Returns the subscribed topics in order, whether or not they exist.
    pub fn subscribed(&self) -> impl Iterator<Item = &String> {
        self.topics.union(&self.matches)
    }

    /// Returns the fields that the assignors read. A change of them starts a new group epoch.
    pub(super) fn assignor_input(&self) -> impl PartialEq {
        (&self.topics, &self.matches, self.assignor, &self.process_id)
    }
}

/// The data of a classic member that is needed to downgrade its group to a classic group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassicProfile {
    /// The client-side assignors with their subscriptions, in order of preference.
    pub protocols: Vec<(String, Bytes)>,
}

/// Partitions or tasks, each with the member epoch in which it was assigned (KIP-1251).
pub(super) type HeldUnits = BTreeMap<Unit, i32>;

/// A member's epoch and current assignment.
#[derive(Clone, Debug, Default)]
pub(super) struct Holding {
    pub(super) epoch: i32,
    /// The epoch that the client had when `epoch` was issued. The client still uses it if that
    /// response was lost.
    pub(super) previous_epoch: i32,
    pub(super) assigned: HeldUnits,
    /// The partitions or tasks that the member was asked to revoke and may still be using.
    pub(super) revoking: HeldUnits,
    /// The assigned partitions or tasks that the member has not yet reported as owned.
    pub(super) unreported: Units,
}

impl Holding {
    /// Marks all active partitions or tasks as not yet reported by the member.
    pub(super) fn expect_report(&mut self) {
        let active = self
            .assigned
            .keys()
            .filter(|unit| unit.role == Role::Active);
        self.unreported = active.copied().collect();
    }
}

/// A member of a consumer, share or streams group, with its current and its target assignment.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// The member's settings and subscription.
    pub profile: Profile,
    /// The assignment towards which the member moves.
    pub target: Units,
    pub(super) holding: Holding,
    /// The bytes that the profile counts towards the size limit of the group's profiles.
    pub(super) profile_bytes: usize,
    pub(super) session_deadline: MonotonicMs,
    /// The deadline for the member to report or revoke its partitions or tasks or, for a classic
    /// member, to rejoin.
    pub(super) rebalance_deadline: Option<MonotonicMs>,
    /// Whether the member knows its current assignment, so that responses can omit it.
    pub(super) knows_assignment: bool,
    /// The metadata index at which the member's regular expression was last matched against the
    /// topics. `None` after a coordinator change.
    pub(super) matched_at: Option<u64>,
}

impl Member {
    /// Restores a member with new deadlines and with its current assignment as its target.
    pub(super) fn restore(
        now: Now,
        profile: Profile,
        profile_bytes: usize,
        holding: Holding,
    ) -> Member {
        let target = holding.assigned.keys().copied().collect();
        let mut member = Member {
            profile,
            target,
            holding,
            profile_bytes,
            ..Member::default()
        };
        member.renew_session(now);
        if !member.holding.revoking.is_empty() {
            member.start_rebalance(now);
        }
        member
    }

    pub fn epoch(&self) -> i32 {
        self.holding.epoch
    }

    /// Returns the partitions or tasks that the member may be using: those assigned and those being
    /// revoked.
    pub fn held(&self) -> Units {
        self.assigned()
            .chain(self.holding.revoking.keys().copied())
            .collect()
    }

    /// Returns the current assignment, in order.
    pub fn assigned(&self) -> impl Iterator<Item = Unit> {
        self.holding.assigned.keys().copied()
    }

    pub(super) fn held_since(&self, unit: &Unit) -> Option<i32> {
        let Holding {
            assigned, revoking, ..
        } = &self.holding;
        assigned.get(unit).or_else(|| revoking.get(unit)).copied()
    }

    pub(super) fn is_reconciled(&self, target_epoch: i32) -> bool {
        // In the target epoch, the assignment is a subset of the target assignment, so comparing
        // their sizes is enough.
        self.holding.epoch == target_epoch
            && self.holding.revoking.is_empty()
            && self.holding.assigned.len() == self.target.len()
    }

    pub(super) fn renew_session(&mut self, now: Now) {
        self.session_deadline = now.monotonic.plus_ms(self.profile.session_timeout_ms);
    }

    /// Starts the rebalance timeout unless it is running, and returns its end.
    pub(super) fn start_rebalance(&mut self, now: Now) -> MonotonicMs {
        *self
            .rebalance_deadline
            .get_or_insert(now.monotonic.plus_ms(self.profile.rebalance_timeout_ms))
    }

    pub(super) fn deadline(&self) -> MonotonicMs {
        self.rebalance_deadline
            .map_or(self.session_deadline, |at| at.min(self.session_deadline))
    }
}

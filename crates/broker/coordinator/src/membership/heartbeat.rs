//! Heartbeat requests and responses. In a request, `None` means unchanged.

use std::{collections::BTreeSet, sync::Arc};

use crate::Assignor;

use super::{GroupType, unit::Units};

/// The group's effective configs at the time of a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberSettings {
    /// `TYPE.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// `TYPE.assignment.interval.ms`.
    pub assignment_interval_ms: u64,
    /// `group.TYPE.max.size`.
    pub size_max: usize,
}

/// The fields that the heartbeats of consumer, share and streams groups have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberHeartbeat {
    pub group_id: String,
    pub group_type: GroupType,
    /// The member id, which the client chooses.
    pub member_id: String,
    /// The member epoch, or one of the values for joining and leaving.
    pub epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The process of a streams member; read only at a join.
    pub process_id: Option<Arc<str>>,
    /// The member's `client.rack`.
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, formatted as `/address`.
    pub client_host: String,
    /// How long the member may take to revoke units.
    pub rebalance_timeout_ms: Option<u64>,
    /// The units that the member is using.
    pub owned: Option<Units>,
    /// Whether the request repeats all fields, as after an error, and so asks for the assignment.
    pub is_full: bool,
    pub settings: MemberSettings,
}

/// A regular expression and its matches. The caller resolves it, because that takes the client's
/// permissions and too much time for the coordinator's task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pattern {
    /// The expression; empty to end the subscription.
    pub regex: String,
    /// The matching topics that the client may describe.
    pub matches: Arc<BTreeSet<String>>,
    /// The index of the metadata that was searched.
    pub metadata_index: u64,
}

/// Changes to what a consumer or share consumer reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub topics: Option<Arc<BTreeSet<String>>>,
    pub pattern: Option<Pattern>,
    pub assignor: Option<Assignor>,
}

/// The heartbeat of a member that subscribes to topics: ConsumerGroupHeartbeat or ShareGroupHeartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicHeartbeat {
    pub member: MemberHeartbeat,
    pub subscription: Subscription,
}

/// What a successful heartbeat tells the member about its epoch and assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assigned {
    /// The member epoch, or the epoch of a request to leave.
    pub epoch: i32,
    /// The units that the member may use; `None` if it knows them already.
    pub units: Option<Units>,
}

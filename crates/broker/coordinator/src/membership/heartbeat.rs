//! Heartbeat requests and responses of consumer, share and streams groups. In a request, `None`
//! means that the field is unchanged.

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
    /// The member epoch, or [`JOIN_EPOCH`](super::JOIN_EPOCH) or one of the epochs for leaving.
    pub epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The process id of a streams member. It is read only when the member joins.
    pub process_id: Option<Arc<str>>,
    /// The member's `client.rack`.
    pub rack_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, formatted as `/address`.
    pub client_host: String,
    /// How long the member may take to revoke partitions or tasks.
    pub rebalance_timeout_ms: Option<u64>,
    /// The partitions or tasks that the member reports as owned.
    pub owned: Option<Units>,
    /// Whether the request has all fields set, as after an error. The response then repeats the
    /// assignment.
    pub is_full: bool,
    pub settings: MemberSettings,
}

/// A subscribed regular expression and the topics that match it. The caller does the matching,
/// because it needs the client's permissions and takes too long for the coordinator's task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pattern {
    /// The expression; empty to end the subscription.
    pub regex: String,
    /// The matching topics that the client may describe.
    pub matches: Arc<BTreeSet<String>>,
    /// The index of the metadata image in which the topics were matched.
    pub metadata_index: u64,
}

/// Changes to what a consumer or share consumer reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub topics: Option<Arc<BTreeSet<String>>>,
    pub pattern: Option<Pattern>,
    pub assignor: Option<Assignor>,
}

/// The heartbeat of a member that subscribes to topics: ConsumerGroupHeartbeat or
/// ShareGroupHeartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicHeartbeat {
    pub member: MemberHeartbeat,
    pub subscription: Subscription,
}

/// The member epoch and assignment in a successful heartbeat response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assigned {
    /// The member epoch, or the epoch of a request to leave.
    pub epoch: i32,
    /// The member's assignment, or `None` if the member already knows it.
    pub units: Option<Units>,
}

//! The two ends of a replica stream, and the messages in flight between them.

use std::collections::VecDeque;

use ottla_broker::driven::{Call, Downlink, Uplink};
use ottla_rpc::replication::{FollowerMessage, LeaderMessage};

use crate::params::Micros;

#[derive(Clone)]
pub(crate) enum ToLeader {
    Hello,
    Data(FollowerMessage),
    Closed,
}

#[derive(Clone)]
pub(crate) enum ToFollower {
    Accepted,
    Rejected,
    Data(LeaderMessage),
    Closed,
}

/// A replica stream between a follower and a leader.
pub(crate) struct Conn {
    pub(crate) follower: usize,
    pub(crate) leader: usize,
    pub(crate) kind: u32,
    pub(crate) began: Micros,
    pub(crate) call: Option<Call>,
    pub(crate) uplink: Option<Uplink>,
    pub(crate) downlink: Option<Downlink>,
    pub(crate) follower_gone: bool,
    pub(crate) leader_gone: bool,
    pub(crate) to_leader: VecDeque<ToLeader>,
    pub(crate) to_follower: VecDeque<ToFollower>,
    /// Arrival times of the last messages to the leader and to the follower.
    pub(crate) last: (Micros, Micros),
    pub(crate) unreachable_since: Option<Micros>,
}

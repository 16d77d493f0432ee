//! The timers and messages of the members of classic groups.

use ottla_coordinator_runtime::groups::{
    CommitRequest, CommittedTopic, FetchOffsetsRequest, FetchedTopic, GroupError, HeartbeatRequest,
    JoinRequest, Joined, LeaveRequest, SyncRequest, Synced,
};

/// A group member's timer, or a message between a member and a coordinator.
pub(crate) enum GroupMessage {
    /// A group member's timer fires.
    Wake { member: usize },
    /// A request arrives at a coordinator.
    Request {
        node: usize,
        member: usize,
        token: u64,
        request: Box<GroupRequest>,
    },
    /// A response arrives at a group member.
    Response {
        node: usize,
        member: usize,
        token: u64,
        reply: Box<Reply>,
    },
}

pub(crate) enum GroupRequest {
    Join(JoinRequest),
    Sync(SyncRequest),
    Heartbeat(HeartbeatRequest),
    Commit(CommitRequest),
    Fetch(FetchOffsetsRequest),
    Leave(LeaveRequest),
}

/// A coordinator's response to a group member.
pub(crate) enum Reply {
    Join(Result<Joined, GroupError>),
    Sync(Result<Synced, GroupError>),
    /// The heartbeat result, and whether the coordinator had finished loading when the request
    /// arrived.
    Heartbeat(Result<(), GroupError>, bool),
    Commit(Result<Vec<CommittedTopic>, GroupError>),
    Fetch(Result<Vec<FetchedTopic>, GroupError>),
    Leave,
}

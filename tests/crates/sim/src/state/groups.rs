//! The state of group members, and their requests that wait at a coordinator.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::Coordinator;
use ottla_coordinator_runtime::{
    PendingResponse,
    groups::{CommittedTopic, FetchedTopic, GenerationId, GroupError, Joined, Synced, Units},
};
use ottla_types::PartitionId;

use crate::{
    coordinator::DrivenCoordinator,
    event::Reply,
    models::group_promises::{self, GroupPosition},
    params::Micros,
};

/// Client-side and checker state for consumer groups.
#[derive(Default)]
pub(crate) struct Groups {
    pub(crate) members: Vec<Member>,
    pub(crate) consumers: Vec<Consumer>,
    pub(crate) promises: group_promises::Groups,
    /// Group requests that coordinators have not responded to yet.
    pub(crate) pending: Vec<PendingCall>,
    /// Time of the group coordinator's next step, by node and incarnation.
    pub(crate) step_at: BTreeMap<(usize, u32), Micros>,
    /// The offset up to which the checker has read each partition of the offsets topic.
    pub(crate) folded: BTreeMap<PartitionId, i64>,
    /// Coordinator activations observed so far: node, incarnation, partition and leader epoch.
    pub(crate) activated: BTreeSet<(usize, u32, PartitionId, i32)>,
}

/// A member's state in the group protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The member's process is down until the given time.
    Down(Micros),
    /// The member must send JoinGroup.
    Unjoined,
    /// The member has joined a generation and must send SyncGroup.
    Joined(Joined),
    /// The member has its partition assignment.
    Stable,
}

#[derive(Clone, Debug)]
pub(crate) struct InFlight {
    pub(crate) token: u64,
    pub(crate) node: usize,
    pub(crate) incarnation: u32,
    pub(crate) sent: Micros,
    pub(crate) deadline: Micros,
    /// The group generation sent in the request.
    pub(crate) generation: i32,
    pub(crate) position: GroupPosition,
    /// By partition, the offsets sent in an OffsetCommit or expected from an OffsetFetch.
    pub(crate) offsets: BTreeMap<i32, Option<i64>>,
}

/// A simulated consumer group member.
pub(crate) struct Member {
    pub(crate) group: String,
    pub(crate) name: String,
    pub(crate) is_static: bool,
    pub(crate) member_id: Option<String>,
    pub(crate) generation: i32,
    pub(crate) stage: Stage,
    /// Position in each assigned partition; `None` until the committed offset is fetched.
    pub(crate) owned: BTreeMap<i32, Option<i64>>,
    pub(crate) coordinator: Option<usize>,
    pub(crate) request: Option<InFlight>,
    pub(crate) beat: Option<InFlight>,
    pub(crate) next_beat: Micros,
    pub(crate) next_commit: Micros,
    /// Time until which the member's process is paused.
    pub(crate) paused_until: Micros,
    /// An earlier process of this static member that is unaware it has been replaced.
    pub(crate) zombie: Option<Zombie>,
}

impl Member {
    pub(crate) fn new(group: String, name: String, is_static: bool) -> Member {
        Member {
            group,
            name,
            is_static,
            member_id: None,
            generation: 0,
            stage: Stage::Unjoined,
            owned: BTreeMap::new(),
            coordinator: None,
            request: None,
            beat: None,
            next_beat: 0,
            next_commit: 0,
            paused_until: 0,
            zombie: None,
        }
    }

    pub(crate) fn waits_for(&self, token: u64) -> bool {
        let both = [&self.request, &self.beat];
        let zombie = self.zombie.as_ref().and_then(|zombie| zombie.token);
        both.into_iter().flatten().any(|sent| sent.token == token) || zombie == Some(token)
    }

    /// Removes and returns the in-flight request with this token, unless it has timed out.
    pub(crate) fn take_in_flight(&mut self, token: u64) -> Option<InFlight> {
        let of_token = |sent: &mut InFlight| sent.token == token;
        let request = self.request.take_if(of_token);
        request.or_else(|| self.beat.take_if(of_token))
    }

    pub(crate) fn instance(&self) -> Option<String> {
        self.is_static.then(|| self.name.clone())
    }

    pub(crate) fn generation(&self) -> Option<GenerationId> {
        GenerationId::new(self.generation)
    }

    /// Returns whether the member has an assignment and a position for each assigned partition.
    pub(crate) fn is_settled(&self) -> bool {
        self.stage == Stage::Stable && self.owned.values().all(Option::is_some)
    }
}

/// A zombie: the process that previously used a static member's instance id.
#[derive(Clone, Debug)]
pub(crate) struct Zombie {
    pub(crate) member_id: String,
    pub(crate) generation: i32,
    /// Time of the zombie member's next heartbeat.
    pub(crate) at: Micros,
    /// Request token of the zombie member's last heartbeat.
    pub(crate) token: Option<u64>,
}

/// The local state of one consumer process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Consumer {
    pub(crate) epoch: i32,
    pub(crate) assigned: Units,
    /// The assigned partitions and those that the consumer has yet to revoke.
    pub(crate) owned: Units,
    /// No timeout allows a coordinator to take `owned` away before this time.
    pub(crate) lease: Micros,
}

/// Coordinator state when a heartbeat arrived, used to check the response.
pub(crate) struct HeartbeatContext {
    pub(crate) group: String,
    /// Whether the coordinator had finished loading the group.
    pub(crate) known: bool,
    /// The group's offsets topic partition and the latest leader epoch that had an active
    /// coordinator.
    pub(crate) served: Option<(PartitionId, i32)>,
}

type PendingGroup<T> = PendingResponse<T, GroupError>;

pub(crate) enum Pending {
    Join(PendingGroup<Joined>),
    Sync(PendingGroup<Synced>),
    Heartbeat(PendingGroup<()>, HeartbeatContext),
    Commit(PendingGroup<Vec<CommittedTopic>>),
    Fetch(PendingGroup<Vec<FetchedTopic>>),
    Leave(PendingGroup<Vec<Result<(), GroupError>>>),
}

/// A group request that a coordinator has not responded to yet.
pub(crate) struct PendingCall {
    pub(crate) node: usize,
    pub(crate) incarnation: u32,
    pub(crate) member: usize,
    pub(crate) token: u64,
    pub(crate) pending: Pending,
    /// When the request was last polled. `waited` sums the wait, excluding broker pauses.
    pub(crate) polled_at: Micros,
    pub(crate) waited: Micros,
}

impl Pending {
    pub(crate) fn take(&mut self, groups: &mut DrivenCoordinator<Coordinator>) -> Option<Reply> {
        match self {
            Pending::Join(pending) => pending.take().map(Reply::Join),
            Pending::Sync(pending) => pending.take().map(Reply::Sync),
            Pending::Heartbeat(pending, context) => {
                let result = pending.take()?;
                let known = context.known && groups.coordinates(&context.group);
                Some(Reply::Heartbeat(result, known))
            }
            Pending::Commit(pending) => pending.take().map(Reply::Commit),
            Pending::Fetch(pending) => pending.take().map(Reply::Fetch),
            Pending::Leave(pending) => pending.take().map(|_| Reply::Leave),
        }
    }
}

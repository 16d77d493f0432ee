//! Delivers requests and responses between group members and coordinators.

use ottla_coordinator::Coordinator;
use ottla_coordinator_runtime::PendingResponse;
use ottla_coordinator_runtime::groups::{
    CommitRequest, CommittedTopic, FetchOffsetsRequest, FetchedTopic, GroupError, HeartbeatRequest,
    JoinGroup, JoinRequest, Joined, LeaveRequest, SyncRequest, Synced,
};
use ottla_types::PartitionId;

use crate::{
    coordinator::DrivenCoordinator,
    event::Event,
    net::Place,
    params::{MS, Micros, SECOND},
    world::World,
};

/// Maximum wait time counted between two polls of a node. A longer gap means that the node was
/// paused.
const LOOK: Micros = 300 * MS;

/// A group member's request to its coordinator.
pub(crate) enum Question {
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

/// Coordinator state when a heartbeat arrived, used to check the response.
struct Grant {
    group: String,
    /// Whether the coordinator had finished loading the group.
    known: bool,
    /// The group's offsets topic partition and the latest leader epoch that had an active
    /// coordinator.
    served: Option<(PartitionId, i32)>,
}

type PendingGroup<T> = PendingResponse<T, GroupError>;

enum Pending {
    Join(PendingGroup<Joined>),
    Sync(PendingGroup<Synced>),
    Heartbeat(PendingGroup<()>, Grant),
    Commit(PendingGroup<Vec<CommittedTopic>>),
    Fetch(PendingGroup<Vec<FetchedTopic>>),
    Leave(PendingGroup<Vec<Result<(), GroupError>>>),
}

/// A group request that a coordinator has not responded to yet.
pub(super) struct Asked {
    node: usize,
    life: u32,
    member: usize,
    token: u64,
    pending: Pending,
    /// When the request was last polled. `waited` sums the wait, excluding broker pauses.
    looked: Micros,
    waited: Micros,
}

/// A group member's timer, or a message between a member and a coordinator.
pub(crate) enum GroupMessage {
    /// A group member's timer fires.
    Wake { member: usize },
    /// A request arrives at a coordinator.
    Ask {
        node: usize,
        member: usize,
        token: u64,
        question: Box<Question>,
    },
    /// A response arrives at a group member.
    Answer {
        node: usize,
        member: usize,
        token: u64,
        reply: Box<Reply>,
    },
}

impl Pending {
    fn take(&mut self, groups: &mut DrivenCoordinator<Coordinator>) -> Option<Reply> {
        match self {
            Pending::Join(pending) => pending.take().map(Reply::Join),
            Pending::Sync(pending) => pending.take().map(Reply::Sync),
            Pending::Heartbeat(pending, grant) => {
                let result = pending.take()?;
                let known = grant.known && groups.coordinates(&grant.group);
                Some(Reply::Heartbeat(result, known))
            }
            Pending::Commit(pending) => pending.take().map(Reply::Commit),
            Pending::Fetch(pending) => pending.take().map(Reply::Fetch),
            Pending::Leave(pending) => pending.take().map(|_| Reply::Leave),
        }
    }
}

impl World {
    /// Handles a group member's timer, request or response.
    pub(crate) fn group_event(&mut self, message: GroupMessage) {
        match message {
            GroupMessage::Wake { member } => self.member_wakes(member),
            GroupMessage::Ask {
                node,
                member,
                token,
                question,
            } => self.question_arrives(node, member, token, *question),
            GroupMessage::Answer {
                node,
                member,
                token,
                reply,
            } => {
                let silent_until = self.groups.members[member].silent_until;
                if self.now < silent_until && !self.calm {
                    // Hold the response until the paused member resumes.
                    let answer = GroupMessage::Answer {
                        node,
                        member,
                        token,
                        reply,
                    };
                    self.queue.put(silent_until, Event::Group(answer));
                } else if self.net.passes(Place::Broker(node), Place::Clients) {
                    self.member_answered(member, token, *reply);
                }
            }
        }
    }

    pub(super) fn send_to_group(&mut self, message: GroupMessage) {
        let delay = self.net.delay(&mut self.rng, &self.params);
        self.queue.put(self.now + delay, Event::Group(message));
    }

    fn question_arrives(&mut self, node: usize, member: usize, token: u64, question: Question) {
        if !self.listens(node) {
            return;
        }
        // A broker may still process a request that the member has abandoned. Drop abandoned
        // commits, though: they could overwrite a newer commit, which would not be a broker bug.
        let given_up = !self.groups.members[member].waits_for(token);
        let is_commit = matches!(question, Question::Commit(_));
        let is_leave = matches!(question, Question::Leave(_)); // Members never wait for LeaveGroup.
        if given_up && (is_commit || (!is_leave && self.rng.chance(500))) {
            return;
        }
        let unique = self.new_id().to_string();
        let served = self.served(&self.groups.members[member].group);
        let at = &mut self.nodes[node];
        let Some(groups) = &mut at.groups else { return };
        let pending = match question {
            Question::Join(request) => Pending::Join(groups.call(JoinGroup {
                request,
                id_suffix: unique,
            })),
            Question::Sync(request) => Pending::Sync(groups.call(request)),
            Question::Heartbeat(request) => {
                let group = request.group_id.clone();
                let grant = Grant {
                    known: groups.coordinates(&group),
                    served,
                    group,
                };
                Pending::Heartbeat(groups.call(request), grant)
            }
            Question::Commit(request) => Pending::Commit(groups.call(request)),
            Question::Fetch(request) => Pending::Fetch(groups.call(request)),
            Question::Leave(request) => Pending::Leave(groups.call(request)),
        };
        self.groups.pending.push(Asked {
            node,
            life: at.life,
            member,
            token,
            pending,
            looked: self.now,
            waited: 0,
        });
        self.pump_soon(node);
    }

    /// Sends the responses that a node's group coordinator has completed.
    pub(super) fn collect_group_answers(&mut self, node: usize) {
        let life = self.nodes[node].life;
        let limit = self.answer_limit();
        for mut asked in std::mem::take(&mut self.groups.pending) {
            if asked.node != node {
                self.groups.pending.push(asked);
                continue;
            }
            if asked.life != life {
                continue; // The request was lost when the broker restarted.
            }
            let Some(groups) = &mut self.nodes[node].groups else {
                continue;
            };
            if let Some(reply) = asked.pending.take(groups) {
                if let (Reply::Heartbeat(Ok(()), _), Pending::Heartbeat(_, grant)) =
                    (&reply, &asked.pending)
                {
                    self.check_grant(node, grant);
                }
                self.send_to_group(GroupMessage::Answer {
                    node,
                    member: asked.member,
                    token: asked.token,
                    reply: Box::new(reply),
                });
                continue;
            }
            asked.waited += (self.now - asked.looked).min(LOOK);
            asked.looked = self.now;
            if asked.waited > limit {
                let (member, ms) = (&self.groups.members[asked.member].name, limit / MS);
                let what = format!("{member} has waited for a response for more than {ms} ms");
                self.violated("G-5", what);
                return;
            }
            self.groups.pending.push(asked);
        }
    }

    /// Checks that a coordinator that accepted a heartbeat had not already been replaced (P-29).
    fn check_grant(&mut self, node: usize, grant: &Grant) {
        let (Some((id, served)), Some(broker)) = (grant.served, &self.nodes[node].broker) else {
            return;
        };
        let image = broker.handle().image();
        let epoch = image.partition(id).map(|record| record.leader_epoch.get());
        if epoch.is_some_and(|epoch| epoch < served) {
            let (broker, group) = (self.nodes[node].id, &grant.group);
            let what = format!(
                "broker {broker} accepts a heartbeat of {group} in epoch {epoch:?} of {id}, {served} \
                 was served before"
            );
            self.violated("P-29", what);
        }
    }

    /// Returns the longest allowed coordinator response time: the rebalance, session and commit
    /// timeouts plus time to confirm leadership (G-5).
    fn answer_limit(&self) -> Micros {
        let params = self.params.groups.as_ref();
        let ms = params.map_or(0, |p| p.session_ms + p.rebalance_ms + p.commit_timeout_ms);
        ms * MS + 7 * SECOND
    }
}

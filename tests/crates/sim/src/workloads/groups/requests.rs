//! Delivers requests and responses between group members and coordinators.

use ottla_coordinator_runtime::groups::JoinGroup;

use crate::{
    event::{Event, GroupMessage, GroupRequest, Reply},
    net::Place,
    params::{MS, Micros, SECOND},
    state::groups::{HeartbeatContext, Pending, PendingCall},
    world::World,
};

/// Maximum wait time counted between two polls of a node. A longer gap means that the node was
/// paused.
const POLL_GAP_MAX: Micros = 300 * MS;

impl World {
    /// Handles a group member's timer, request or response.
    pub(crate) fn group_event(&mut self, message: GroupMessage) {
        match message {
            GroupMessage::Wake { member } => self.member_tick(member),
            GroupMessage::Request {
                node,
                member,
                token,
                request,
            } => self.on_group_request(node, member, token, *request),
            GroupMessage::Response {
                node,
                member,
                token,
                reply,
            } => {
                let paused_until = self.groups.members[member].paused_until;
                if self.now < paused_until && !self.faults.ended {
                    // Hold the response until the paused member resumes.
                    let response = GroupMessage::Response {
                        node,
                        member,
                        token,
                        reply,
                    };
                    self.queue.put(paused_until, Event::Group(response));
                } else if self.net.can_send(Place::Broker(node), Place::Clients) {
                    self.on_group_response(member, token, *reply);
                }
            }
        }
    }

    pub(super) fn send_to_group(&mut self, message: GroupMessage) {
        let delay = self.net.delay(&mut self.rng, &self.params);
        self.queue.put(self.now + delay, Event::Group(message));
    }

    fn on_group_request(&mut self, node: usize, member: usize, token: u64, request: GroupRequest) {
        if !self.accepts_clients(node) {
            return;
        }
        // A broker may still process a request that the member has abandoned. Drop abandoned
        // commits, though: they could overwrite a newer commit, which would not be a broker bug.
        let abandoned = !self.groups.members[member].waits_for(token);
        let is_commit = matches!(request, GroupRequest::Commit(_));
        let is_leave = matches!(request, GroupRequest::Leave(_)); // Members never wait for LeaveGroup.
        if abandoned && (is_commit || (!is_leave && self.rng.chance(500))) {
            return;
        }
        let unique = self.new_id().to_string();
        let group = self.groups.members[member].group.clone();
        let served = self.checker().served(&group);
        let at = &mut self.nodes[node];
        let Some(groups) = &mut at.groups else { return };
        let pending = match request {
            GroupRequest::Join(request) => Pending::Join(groups.call(JoinGroup {
                request,
                id_suffix: unique,
            })),
            GroupRequest::Sync(request) => Pending::Sync(groups.call(request)),
            GroupRequest::Heartbeat(request) => {
                let group = request.group_id.clone();
                let context = HeartbeatContext {
                    known: groups.coordinates(&group),
                    served,
                    group,
                };
                Pending::Heartbeat(groups.call(request), context)
            }
            GroupRequest::Commit(request) => Pending::Commit(groups.call(request)),
            GroupRequest::Fetch(request) => Pending::Fetch(groups.call(request)),
            GroupRequest::Leave(request) => Pending::Leave(groups.call(request)),
        };
        self.groups.pending.push(PendingCall {
            node,
            incarnation: at.incarnation,
            member,
            token,
            pending,
            polled_at: self.now,
            waited: 0,
        });
        self.pump_soon(node);
    }

    /// Sends the responses that a node's group coordinator has completed.
    pub(super) fn collect_group_responses(&mut self, node: usize) {
        let incarnation = self.nodes[node].incarnation;
        let limit = self.response_time_limit();
        for mut sent_request in std::mem::take(&mut self.groups.pending) {
            if sent_request.node != node {
                self.groups.pending.push(sent_request);
                continue;
            }
            if sent_request.incarnation != incarnation {
                continue; // The request was lost when the broker restarted.
            }
            let Some(groups) = &mut self.nodes[node].groups else {
                continue;
            };
            if let Some(reply) = sent_request.pending.take(groups) {
                if let (Reply::Heartbeat(Ok(()), _), Pending::Heartbeat(_, context)) =
                    (&reply, &sent_request.pending)
                {
                    self.check_accepted_heartbeat(node, context);
                }
                self.send_to_group(GroupMessage::Response {
                    node,
                    member: sent_request.member,
                    token: sent_request.token,
                    reply: Box::new(reply),
                });
                continue;
            }
            sent_request.waited += (self.now - sent_request.polled_at).min(POLL_GAP_MAX);
            sent_request.polled_at = self.now;
            if sent_request.waited > limit {
                let member = &self.groups.members[sent_request.member].name;
                let ms = limit / MS;
                let message = format!("{member} has waited for a response for more than {ms} ms");
                self.violated("groups-stabilize", message);
                return;
            }
            self.groups.pending.push(sent_request);
        }
    }

    /// Checks that a coordinator that accepted a heartbeat had not already been replaced (guarantee
    /// `epoch-fencing`).
    fn check_accepted_heartbeat(&mut self, node: usize, context: &HeartbeatContext) {
        let (Some((id, served)), Some(broker)) = (context.served, &self.nodes[node].broker) else {
            return;
        };
        let image = broker.handle().image();
        let epoch = image
            .partition(id)
            .map(|record| record.leader_epoch().get());
        if epoch.is_some_and(|epoch| epoch < served) {
            let broker = self.nodes[node].id;
            let group = &context.group;
            let message = format!(
                "broker {broker} accepts a heartbeat of {group} in epoch {epoch:?} of {id}, {served} \
                 was served before"
            );
            self.violated("epoch-fencing", message);
        }
    }

    /// Returns the longest allowed coordinator response time: the rebalance, session and commit
    /// timeouts plus time to confirm leadership (guarantee `groups-stabilize`).
    fn response_time_limit(&self) -> Micros {
        let params = self.params.groups.as_ref();
        let ms = params.map_or(0, |p| p.session_ms + p.rebalance_ms + p.commit_timeout_ms);
        ms * MS + 7 * SECOND
    }
}

//! Simulated members of classic consumer groups, and the faults injected into them.

use std::collections::BTreeMap;

use bytes::Bytes;

use ottla_coordinator_runtime::groups::{
    CommitPartition, CommitRequest, CommitTopic, FetchOffsetsRequest, GenerationId,
    HeartbeatRequest, JoinRequest, Joined, LeaveRequest, LeavingMember, Protocol, SyncRequest,
};
use ottla_types::PartitionIndex;

use crate::{
    event::{Event, GroupMessage, GroupRequest},
    net::Place,
    params::{GroupParams, MS, Micros, SECOND},
    state::{
        clients::TOPIC,
        groups::{InFlight, Member, Stage, Zombie},
    },
    world::World,
};

const REQUEST_TIMEOUT: Micros = SECOND;
/// An encoded `ConsumerProtocolSubscription` for the clients' topic.
const SUBSCRIPTION: &[u8] = b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff\xff\xff\xff\xff";

impl World {
    pub(super) fn member_tick(&mut self, member: usize) {
        let Some(params) = self.params.groups.clone() else {
            return;
        };
        let wake = self.now + self.rng.between(3, 40) * MS;
        self.queue
            .put(wake, Event::Group(GroupMessage::Wake { member }));
        let now = self.now;
        let faults_ended = self.faults.ended;
        let at = &mut self.groups.members[member];
        if now < at.paused_until && !faults_ended {
            return;
        }
        match at.stage {
            Stage::Down(until) if now < until && !faults_ended => return,
            Stage::Down(_) => at.stage = Stage::Unjoined,
            _ => {}
        }
        if !faults_ended && self.rng.chance(params.fault_chance) {
            self.inject_member_fault(member, &params);
            return;
        }
        self.expire_group_requests(member);
        self.find_coordinator(member);
        self.zombie_tick(member);
        let at = &self.groups.members[member];
        let in_generation = matches!(at.stage, Stage::Joined(_) | Stage::Stable);
        if in_generation && at.beat.is_none() && now >= at.next_beat {
            self.send_heartbeat(member, &params);
        }
        if self.groups.members[member].request.is_none() {
            self.next_request(member, &params);
        }
    }

    /// Makes a member crash, pause or leave its group.
    fn inject_member_fault(&mut self, member: usize, params: &GroupParams) {
        let kind = self.rng.below(3);
        let now = self.now;
        let long = self.rng.between(50, 3 * params.session_ms) * MS;
        let name = self.groups.members[member].name.clone();
        match kind {
            0 => {
                self.trace.line(now, || format!("member {name} crashes"));
                self.trace.reach("a member crashed");
                self.restart_member(member, now + long);
            }
            1 => {
                self.trace.line(now, || format!("member {name} pauses"));
                self.trace.reach("a member paused");
                let at = &self.groups.members[member];
                match at
                    .member_id
                    .clone()
                    .filter(|_| at.is_static && long.is_multiple_of(2))
                {
                    None => self.groups.members[member].paused_until = now + long,
                    Some(member_id) => {
                        let zombie = Zombie {
                            member_id,
                            generation: at.generation,
                            at: now + long,
                            token: None,
                        };
                        self.restart_member(member, now + MS);
                        self.groups.members[member].zombie = Some(zombie);
                    }
                }
            }
            _ => {
                let at = &self.groups.members[member];
                let Some(member_id) = at.member_id.clone() else {
                    return;
                };
                self.trace.line(now, || format!("member {name} leaves"));
                self.trace.reach("a member left");
                let leaving = LeavingMember {
                    member_id: Some(member_id),
                    group_instance_id: at.instance(),
                };
                let request = GroupRequest::Leave(LeaveRequest {
                    group_id: at.group.clone(),
                    members: vec![leaving],
                });
                self.send_to_coordinator(member, request, BTreeMap::new(), REQUEST_TIMEOUT);
                self.restart_member(member, now + long);
            }
        }
    }

    /// Restarts a member as a new process at the given time.
    pub(super) fn restart_member(&mut self, member: usize, at: Micros) {
        self.revoke_partitions(member);
        let old = &mut self.groups.members[member];
        let group = old.group.clone();
        let name = old.name.clone();
        let is_static = old.is_static;
        let zombie = old.zombie.take();
        *old = Member::new(group, name, is_static);
        old.stage = Stage::Down(at);
        old.zombie = zombie;
    }

    pub(super) fn revoke_partitions(&mut self, member: usize) {
        let at = &mut self.groups.members[member];
        at.owned.clear();
        self.groups.promises.gave_up(&at.group, &at.name);
    }

    /// Abandons requests that timed out or lost their connection, and makes the member rediscover
    /// its coordinator.
    fn expire_group_requests(&mut self, member: usize) {
        let now = self.now;
        let nodes = &self.nodes;
        let at = &mut self.groups.members[member];
        let is_lost = |sent: &mut InFlight| {
            let node = &nodes[sent.node];
            now > sent.deadline || node.incarnation != sent.incarnation || node.broker.is_none()
        };
        let lost = [at.request.take_if(is_lost), at.beat.take_if(is_lost)];
        if lost.into_iter().flatten().next().is_some() {
            at.coordinator = None;
            self.trace.reach("a group request timed out");
        }
    }

    fn find_coordinator(&mut self, member: usize) {
        if self.groups.members[member].coordinator.is_some() {
            return;
        }
        let node = self.rng.index(self.nodes.len());
        if !self.net.is_connected(Place::Clients, Place::Broker(node)) || self.nodes[node].paused {
            return;
        }
        let Some(groups) = &mut self.nodes[node].groups else {
            return;
        };
        let at = &mut self.groups.members[member];
        let found = groups.find_coordinator(&at.group);
        at.coordinator = self.nodes.iter().position(|node| Some(node.id) == found);
    }

    fn send_to_coordinator(
        &mut self,
        member: usize,
        request: GroupRequest,
        offsets: BTreeMap<i32, Option<i64>>,
        timeout: Micros,
    ) {
        let Some(node) = self.groups.members[member].coordinator else {
            return;
        };
        let token = self.new_id();
        let incarnation = self.nodes[node].incarnation;
        let at = &mut self.groups.members[member];
        let sent = InFlight {
            token,
            node,
            incarnation,
            sent: self.now,
            deadline: self.now + timeout,
            generation: at.generation,
            position: self.groups.promises.position(&at.group),
            offsets,
        };
        if matches!(request, GroupRequest::Heartbeat(_)) {
            at.beat = Some(sent);
        } else {
            at.request = Some(sent);
        }
        self.send_to_group(GroupMessage::Request {
            node,
            member,
            token,
            request: Box::new(request),
        });
    }

    fn send_heartbeat(&mut self, member: usize, params: &GroupParams) {
        let at = &mut self.groups.members[member];
        at.next_beat = self.now + params.session_ms * MS / 4;
        let request = HeartbeatRequest {
            group_id: at.group.clone(),
            generation: at.generation(),
            member_id: at.member_id.clone().unwrap_or_default(),
            group_instance_id: at.instance(),
        };
        let request = GroupRequest::Heartbeat(request);
        self.send_to_coordinator(member, request, BTreeMap::new(), REQUEST_TIMEOUT);
    }

    fn next_request(&mut self, member: usize, params: &GroupParams) {
        let at = &self.groups.members[member];
        match &at.stage {
            Stage::Down(_) => {}
            Stage::Unjoined => {
                let timeout = (params.rebalance_ms + params.session_ms) * MS + 2 * SECOND;
                let request = GroupRequest::Join(join_request(at, params));
                self.send_to_coordinator(member, request, BTreeMap::new(), timeout);
            }
            Stage::Joined(joined) => {
                let request = GroupRequest::Sync(sync_request(at, joined, self.params.partitions));
                let timeout = params.rebalance_ms * MS + SECOND;
                self.send_to_coordinator(member, request, BTreeMap::new(), timeout);
            }
            Stage::Stable if at.owned.values().any(Option::is_none) => {
                self.fetch_offsets(member);
            }
            Stage::Stable if !self.clients.stopping && self.now >= at.next_commit => {
                self.commit_offsets(member, params);
            }
            Stage::Stable => {}
        }
    }

    fn fetch_offsets(&mut self, member: usize) {
        let at = &self.groups.members[member];
        let promises = &self.groups.promises;
        let wanted = at.owned.keys().copied();
        let floor = wanted.map(|p| (p, promises.promised(&at.group, p)));
        let partitions = at.owned.keys().copied().map(PartitionIndex).collect();
        let request = FetchOffsetsRequest {
            group_id: at.group.clone(),
            member: None,
            topics: Some(vec![(TOPIC.to_owned(), partitions)]),
            require_stable: true,
        };
        let floor = floor.collect();
        self.send_to_coordinator(member, GroupRequest::Fetch(request), floor, REQUEST_TIMEOUT);
    }

    fn commit_offsets(&mut self, member: usize, params: &GroupParams) {
        let steps = self.rng.draw();
        let pause = self.rng.between(1, 2 * params.commit_every);
        // Occasionally commit with the previous generation, like a request delayed past a
        // rebalance.
        let late = i32::from(!self.faults.ended && self.rng.chance(10));
        let at = &mut self.groups.members[member];
        at.next_commit = self.now + pause;
        let mut offsets = BTreeMap::new();
        for (partition, position) in &mut at.owned {
            // Commit every partition, even if its position has not advanced.
            let read = i64::try_from(steps >> (partition * 4) & 7).unwrap_or(0);
            *position = position.map(|position| position + read);
            offsets.insert(*partition, *position);
        }
        if offsets.is_empty() {
            return;
        }
        let partitions = offsets.iter().map(|(partition, offset)| CommitPartition {
            partition: PartitionIndex(*partition),
            offset: offset.unwrap_or(0),
            leader_epoch: None,
            metadata: at.name.clone(),
        });
        let request = CommitRequest {
            group_id: at.group.clone(),
            generation: GenerationId::new(at.generation - late),
            member_id: at.member_id.clone(),
            group_instance_id: at.instance(),
            member_epoch_supported: true,
            retention_ms: None,
            topics: vec![CommitTopic {
                name: TOPIC.to_owned(),
                partitions: partitions.collect(),
            }],
        };
        let timeout = REQUEST_TIMEOUT + params.commit_every;
        self.send_to_coordinator(member, GroupRequest::Commit(request), offsets, timeout);
        if let Some(sent) = &mut self.groups.members[member].request {
            sent.generation -= late;
        }
    }

    /// Describes why a consumer group has not stabilized yet, or returns `None` if all have
    /// (guarantee `recovery-after-faults`).
    pub(crate) fn unsettled_group(&self) -> Option<String> {
        let members = &self.groups.members;
        for member in members {
            let same = |other: &&Member| other.group == member.group;
            let of_group = members.iter().filter(same);
            let name = &member.name;
            let group = &member.group;
            if !member.is_settled() {
                return Some(format!(
                    "{name} of {group} is not settled: {:?}",
                    member.stage
                ));
            }
            if of_group.clone().any(|m| m.generation != member.generation) {
                return Some(format!("{group} is in several generations"));
            }
            for partition in 0..self.params.partitions {
                if !of_group.clone().any(|m| m.owned.contains_key(&partition)) {
                    return Some(format!("{group} has no owner for partition {partition}"));
                }
            }
        }
        self.unsettled_consumers()
    }
}

fn join_request(at: &Member, params: &GroupParams) -> JoinRequest {
    let ms = |ms: u64| i32::try_from(ms).unwrap_or(i32::MAX);
    JoinRequest {
        group_id: at.group.clone(),
        member_id: at.member_id.clone(),
        group_instance_id: at.instance(),
        client_id: at.name.clone(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout_ms: ms(params.session_ms),
        rebalance_timeout_ms: Some(ms(params.rebalance_ms)),
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: Bytes::from_static(SUBSCRIPTION),
        }],
        member_id_required: true,
        skip_assignment_supported: true,
    }
}

/// Builds a SyncGroup request. The group leader assigns partitions round-robin, rotated by
/// generation.
fn sync_request(at: &Member, joined: &Joined, partitions: i32) -> SyncRequest {
    let count = joined.members.len();
    let leads = joined.leader == joined.member_id && !joined.skip_assignment;
    let assignments = joined.members.iter().enumerate().map(|(place, member)| {
        let turn = |partition: &i32| usize::try_from(partition + joined.generation.get());
        let own = (0..partitions).filter(|p| turn(p).is_ok_and(|turn| turn % count == place));
        let bytes: Vec<u8> = own.filter_map(|p| u8::try_from(p).ok()).collect();
        (member.member_id.clone(), Bytes::from(bytes))
    });
    SyncRequest {
        group_id: at.group.clone(),
        generation: Some(joined.generation),
        member_id: joined.member_id.clone(),
        group_instance_id: at.instance(),
        protocol_type: Some(joined.protocol_type.clone()),
        protocol: Some(joined.protocol.clone()),
        assignments: if leads {
            assignments.collect()
        } else {
            Vec::new()
        },
    }
}

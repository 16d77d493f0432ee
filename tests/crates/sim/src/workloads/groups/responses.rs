//! Handles coordinator responses at group members and checks each against the group invariants.

use ottla_coordinator_runtime::groups::{CommittedTopic, FetchedTopic, GroupError, Joined, Synced};
use ottla_invariants::Violation;

use crate::{
    checks::groups::name_of,
    event::Reply,
    models::group_promises::Assignment,
    params::{GroupParams, MS, Micros},
    state::groups::{InFlight, Stage},
    world::World,
};

impl World {
    pub(super) fn on_group_response(&mut self, member: usize, token: u64, reply: Reply) {
        if self.on_zombie_response(member, token, &reply) {
            return;
        }
        let Some(sent_request) = self.groups.members[member].take_in_flight(token) else {
            return;
        };
        let at = &self.groups.members[member];
        let generation = u64::try_from(at.generation).unwrap_or(0);
        self.trace.mix(&[7, member as u64, generation]);
        // The member may have joined a newer generation since it sent the request.
        let is_late = at.generation != sent_request.generation;
        match reply {
            Reply::Join(Ok(joined)) => self.joined(member, &sent_request, joined),
            Reply::Sync(Ok(synced)) => self.synced(member, &sent_request, &synced),
            Reply::Heartbeat(Ok(()), known) => {
                if known {
                    self.granted(member, &sent_request);
                    let at = &self.groups.members[member];
                    let promises = &mut self.groups.promises;
                    promises.settled(&at.group, &at.name, sent_request.sent / MS);
                } else {
                    self.trace
                        .reach("a heartbeat reached a loading coordinator");
                }
            }
            Reply::Commit(Ok(topics)) => self.on_commit_response(member, &sent_request, &topics),
            Reply::Fetch(Ok(topics)) => self.offsets_fetched(member, &sent_request, &topics),
            Reply::Leave => {}
            Reply::Heartbeat(Err(_), _) if is_late => {}
            Reply::Join(Err(error))
            | Reply::Sync(Err(error))
            | Reply::Heartbeat(Err(error), _)
            | Reply::Commit(Err(error))
            | Reply::Fetch(Err(error)) => self.on_group_error(member, &error),
        }
    }

    fn joined(&mut self, member: usize, sent_request: &InFlight, joined: Joined) {
        let mut found = Vec::new();
        let at = &mut self.groups.members[member];
        let generation = joined.generation.get();
        let leads = joined.leader == joined.member_id && !joined.members.is_empty();
        let names = joined.members.iter();
        let names = names.map(|member| name_of(&member.member_id).to_owned());
        let now = self.now;
        let name = &at.name;
        let group = &at.group;
        self.trace.line(now, || {
            let leader = &joined.leader;
            format!("member {name} is in generation {generation} of {group}, {leader} leads")
        });
        self.groups.promises.joined(
            group,
            sent_request.position,
            (generation, name_of(&joined.leader)),
            leads.then(|| names.collect()),
            &mut found,
        );
        self.trace.reach("a member joined a generation");
        at.generation = generation;
        at.member_id = Some(joined.member_id.clone());
        at.stage = Stage::Joined(joined);
        self.found(found);
    }

    fn synced(&mut self, member: usize, sent_request: &InFlight, synced: &Synced) {
        let mut found = Vec::new();
        let Some(timeouts) = self.params.groups.as_ref().map(GroupParams::timeouts) else {
            return;
        };
        let at = &mut self.groups.members[member];
        let partitions: Vec<i32> = synced.assignment.iter().copied().map(i32::from).collect();
        let now = self.now;
        let name = &at.name;
        let generation = at.generation;
        self.trace.line(now, || {
            format!("member {name} has {partitions:?} in generation {generation}")
        });
        let given = Assignment {
            member: name,
            generation,
            partitions: &partitions,
            requested_ms: sent_request.sent / MS,
            timeouts,
        };
        let promises = &mut self.groups.promises;
        promises.granted(
            &at.group,
            name,
            (generation, sent_request.position),
            sent_request.sent / MS,
            &mut found,
        );
        promises.assigned(&at.group, &given, now / MS, &mut found);
        at.owned = partitions.iter().map(|p| (*p, None)).collect();
        at.stage = Stage::Stable;
        self.found(found);
    }

    /// Checks that the coordinator was right to accept a request with this generation (guarantee
    /// `one-owner-per-partition`).
    fn granted(&mut self, member: usize, sent_request: &InFlight) {
        let mut found = Vec::new();
        let at = &self.groups.members[member];
        self.groups.promises.granted(
            &at.group,
            &at.name,
            (sent_request.generation, sent_request.position),
            sent_request.sent / MS,
            &mut found,
        );
        self.found(found);
    }

    fn on_commit_response(
        &mut self,
        member: usize,
        sent_request: &InFlight,
        topics: &[CommittedTopic],
    ) {
        let each = || topics.iter().flat_map(|topic| &topic.partitions);
        // A commit in which every partition failed proves nothing: a deposed coordinator may send
        // that too.
        if each().any(|(_, result)| result.is_ok()) {
            self.granted(member, sent_request);
        }
        let mut found = Vec::new();
        let at = &self.groups.members[member];
        for (partition, result) in each() {
            let partition = partition.get();
            let offset = sent_request.offsets.get(&partition).copied().flatten();
            match (result, offset) {
                (Ok(()), Some(offset)) => {
                    let promises = &mut self.groups.promises;
                    let message = (partition, offset);
                    promises.committed(&at.group, sent_request.position, message, &mut found);
                    self.trace.reach("an offset was committed");
                }
                // The broker's metadata may not include the topic yet.
                (Err(GroupError::UnknownTopicOrPartition), _) => {}
                (result, offset) => found.push(Violation::new(
                    "committed-offsets-survive",
                    format!(
                        "{}-{partition}: {offset:?} failed with {result:?}",
                        at.group
                    ),
                )),
            }
        }
        self.found(found);
    }

    fn offsets_fetched(&mut self, member: usize, sent_request: &InFlight, topics: &[FetchedTopic]) {
        let mut found = Vec::new();
        let at = &mut self.groups.members[member];
        for fetched in topics.iter().flat_map(|topic| &topic.partitions) {
            let partition = fetched.partition.get();
            let offset = fetched.committed.as_ref().map(|committed| committed.offset);
            let before = sent_request.offsets.get(&partition).copied().flatten();
            let promises = &mut self.groups.promises;
            let asked_at = (sent_request.position, before);
            promises.offset_fetched(&at.group, partition, asked_at, offset, &mut found);
            if before.is_some() {
                self.trace.reach("a member resumed from a committed offset");
            }
            // A consumer finds no position to reset to while its topic is deleted, and asks again.
            if (offset.is_some() || !promises.has_offset(&at.group, partition))
                && let Some(position) = at.owned.get_mut(&partition)
            {
                *position = Some(offset.unwrap_or(0));
            }
        }
        self.found(found);
    }

    fn on_group_error(&mut self, member: usize, error: &GroupError) {
        let at = &mut self.groups.members[member];
        if at.stage != Stage::Unjoined {
            // Abandon the in-flight request, which belongs to the member's previous state.
            at.request = None;
        }
        let now = self.now;
        let name = &at.name;
        self.trace
            .line(now, || format!("member {name} gets an error: {error}"));
        match error {
            GroupError::MemberIdRequired { member_id } => at.member_id = Some(member_id.clone()),
            GroupError::NotCoordinator | GroupError::CoordinatorNotAvailable => {
                at.coordinator = None;
                self.trace.reach("a member contacted the wrong coordinator");
            }
            GroupError::CoordinatorLoadInProgress => {
                self.trace.reach("a coordinator was loading");
            }
            GroupError::RebalanceInProgress => {
                at.stage = Stage::Unjoined;
                self.revoke_partitions(member);
                self.trace.reach("a member had to rejoin");
            }
            GroupError::IllegalGeneration => {
                at.stage = Stage::Unjoined;
                self.revoke_partitions(member);
                self.trace.reach("an old generation was rejected");
            }
            GroupError::UnknownMemberId | GroupError::GroupIdNotFound => {
                at.stage = Stage::Unjoined;
                at.member_id = None;
                self.revoke_partitions(member);
                self.trace.reach("a member had expired");
            }
            GroupError::FencedInstanceId => {
                self.trace.reach("a static member was fenced");
                let pause: Micros = self.rng.between(10, 500) * MS;
                self.restart_member(member, now + pause);
            }
            _ => {
                let message = format!("a valid request of {name} was rejected: {error}");
                self.violated("one-owner-per-partition", message);
            }
        }
    }
}

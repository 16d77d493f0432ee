//! Random histories of one group with clients of both protocols, lost responses, failed and partial
//! writes and failovers. No partition may have two owners (guarantee `one-owner-per-partition`),
//! and the group must settle.

use proptest::prelude::*;

use ottla_types::MonotonicMs;

use crate::{
    GroupError, Joined, LEAVE_EPOCH, Reply, ReplyToken, Role, STATIC_LEAVE_EPOCH, Unit, Units,
    subscription::{decode_assignment, encode_assignment},
};

use super::{
    consumers::beat,
    world::{AppendOutcome, SESSION_MS, World, join_request, sync_request},
};

const CLIENTS: usize = 4;

#[derive(Clone, Debug)]
enum Step {
    /// The client handles its response, if there is one, or sends its next request.
    Poll(usize),
    LoseResponse(usize),
    Revoke(usize),
    Restart {
        client: usize,
        graceful: bool,
        classic: bool,
    },
    Append(AppendOutcome),
    /// A failover in which only this many of the records in flight reach the next coordinator.
    FailOver(usize),
    Advance(u64),
}

#[derive(Debug, Default)]
struct Client {
    instance_id: Option<String>,
    member_id: Option<String>,
    classic: bool,
    joined: Option<Joined>,
    synced: bool,
    epoch: i32,
    assigned: Units,
    owned: Units,
    /// The partitions that heartbeats report: `owned` as of the last completed reconciliation.
    reconciled: Units,
    /// Until this time, no timeout allows the coordinator to reassign the partitions in `owned`.
    lease: MonotonicMs,
    /// The request in flight: its token, the `lease` if it succeeds, and the partitions that it
    /// reported as owned.
    request: Option<(ReplyToken, MonotonicMs, Units)>,
}

impl Client {
    fn poll(&mut self, world: &mut World) {
        let Some((token, lease, reported)) = self.request.clone() else {
            return self.send(world);
        };
        let Some(reply) = world.replies.remove(&token) else {
            return;
        };
        self.request = None;
        let is_join = self.epoch == 0;
        match reply {
            Reply::Assigned(Ok(response)) => {
                self.epoch = response.epoch;
                self.assigned = response.units.unwrap();
            }
            Reply::Join(Ok(joined)) => {
                self.member_id = Some(joined.member_id.clone());
                self.joined = Some(joined);
            }
            Reply::Sync(Ok(synced)) => {
                let indexes = decode_assignment("range", &synced.assignment)
                    .unwrap()
                    .into_iter()
                    .flat_map(|row| row.1);
                self.assigned = indexes
                    .map(|index| Unit::of_topic(Role::Active, world.topics.0["t"], index))
                    .collect();
                self.synced = true;
            }
            Reply::Assigned(Err(error)) | Reply::Join(Err(error)) | Reply::Sync(Err(error)) => {
                return self.on_error(error, world);
            }
            other => panic!("{other:?}"),
        }
        self.owned.extend(&self.assigned);
        if is_join || reported == self.assigned {
            self.lease = lease;
        }
    }

    fn send(&mut self, world: &mut World) {
        let lease = world.now.monotonic.plus_ms(SESSION_MS);
        let token = match &self.joined {
            _ if !self.classic => self.heartbeat(world, self.epoch),
            None => {
                let mut request = join_request("classic");
                request.member_id.clone_from(&self.member_id);
                request.group_instance_id.clone_from(&self.instance_id);
                world.join(&request)
            }
            Some(joined) if !self.synced => {
                let mut request = sync_request(joined);
                for ((_, assignment), first) in request.assignments.iter_mut().zip(0..) {
                    let indexes = (first..10).step_by(joined.members.len()).collect();
                    *assignment = encode_assignment(&[], &vec![("t".to_owned(), indexes)]).unwrap();
                }
                world.sync(&request)
            }
            Some(joined) => {
                return match world.heartbeat(joined) {
                    Ok(()) => self.lease = lease,
                    Err(error) => self.on_error(error, world),
                };
            }
        };
        self.request = Some((token, lease, self.reconciled.clone()));
    }

    fn heartbeat(&mut self, world: &mut World, epoch: i32) -> ReplyToken {
        let member_id = self
            .member_id
            .get_or_insert_with(|| world.token().0.to_string());
        let mut request = beat(member_id, epoch, &self.reconciled, &["t"]);
        request.member.instance_id.clone_from(&self.instance_id);
        request.member.settings.assignment_interval_ms = 100;
        world.send(&request)
    }

    fn on_error(&mut self, error: GroupError, world: &World) {
        match error {
            GroupError::NotCoordinator
            | GroupError::CoordinatorNotAvailable
            | GroupError::CoordinatorLoadInProgress => return,
            GroupError::MemberIdRequired { member_id } => self.member_id = Some(member_id),
            GroupError::RebalanceInProgress
            | GroupError::IllegalGeneration
            | GroupError::UnreleasedInstanceId => {}
            _ if self.classic => self.member_id = None,
            _ => assert!(
                self.lease <= world.now.monotonic,
                "{error} for the live {self:?}"
            ),
        }
        self.epoch = 0;
        self.joined = None;
        self.synced = false;
        self.assigned.clear();
        self.owned.clear();
        self.reconciled.clear();
    }
}

fn apply(step: &Step, world: &mut World, clients: &mut [Client]) {
    match *step {
        Step::Poll(client) => clients[client].poll(world),
        Step::LoseResponse(client) => clients[client].request = None,
        Step::Revoke(client) => {
            let client = &mut clients[client];
            client.owned = client.assigned.clone();
            client.reconciled = client.assigned.clone();
        }
        Step::Restart {
            client,
            graceful,
            classic,
        } => {
            let mut old = std::mem::take(&mut clients[client]);
            if graceful && !old.classic {
                old.heartbeat(
                    world,
                    old.instance_id
                        .as_ref()
                        .map_or(LEAVE_EPOCH, |_| STATIC_LEAVE_EPOCH),
                );
            }
            clients[client].instance_id = old.instance_id;
            clients[client].classic = classic;
        }
        Step::Append(outcome) => world.finish_append(outcome),
        Step::FailOver(count) => {
            world.log.extend(
                world
                    .appends
                    .drain(..)
                    .flat_map(|(_, records)| records)
                    .take(count),
            );
            world.fail_over();
            world.coordinator.reassign(world.now, 0, &world.topics);
        }
        Step::Advance(ms) => world.advance(ms),
    }
    world.settle();
    owned(world, clients);
}

/// Returns the partitions that have an owner, and checks that none has two.
fn owned(world: &World, clients: &[Client]) -> Units {
    let mut all = Units::new();
    for client in clients
        .iter()
        .filter(|client| client.lease > world.now.monotonic)
    {
        assert!(
            client.owned.iter().all(|unit| all.insert(*unit)),
            "two owners: {clients:?}"
        );
    }
    all
}

fn step() -> impl Strategy<Value = Step> {
    (0..100, 0..CLIENTS, 0..8_usize).prop_map(|(kind, client, choice)| match kind {
        0..55 => Step::Poll(client),
        55..57 => Step::LoseResponse(client),
        57..66 => Step::Revoke(client),
        66..69 => Step::Restart {
            client,
            graceful: choice > 1,
            classic: choice % 2 == 0,
        },
        69..88 => Step::Append(AppendOutcome::Committed),
        88..90 => Step::Append(AppendOutcome::Rejected),
        90 => Step::Append(AppendOutcome::Unknown),
        91..93 => Step::FailOver(choice),
        _ => Step::Advance(50 << choice),
    })
}

proptest! {
    #[test]
    fn a_partition_never_has_two_owners(classic: [bool; CLIENTS], steps in prop::collection::vec(step(), 0..300)) {
        let mut world = World::new();
        let mut clients = classic.map(|classic| Client { classic, ..Client::default() });
        clients[0].instance_id = Some("static".to_owned());
        world.auto_commit = false;
        for step in &steps {
            apply(step, &mut world, &mut clients);
        }
        world.auto_commit = true;
        let settles = (0..200).any(|_| {
            let round = (0..CLIENTS).flat_map(|at| [Step::Poll(at), Step::Poll(at), Step::Revoke(at)]);
            for step in round.chain([Step::Advance(2_000)]) {
                apply(&step, &mut world, &mut clients);
            }
            let is_even = clients.iter().all(|client| (2..=3).contains(&client.owned.len()));
            is_even && owned(&world, &clients).len() == 10
        });
        prop_assert!(settles, "{clients:?}");
    }
}

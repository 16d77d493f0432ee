//! Scenarios in which the evidence is incomplete or misleading. `tests/features/diagnosis` has the
//! causes themselves, with real clients.

use std::{net::IpAddr, ops::Range, sync::Arc, time::Duration};

use ottla_access::{Operation, Resource};
use ottla_coordinator::MemberState;
use ottla_ledger::Tenant;
use ottla_rpc::convert::partition_id;
use ottla_types::{Cause, GroupState, GroupStatus, GroupType, LeaderEpoch, Offset, PartitionId};

use super::*;
use crate::{
    activity::{
        Activity, ActivityLog, ClientError, ClientIdentity, ErrorKind, Fetched, MemberEvent,
    },
    protocol::Backlog,
};

const JAVA: &str = "apache-kafka-java";
const STEP: Duration = Duration::from_secs(5);
const HOST: [u8; 4] = [10, 0, 0, 1];

type Verdict = (GroupStatus, Option<Cause>);

/// The group `g` of `User:app`, whose one partition ends at offset 1,000.
struct World {
    log: Arc<ActivityLog>,
    group: Group,
    partition: Partition,
    history: History,
    is_complete: bool,
    /// The id that the next member gets.
    member_id: String,
    /// The connections to a broker that has died, by the order of their opening.
    lost_connections: Range<usize>,
}

fn id() -> PartitionId {
    partition_id(&[7; 16], 0).unwrap()
}

fn fetch(connection: &Activity, offset: i64) {
    let fetched = Fetched {
        offset: Offset::new(offset),
        has_records: offset < 1_000,
        is_at_end: offset == 1_000,
        ..Fetched::without_offset(id())
    };
    connection.on_fetch(connection.instant(), [fetched].into_iter());
}

impl World {
    fn new() -> World {
        let end = Offset::saturating(1_000);
        World {
            log: Arc::default(),
            group: Group {
                kind: GroupType::Classic,
                state: GroupState::Empty,
                owner: Tenant::named("User:app"),
                members: Some(Vec::new()),
                subscribed: Some(["t".into()].into()),
                untouched: [].into(),
            },
            partition: Partition {
                id: id(),
                topic: "t".into(),
                committed: None,
                backlog: Some(Backlog {
                    log_start_offset: Offset::ZERO,
                    last_stable_offset: end,
                    high_watermark: end,
                    log_end_offset: end,
                    timestamp: Some(0),
                }),
                has_leader: true,
                leader_epoch: LeaderEpoch::default(),
            },
            history: History::default(),
            is_complete: true,
            member_id: "m".to_owned(),
            lost_connections: 0..0,
        }
    }

    fn connect(&self, principal: &str, address: [u8; 4], software: &str) -> Activity {
        let address = IpAddr::from(address);
        self.log.open(ClientIdentity::new(
            principal,
            address,
            "app",
            [software, "1"],
        ))
    }

    /// Makes a new connection the group's only member.
    fn join(&mut self, software: &str) -> Activity {
        let connection = self.connect("User:app", HOST, software);
        let event = MemberEvent::Joined {
            instance_id: None,
            rebalance_timeout_ms: 300_000,
            is_classic: true,
        };
        connection.on_member("g", &self.member_id, event);
        self.group.state = GroupState::Stable;
        self.group.members = Some(vec![MemberState {
            member_id: self.member_id.clone(),
            rebalance_timeout_ms: 300_000,
            partitions: Some(vec![id()]),
            awaited_in: None,
        }]);
        connection
    }

    fn commit(&mut self, member: &Activity, offset: i64) {
        self.partition.committed = Some(offset);
        member.on_member("g", &self.member_id, MemberEvent::Committed(offset));
    }

    fn verdict(&mut self) -> Verdict {
        let mut connections = self.log.select(|connection| Some(connection.clone()));
        connections.drain(self.lost_connections.clone());
        let partitions = std::slice::from_ref(&self.partition);
        self.history
            .update(self.log.now(), partitions, self.group.members());
        let surroundings = Surroundings {
            clients: &Clients::new(&connections),
            is_complete: self.is_complete,
            topic_exists: &|name| name == "t",
        };
        let evidence = Evidence::new(
            "g",
            Some(&self.group),
            partitions,
            &self.history,
            surroundings,
        );
        let found = diagnose(&evidence).unwrap();
        (
            found.status.known().unwrap(),
            found.cause.and_then(|cause| cause.known()),
        )
    }

    /// Lets `member` send heartbeats, and runs `step` before each measurement. Returns the verdicts
    /// without repetitions.
    fn watch(&mut self, member: &Activity, seconds: u64, step: impl Fn()) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        for _ in 0..seconds / STEP.as_secs() {
            member.on_member("g", "m", MemberEvent::Heartbeat(None));
            step();
            verdicts.push(self.verdict());
            self.log.advance(STEP);
        }
        verdicts.dedup();
        verdicts
    }
}

impl World {
    /// Measures the partition beside one that has a committed offset, and returns its lag in seconds.
    /// Its first record is an hour old.
    fn uncommitted_seconds(&mut self) -> f64 {
        let connections = self.log.select(|connection| Some(connection.clone()));
        let other = Partition {
            id: partition_id(&[7; 16], 1).unwrap(),
            committed: Some(0),
            ..self.partition.clone()
        };
        let partitions = [self.partition.clone(), other];
        let now = self.log.now();
        self.history.update(now, &partitions, self.group.members());
        let surroundings = Surroundings {
            clients: &Clients::new(&connections[self.lost_connections.end..]),
            is_complete: true,
            topic_exists: &|_| true,
        };
        let group = Some(&self.group);
        let evidence = Evidence::new("g", group, &partitions, &self.history, surroundings);
        let found = unconsumed(&evidence).first().map(|(_, found)| *found);
        let found = found.unwrap_or_default();
        self.history.set_unconsumed(id(), found);
        self.log.advance(STEP);
        found.seconds(&self.partition, now, 3_600_000).round()
    }

    fn append(&mut self) {
        let backlog = self.partition.backlog.as_mut().unwrap();
        backlog.high_watermark = backlog.high_watermark.next();
        backlog.last_stable_offset = backlog.high_watermark;
    }
}

#[test]
fn without_a_commit_a_consumer_that_began_at_the_start_owes_all_records() {
    let mut world = World::new();
    let member = world.join(JAVA);
    assert_eq!([(); 2].map(|()| world.uncommitted_seconds()), [0.0; 2]);
    fetch(&member, 0);
    assert_eq!(world.uncommitted_seconds(), 3_600.0);
    world.lost_connections = 0..1;
    assert_eq!(world.uncommitted_seconds(), 3_600.0);
    world.commit(&member, 1);
    assert_eq!(world.uncommitted_seconds(), 0.0);
}

#[test]
fn without_a_commit_a_consumer_that_began_at_the_end_owes_only_later_records() {
    let mut world = World::new();
    let member = world.join(JAVA);
    fetch(&member, 1_000);
    assert_eq!([(); 2].map(|()| world.uncommitted_seconds()), [0.0; 2]);
    world.append();
    let seconds = [(); 3].map(|()| world.uncommitted_seconds());
    assert_eq!(seconds, [0.0, 5.0, 10.0]);
}

#[test]
fn the_first_records_of_a_partition_wait_unless_its_consumer_begins_after_them() {
    let mut world = World::new();
    let member = world.join(JAVA);
    let filled = world.partition.backlog;
    world.partition.backlog.as_mut().unwrap().timestamp = None;
    assert_eq!(world.uncommitted_seconds(), 0.0);
    world.partition.backlog = filled;
    assert_eq!([(); 2].map(|()| world.uncommitted_seconds()), [0.0, 5.0]);
    fetch(&member, 1_000);
    assert_eq!(world.uncommitted_seconds(), 0.0);
}

const UNKNOWN: Verdict = (GroupStatus::Unknown, None);
const HANGS: Verdict = (GroupStatus::Stuck, Some(Cause::SlowHandler));

#[test]
fn a_hang_is_unknown_again_after_the_coordinator_or_the_leader_has_moved() {
    let mut world = World::new();
    let member = world.join(JAVA);
    fetch(&member, 0);
    assert_eq!(world.watch(&member, 60, || ()), [UNKNOWN, HANGS]);
    world.history = History::default();
    assert_eq!(world.watch(&member, 60, || ()), [UNKNOWN, HANGS]);
    world.partition.leader_epoch = LeaderEpoch::saturating(9);
    assert_eq!(world.watch(&member, 60, || ()), [UNKNOWN, HANGS]);
}

#[test]
fn missing_fetches_prove_nothing_while_a_broker_has_not_reported() {
    let mut world = World::new();
    let member = world.join(JAVA);
    world.is_complete = false;
    assert_eq!(world.watch(&member, 90, || ()), [UNKNOWN]);
    world.is_complete = true;
    assert_eq!(
        world.verdict(),
        (GroupStatus::Stuck, Some(Cause::NotFetching))
    );
}

#[test]
fn a_member_that_fetches_from_another_address_or_with_long_waits_is_not_stuck() {
    let mut world = World::new();
    let member = world.join(JAVA);
    let translated = world.connect("User:app", [10, 0, 0, 2], JAVA);
    assert_eq!(
        world.watch(&member, 90, || fetch(&translated, 1_000)),
        [UNKNOWN]
    );

    let mut world = World::new();
    let member = world.join(JAVA);
    member.on_long_poll(member.instant() + Duration::from_secs(120));
    assert_eq!(world.watch(&member, 90, || ()), [UNKNOWN]);
}

#[test]
fn a_quiet_partition_of_a_fetch_session_is_still_being_fetched() {
    let mut world = World::new();
    let member = world.join(JAVA);
    world.partition.committed = Some(5);
    fetch(&member, 1_000);
    let empty_fetch = || member.on_fetch(member.instant(), std::iter::empty());
    assert_eq!(world.watch(&member, 90, empty_fetch), [UNKNOWN]);
}

#[test]
fn librdkafka_hangs_only_if_it_has_broken_its_habit_of_committing() {
    for (pause_s, first_commit, expected) in [(0, 40, HANGS), (0, 600, UNKNOWN), (60, 40, UNKNOWN)]
    {
        let mut world = World::new();
        let member = world.join("librdkafka");
        fetch(&member, 0);
        let prefetch = || fetch(&member, 1_000);
        world.watch(&member, pause_s, prefetch);
        world.commit(&member, first_commit);
        let verdicts = world.watch(&member, 90, prefetch);
        assert_eq!(
            verdicts.last(),
            Some(&expected),
            "{pause_s} s, {first_commit}"
        );
    }
}

#[test]
fn a_stranger_cannot_make_a_group_stuck_or_hide_its_cause() {
    let mut world = World::new();
    let stranger = world.connect("User:stranger", HOST, JAVA);
    let fail = || {
        stranger.on_group("g");
        for (kind, resource) in [
            (ErrorKind::Denied(Operation::Read), Resource::group("g")),
            (ErrorKind::Denied(Operation::Read), Resource::topic("t")),
            (ErrorKind::MissingTopic, Resource::topic("none")),
        ] {
            stranger.on_error(ClientError::new(kind, "Api", "CODE", Some(resource), ""));
        }
        fetch(&stranger, 1_000);
    };
    fail();
    assert_eq!(
        world.verdict(),
        (GroupStatus::Warning, Some(Cause::AccessDenied))
    );
    let member = world.join(JAVA);
    fetch(&member, 0);
    assert_eq!(world.watch(&member, 60, fail), [UNKNOWN, HANGS]);
}

#[test]
fn the_runs_of_a_job_before_it_caught_up_are_no_crash_loop() {
    let mut world = World::new();
    world.verdict();
    for (start, end) in [(0, 300), (300, 600), (600, 1_000)] {
        let run = world.join(JAVA);
        fetch(&run, start);
        world.log.advance(STEP);
        world.commit(&run, end);
        run.close();
        world.group.members = Some(Vec::new());
        world.member_id = format!("after {end}");
        world.partition.backlog.as_mut().unwrap().timestamp = (end < 1_000).then_some(0);
        for _ in 0..4 {
            assert_ne!(world.verdict().0, GroupStatus::Stuck);
            world.log.advance(STEP);
        }
    }
    let backlog = world.partition.backlog.as_mut().unwrap();
    let end = Offset::saturating(1_010);
    backlog.high_watermark = end;
    backlog.last_stable_offset = end;
    backlog.timestamp = Some(0);
    let run = world.join(JAVA);
    let fetched = Fetched {
        offset: Offset::new(1_000),
        has_records: true,
        ..Fetched::without_offset(id())
    };
    run.on_fetch(run.instant(), [fetched].into_iter());
    assert_ne!(world.verdict().0, GroupStatus::Stuck);
}

#[test]
fn a_denial_ends_with_the_next_fetch() {
    let mut world = World::new();
    let member = world.join(JAVA);
    let kind = ErrorKind::Denied(Operation::Read);
    member.on_error(ClientError::new(
        kind,
        "Fetch",
        "CODE",
        Some(Resource::topic("t")),
        "",
    ));
    assert_eq!(
        world.verdict(),
        (GroupStatus::Stuck, Some(Cause::AccessDenied))
    );
    world.log.advance(STEP);
    fetch(&member, 0);
    assert_eq!(world.verdict(), UNKNOWN);
}

#[test]
fn fetches_that_were_lost_with_their_leader_prove_nothing() {
    let mut world = World::new();
    let member = world.join("librdkafka");
    let on_leader = world.connect("User:app", HOST, "librdkafka");
    member.on_offset_lookup("g", ["t"].into_iter(), false);
    world.commit(&member, 26);
    world.watch(&member, 20, || fetch(&on_leader, 1_000));

    world.lost_connections = 1..2;
    world.partition.leader_epoch = LeaderEpoch::saturating(9);
    assert_eq!(world.watch(&member, 120, || ()), [UNKNOWN]);
    let on_new_leader = world.connect("User:app", HOST, "librdkafka");
    assert_eq!(
        world.watch(&member, 120, || fetch(&on_new_leader, 1_000)),
        [UNKNOWN]
    );
}

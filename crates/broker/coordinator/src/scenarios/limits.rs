//! Tests of tenants that have used their share of the coordinator's memory (guarantee
//! `tenant-fairness`).

use std::sync::Arc;

use ottla_ledger::Tenant;
use ottla_types::{Offset, PartitionId, PartitionIndex, ProducerId};

use super::{consumers::beat, world::*};
use crate::{
    CommitRequest, GroupError, GroupType, JoinRequest, OffsetsRecord, Reply, StateBudget, Units,
    streams::{StreamsRequest, Subtopology, Topology},
};

const BYTES: usize = 1 << 20;

fn limited() -> World {
    let mut world = World::new();
    world.budget = StateBudget::new(["stored", "active"], BYTES);
    world.fail_over();
    world.login("a");
    world
}

fn is_over_limit<T>(result: &Result<T, GroupError>) -> bool {
    matches!(result, Err(GroupError::OverLimit(_)))
}

impl World {
    fn login(&mut self, tenant: &str) {
        self.coordinator.set_caller(Some(Tenant::named(tenant)));
    }

    fn used(&self) -> [usize; 2] {
        self.budget.usage().map(|usage| usage.used)
    }

    fn commit_to(&mut self, group_id: &str, topic: &str) -> Result<(), GroupError> {
        let token = self.commit(&CommitRequest {
            group_id: group_id.to_owned(),
            ..commit_request(None, topic, 1)
        });
        self.committed(token).map(drop)
    }

    /// Calls `create` with new group ids until it fails with `OverLimit`. Returns the number of
    /// groups created.
    fn fill(&mut self, create: impl Fn(&mut World, String) -> Result<(), GroupError>) -> usize {
        let refused = (0..1_000).find(|_| {
            let group_id = format!("group-{:04}", self.request_count);
            is_over_limit(&create(self, group_id))
        });
        refused.expect("the tenant is refused")
    }
}

#[test]
fn a_tenant_at_its_memory_limit_can_use_its_groups_and_leaves_memory_for_others() {
    let mut world = limited();
    let fill = |world: &mut World| world.fill(|world, id| world.commit_to(&id, "t"));
    world.commit_to(GROUP, "t").unwrap();
    let groups = fill(&mut world);
    assert!((BYTES * 7 / 10..=BYTES * 3 / 4).contains(&world.used()[0]));
    world.fail_over();
    world.login("a");
    assert_eq!(fill(&mut world), 0, "the owners were stored");
    world.login("b");
    assert!(fill(&mut world).abs_diff(groups / 4) <= 2);

    world.login("a");
    assert!(is_over_limit(&world.commit_to(GROUP, "u")));
    assert_eq!(world.commit_to(GROUP, "t"), Ok(()));
    world.stable(&["m"]);
    assert_eq!(world.budget.take_refusals().len(), 2);

    for _ in 0..2 {
        world.advance(world.rules.offsets_retention_ms);
        world.coordinator.expire(world.now, &world.topics);
        world.settle();
    }
    assert_eq!(world.used(), [0, 0]);
    world.fail_over();
    assert_eq!(world.used(), [0, 0]);
}

#[test]
fn an_offset_commit_at_the_memory_limit_fails_only_for_offsets_that_need_more_memory() {
    let mut world = limited();
    world.commit_to(GROUP, "t").unwrap();
    world.budget = StateBudget::new(["stored", "active"], 1_000);
    world.fail_over();
    world.login("a");
    let mut request = commit_request(None, "u", 7);
    request.topics.extend(commit_request(None, "t", 7).topics);
    let token = world.commit(&request);
    let topics = world.committed(token).unwrap();
    assert!(is_over_limit(&topics[0].partitions[0].1));
    assert_eq!((world.offset("u"), world.offset("t")), (None, Some(7)));
}

#[test]
fn stored_groups_without_an_owner_are_loaded_even_beyond_the_memory_limit() {
    let mut world = World::new();
    for number in 0..1_000 {
        world.commit_to(&number.to_string(), "t").unwrap();
    }
    world.budget = StateBudget::new(["stored", "active"], BYTES);
    world.fail_over();
    world.login("a");
    assert!(world.used()[0] > BYTES);
    assert_eq!(world.commit_to("7", "t"), Ok(()));
    assert!(is_over_limit(&world.commit_to(GROUP, "t")));
}

#[test]
fn offset_commits_in_flight_count_against_the_memory_limit() {
    let mut world = limited();
    world.auto_commit = false;
    let mut request = commit_request(None, "t", 1);
    request.group_id = "g".repeat(30_000);
    let tokens = Vec::from_iter((0..100).map(|_| world.commit(&request)));
    assert!(is_over_limit(&world.committed(tokens[99])));
    assert!(world.appends.len() < 20);
}

#[test]
fn the_memory_of_members_is_charged_on_standby_coordinators_too() {
    let mut world = limited();
    let join = |world: &mut World, group_id: String| {
        let mut request = beat("m", 0, &Units::new(), &["t", "u"]);
        request.member.group_id = group_id;
        world.exchange(&request).map(drop)
    };
    join(&mut world, GROUP.to_owned()).unwrap();
    assert!(world.fill(join) > 10);
    assert_eq!(join(&mut world, GROUP.to_owned()), Ok(()), "a rejoin");
    let on_leader = world.used();
    world.coordinator.deactivate();
    assert_eq!(world.used(), on_leader);
    world.fail_over();
    assert_eq!(world.used(), on_leader);
    world.login("b");
    assert_eq!(join(&mut world, "other".to_owned()), Ok(()));
}

#[test]
fn pending_member_ids_count_against_the_memory_limit() {
    let mut world = limited();
    let ask = |world: &mut World, group_id: String| {
        let token = world.join(&JoinRequest {
            group_id,
            ..join_request(&"c".repeat(10_000))
        });
        world.joined(token).map(drop)
    };
    assert!(world.fill(ask) < 40);
    world.login("b");
    world.stable(&["m"]);
}

#[test]
fn transactional_offsets_count_against_the_memory_limit_until_their_marker() {
    let mut world = limited();
    world.commit_to(GROUP, "t").unwrap();
    let before = world.used();
    let record = world.log[0].clone();
    assert!(matches!(record, OffsetsRecord::Offset { .. }));
    world
        .coordinator
        .apply_transactional(world.now, ProducerId(1), record);
    assert!(world.used()[1] > before[1] + 1_000);
    world
        .coordinator
        .end_transaction(world.now, ProducerId(1), true);
    assert_eq!(world.used(), before);
}

#[test]
fn share_partitions_count_against_the_memory_limit() {
    let mut world = limited();
    let topic_id = world.topics.0["t"];
    let mut alter = |count| {
        let partitions = (0..count).map(PartitionIndex);
        let ids = partitions.map(|partition| PartitionId {
            topic_id,
            partition,
        });
        let offsets = ids.map(|id| (id, Some(Offset::ZERO))).collect();
        let token = world.token();
        world
            .coordinator
            .alter_share_offsets(world.now, GROUP, &offsets, &world.topics, token);
        world.settle();
        match world.replies.remove(&token) {
            Some(Reply::AlterShares(result)) => result,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(alter(1_000), Ok(()));
    assert!(is_over_limit(&alter(2_000)));
    assert_eq!(alter(1_000), Ok(()));
}

#[test]
fn streams_tasks_are_checked_against_the_memory_limit_before_they_are_assigned() {
    let topology = |topics: &[String]| {
        let subtopologies = topics.iter().enumerate().map(|(at, topic)| Subtopology {
            id: format!("{at:03}"),
            sources: [topic.clone()].into(),
            ..Subtopology::default()
        });
        Topology {
            epoch: 0,
            subtopologies: subtopologies.collect(),
        }
    };
    let twice = topology(&["t".to_owned(), "t".to_owned()]);
    assert!(twice.validate().is_err());

    let mut world = limited();
    let names = Vec::from_iter((0..100).map(|number| number.to_string()));
    names.iter().for_each(|name| world.topics.create(name));
    for (topics, fits) in [(100, false), (10, true)] {
        let mut member = beat("m", 0, &Units::new(), &[]).member;
        member.group_type = GroupType::Streams;
        let request = StreamsRequest {
            topology: Some(Arc::new(topology(&names[..topics]))),
            ..StreamsRequest::default()
        };
        let token = world.token();
        world
            .coordinator
            .streams_heartbeat(world.now, &member, &request, &world.topics, token);
        world.settle();
        let Some(Reply::Streams(result)) = world.replies.remove(&token) else {
            panic!("no response")
        };
        assert_eq!((result.is_ok(), is_over_limit(&result)), (fits, !fits));
    }
}

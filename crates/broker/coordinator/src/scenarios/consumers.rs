//! Consumer groups (KIP-848) with failed writes, timeouts and failovers.

use std::sync::Arc;

use crate::{
    Assigned, GenerationId, GroupError, GroupType, LEAVE_EPOCH, LeaveRequest, LeavingMember,
    MemberHeartbeat, MemberSettings, Membership, MembershipState, Pattern, Reply, ReplyToken,
    Subscription, TopicHeartbeat, Units,
};

use super::world::{
    AppendOutcome, GROUP, REBALANCE_MS, SESSION_MS, World, commit_request, join_request,
    sync_request,
};

/// Returns a heartbeat with all fields.
pub(super) fn beat(member_id: &str, epoch: i32, owned: &Units, topics: &[&str]) -> TopicHeartbeat {
    TopicHeartbeat {
        member: MemberHeartbeat {
            group_id: GROUP.to_owned(),
            group_type: GroupType::Consumer,
            member_id: member_id.to_owned(),
            epoch,
            rebalance_timeout_ms: Some(REBALANCE_MS),
            owned: Some(owned.clone()),
            is_full: true,
            settings: MemberSettings {
                session_timeout_ms: SESSION_MS,
                assignment_interval_ms: 0,
                size_max: 100,
            },
            ..MemberHeartbeat::default()
        },
        subscription: Subscription {
            topics: Some(Arc::new(topics.iter().map(ToString::to_string).collect())),
            ..Subscription::default()
        },
    }
}

/// A client's epoch and partitions.
type View = (i32, Units);
const NEW: View = (0, Units::new());

impl World {
    pub(super) fn send(&mut self, request: &TopicHeartbeat) -> ReplyToken {
        let token = self.token();
        self.coordinator
            .topic_heartbeat(self.now, request, &self.topics, token);
        self.settle();
        token
    }

    pub(super) fn exchange(&mut self, request: &TopicHeartbeat) -> Result<Assigned, GroupError> {
        let token = self.send(request);
        match self.replies.remove(&token) {
            Some(Reply::Assigned(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    fn beat(&mut self, member_id: &str, (epoch, owned): &View) -> View {
        let assigned = self
            .exchange(&beat(member_id, *epoch, owned, &["t"]))
            .unwrap();
        (assigned.epoch, assigned.units.unwrap_or_default())
    }

    fn consumers(&self) -> &Membership {
        self.coordinator
            .membership(GROUP, GroupType::Consumer)
            .unwrap()
    }

    /// Returns members `a`, which was just asked to revoke half of the partitions, and `b`.
    fn handover(&mut self) -> (View, View) {
        let a = self.beat("a", &NEW);
        let b = self.beat("b", &NEW);
        (self.beat("a", &a), b)
    }
}

#[test]
fn a_coordinator_failover_of_a_stable_group_changes_and_writes_nothing() {
    let mut world = World::new();
    let (a, b) = world.handover();
    let a = world.beat("a", &a);
    let b = world.beat("b", &b);
    world.beat("b", &b);
    let records = world.log.len();
    world.fail_over();
    assert_eq!((world.beat("a", &a), world.beat("b", &b)), (a, b));
    assert_eq!(
        (world.log.len(), world.consumers().state()),
        (records, MembershipState::Stable)
    );
}

#[test]
fn a_revocation_whose_write_failed_is_stored_before_the_partition_is_reassigned() {
    let mut world = World::new();
    let (a, b) = world.handover();
    world.auto_commit = false;
    world.send(&beat("a", a.0, &a.1, &["t"]));
    world.finish_append(AppendOutcome::Rejected);
    world.auto_commit = true;
    let b = world.beat("b", &b);
    world.fail_over();
    assert_eq!(b.1.len(), 5);
    assert_eq!(world.consumers().members()["b"].held(), b.1);
}

#[test]
fn a_member_that_heartbeats_but_does_not_revoke_its_partitions_is_removed() {
    let mut world = World::new();
    let a = world.beat("a", &NEW);
    let b = world.beat("b", &NEW);
    for _ in 0..REBALANCE_MS / 5_000 {
        world.beat("a", &a);
        assert_eq!(world.beat("b", &b).1.len(), 0);
        world.advance(5_000);
    }
    assert_eq!(world.beat("b", &b).1.len(), 10);
}

#[test]
fn several_lost_heartbeat_responses_do_not_fence_a_member() {
    let mut world = World::new();
    let a = world.beat("a", &NEW);
    for (other, epoch) in ["b", "c", "d"].into_iter().zip(3..) {
        world.send(&beat(other, 0, &NEW.1, &["u"]));
        assert_eq!(world.beat("a", &a), (epoch, a.1.clone()));
    }
}

/// KAFKA-19862 and KAFKA-17306: compaction hides records from a coordinator that is loading.
#[test]
fn a_log_with_any_single_record_missing_loads_with_one_owner_per_partition() {
    let mut world = World::new();
    let (a, b) = world.handover();
    world.beat("a", &a);
    world.beat("b", &b);
    let log = world.log.clone();
    for missing in 0..log.len() {
        world.log.clone_from(&log);
        world.log.remove(missing);
        world.fail_over();
        let held = Vec::from_iter(
            world
                .consumers()
                .members()
                .values()
                .flat_map(|member| member.held()),
        );
        assert_eq!(
            Units::from_iter(held.clone()).len(),
            held.len(),
            "{missing}"
        );
    }
}

#[test]
fn a_subscription_regex_is_resolved_again_after_a_metadata_change() {
    let mut world = World::new();
    let mut join = beat("a", 0, &NEW.1, &[]);
    join.subscription.pattern = Some(Pattern {
        regex: "x.*".to_owned(),
        ..Pattern::default()
    });
    let steady = beat("a", world.exchange(&join).unwrap().epoch, &NEW.1, &[]);
    assert!(world.exchange(&steady).is_ok());
    world.coordinator.reassign(world.now, 1, &world.topics);
    assert_eq!(
        world.exchange(&steady),
        Err(GroupError::StalePattern("x.*".to_owned()))
    );
}

#[test]
fn an_oversized_subscription_creates_no_group() {
    let mut world = World::new();
    let name = "x".repeat(world.rules.group_bytes_max);
    let result = world.exchange(&beat("a", 0, &NEW.1, &[&name]));
    assert!(matches!(result, Err(GroupError::InvalidRequest(_))));
    assert_eq!(world.coordinator.list().count(), 0);
}

#[test]
fn subscribed_offsets_expire_only_after_the_group_has_been_empty() {
    let mut world = World::with_rules(crate::GroupRules {
        offsets_retention_ms: 1_000,
        ..Default::default()
    });
    let (epoch, _) = world.beat("a", &NEW);
    for topic in ["t", "u"] {
        let mut request = commit_request(None, topic, 7);
        request.member_id = Some("a".to_owned());
        request.generation = Some(GenerationId(epoch));
        world.commit(&request);
    }
    for (ms, kept) in [(1_000, Some(7)), (SESSION_MS - 1, Some(7)), (1, None)] {
        world.advance(ms);
        world.coordinator.expire(world.now, &world.topics);
        world.settle();
        assert_eq!((world.offset("t"), world.offset("u")), (kept, None));
    }
    assert_eq!(world.coordinator.committed().groups().count(), 0);
}

#[test]
fn an_assignment_is_repeated_until_the_member_reports_it() {
    let mut world = World::new();
    let ((epoch, kept), _) = world.handover();
    let mut request = beat("a", epoch, &kept, &["t"]);
    request.member.is_full = false;
    request.member.owned = None;
    assert_eq!(
        world.exchange(&request).unwrap().units.as_ref(),
        Some(&kept)
    );
    request.member.owned = Some(kept);
    assert_eq!(world.exchange(&request).unwrap().units, None);
}

#[test]
fn sync_group_renews_the_session_of_a_classic_member() {
    let mut world = World::new();
    let a = world.beat("a", &NEW);
    let (member_id, token) = world.new_member("classic");
    world.advance(SESSION_MS - 1);
    world.sync(&sync_request(&world.joined(token).unwrap()));
    world.beat("a", &a);
    world.advance(SESSION_MS - 1);
    assert!(world.consumers().members().contains_key(&member_id));
}

#[test]
fn a_member_that_heartbeats_but_never_reports_its_assignment_is_removed() {
    let mut world = World::new();
    let (epoch, _) = world.beat("a", &NEW);
    let b = world.beat("b", &NEW);
    for _ in 0..REBALANCE_MS / 5_000 {
        world.beat("a", &(epoch, Units::new()));
        assert_eq!(world.beat("b", &b).1.len(), 0);
        world.advance(5_000);
    }
    assert_eq!(world.beat("b", &b).1.len(), 10);
}

#[test]
fn a_stale_report_of_owned_partitions_is_not_taken_for_a_revocation_after_a_failover() {
    let mut world = World::new();
    let a = world.beat("a", &NEW);
    let b = world.beat("b", &NEW);
    world.fail_over();
    assert_eq!(world.beat("a", &(a.0, Units::new())), a);
    let a = world.beat("a", &a);
    assert_eq!(world.beat("b", &b).1.len(), 0);
    world.beat("a", &a);
    assert_eq!(world.beat("b", &b).1.len(), 5);
}

#[test]
fn a_delayed_duplicate_join_does_not_make_a_member_report_its_assignment_again() {
    let mut world = World::new();
    let a = world.beat("a", &NEW);
    world.beat("a", &a);
    world.beat("a", &NEW);
    world.beat("b", &NEW);
    let mut request = beat("a", a.0, &a.1, &["t"]);
    request.member.owned = None;
    assert_eq!(world.exchange(&request).unwrap().units.unwrap().len(), 5);
}

#[test]
fn classic_generations_keep_increasing_after_the_group_was_a_consumer_group() {
    let mut world = World::new();
    let first = world.stable(&["a"]).remove(0);
    let leave = LeaveRequest {
        group_id: GROUP.to_owned(),
        members: vec![LeavingMember {
            member_id: Some(first.member_id),
            group_instance_id: None,
        }],
    };
    world.coordinator.leave(world.now, &leave).unwrap();
    world.beat("b", &NEW);
    world.beat("b", &(LEAVE_EPOCH, Units::new()));
    assert!(world.stable(&["c"])[0].generation.get() > first.generation.get());
}

#[test]
fn a_consumer_group_admits_no_member_while_it_is_being_deleted() {
    let mut world = World::new();
    world.beat("a", &NEW);
    world.beat("a", &(LEAVE_EPOCH, Units::new()));
    world.auto_commit = false;
    let token = world.token();
    world.coordinator.delete_group(world.now, GROUP, token);
    let unavailable = Some(GroupError::CoordinatorNotAvailable);
    let join = beat("b", 0, &Units::new(), &["t"]);
    assert_eq!(world.exchange(&join).err(), unavailable);
    let token = world.join(&join_request("c"));
    assert_eq!(world.joined(token).err(), unavailable);
    world.finish_append(AppendOutcome::Rejected);
    world.auto_commit = true;
    assert!(world.exchange(&join).is_ok());
}

//! The failover of a group coordinator. Broker 1 begins as the coordinator of all groups.

use ottla_coordinator::Now;
use ottla_coordinator_runtime::Runtime;
use ottla_coordinator_runtime::groups::{
    CommitPartition, CommitRequest, CommitTopic, FetchOffsetsRequest, FetchedTopic, GroupError,
    GroupsConfig, GroupsHandle, HeartbeatRequest, JoinGroup, JoinRequest, Joined, OFFSETS_TOPIC,
    Protocol, SyncRequest,
};
use ottla_mutants::Mutant;
use ottla_sim::{Cluster, Feature, MS, SECOND, Scenario};
use ottla_types::{MonotonicMs, PartitionIndex, WallClockMs};

pub(crate) const GROUP: &str = "scripted";

/// Returns a cluster whose only group members are those of the script.
pub(crate) fn with_coordinators() -> Scenario {
    Scenario::default().with(Feature::Groups).tune(|params| {
        params.partitions = 2;
        params.groups.as_mut().unwrap().members = 0;
    })
}

/// Moves the coordinator, and gives it time to load.
pub(crate) fn move_to(cluster: &mut Cluster, broker: i32) {
    cluster.elect(cluster.partition_of(OFFSETS_TOPIC), broker);
    cluster.run_for(200 * MS);
}

pub(crate) fn commit_request(
    partition: i32,
    offset: i64,
    member: Option<&Joined>,
) -> CommitRequest {
    let partitions = vec![CommitPartition {
        partition: PartitionIndex(partition),
        offset,
        leader_epoch: None,
        metadata: String::new(),
    }];
    CommitRequest {
        group_id: GROUP.to_owned(),
        generation: member.map(|member| member.generation),
        member_id: member.map(|member| member.member_id.clone()),
        group_instance_id: None,
        member_epoch_supported: true,
        retention_ms: None,
        topics: vec![CommitTopic {
            name: "t".to_owned(),
            partitions,
        }],
    }
}

pub(crate) fn commit(
    cluster: &mut Cluster,
    broker: i32,
    offset: i64,
    member: Option<&Joined>,
) -> Result<(), GroupError> {
    cluster.call_groups(broker, commit_request(0, offset, member))?[0].partitions[0]
        .1
        .clone()
}

pub(crate) fn offset_request() -> FetchOffsetsRequest {
    FetchOffsetsRequest {
        group_id: GROUP.to_owned(),
        member: None,
        topics: Some(vec![("t".to_owned(), vec![PartitionIndex(0)])]),
        require_stable: true,
    }
}

fn offset_in(response: Vec<FetchedTopic>) -> Option<i64> {
    Some(response[0].partitions[0].committed.as_ref()?.offset)
}

pub(crate) fn committed(cluster: &mut Cluster, broker: i32) -> Result<Option<i64>, GroupError> {
    cluster.call_groups(broker, offset_request()).map(offset_in)
}

pub(crate) fn join_request(group_id: &str) -> JoinGroup {
    JoinGroup::new(JoinRequest {
        group_id: group_id.to_owned(),
        member_id: None,
        group_instance_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: Some(2_000),
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: vec![0; 6].into(),
        }],
        member_id_required: false,
        skip_assignment_supported: true,
    })
}

fn sync_request(member: &Joined) -> SyncRequest {
    SyncRequest {
        group_id: GROUP.to_owned(),
        generation: Some(member.generation),
        member_id: member.member_id.clone(),
        group_instance_id: None,
        protocol_type: None,
        protocol: None,
        assignments: vec![(member.member_id.clone(), "assigned".into())],
    }
}

fn join(cluster: &mut Cluster) -> Joined {
    let member = cluster.call_groups(1, join_request(GROUP)).unwrap();
    cluster.call_groups(1, sync_request(&member)).unwrap();
    member
}

fn heartbeat(cluster: &mut Cluster, broker: i32, member: &Joined) -> Result<(), GroupError> {
    let request = HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation: Some(member.generation),
        member_id: member.member_id.clone(),
        group_instance_id: None,
    };
    cluster.call_groups(broker, request)
}

/// Commits offset 5, and moves the coordinator to broker 2 before that broker can know that the
/// offset's record is below the high watermark.
fn move_while_the_log_is_unsettled(cluster: &mut Cluster, member: &Joined) {
    cluster.delay_syncs(3, 0, 200 * MS);
    let response = cluster.send_to_groups(1, commit_request(0, 5, Some(member)));
    cluster.run_for(100 * MS);
    cluster.cut_link(1, 2);
    cluster.wait(response).unwrap();
    cluster.repair_disk(3, 0);
    move_to(cluster, 2);
}

#[test]
fn a_group_member_and_its_offsets_survive_a_coordinator_failover() {
    with_coordinators().run(|cluster| {
        let member = join(cluster);
        commit(cluster, 1, 77, Some(&member)).unwrap();
        assert_eq!(committed(cluster, 2), Err(GroupError::NotCoordinator));
        move_to(cluster, 2);
        assert_eq!(committed(cluster, 2), Ok(Some(77)));
        assert_eq!(heartbeat(cluster, 2, &member), Ok(()));
        commit(cluster, 2, 78, Some(&member)).unwrap();
        assert_eq!(
            heartbeat(cluster, 1, &member),
            Err(GroupError::NotCoordinator)
        );
        move_to(cluster, 1);
        assert_eq!(committed(cluster, 1), Ok(Some(78)));
    });
}

#[test]
fn an_offset_commit_is_acknowledged_only_once_it_is_replicated() {
    with_coordinators()
        .catches(Mutant::CommitBeforeReplication)
        .run(|cluster| {
            commit(cluster, 1, 1, None).unwrap();
            cluster.isolate(1);
            assert!(commit(cluster, 1, 2, None).is_err());
        });
}

#[test]
fn a_member_that_misses_a_rebalance_loses_its_partitions() {
    with_coordinators()
        .catches(Mutant::RevokedKept)
        .run(|cluster| {
            let silent = join(cluster);
            join(cluster);
            assert_eq!(
                heartbeat(cluster, 1, &silent),
                Err(GroupError::UnknownMemberId)
            );
            assert_eq!(
                commit(cluster, 1, 1, Some(&silent)),
                Err(GroupError::UnknownMemberId)
            );
        });
}

#[test]
fn a_pending_join_group_request_fails_when_the_coordinator_moves() {
    with_coordinators().run(|cluster| {
        join(cluster);
        let mut waiting = cluster.send_to_groups(1, join_request(GROUP));
        assert_eq!(cluster.wait_at_most(100 * MS, &mut waiting), None);
        move_to(cluster, 2);
        assert_eq!(cluster.wait(waiting), Err(GroupError::NotCoordinator));
    });
}

#[test]
fn a_new_coordinator_serves_no_offsets_until_it_has_loaded() {
    with_coordinators()
        .catches(Mutant::AnswerBeforeLoaded)
        .run(|cluster| {
            let member = join(cluster);
            move_while_the_log_is_unsettled(cluster, &member);
            assert_eq!(
                committed(cluster, 2),
                Err(GroupError::CoordinatorLoadInProgress)
            );
            let waiting = cluster.send_to_groups(2, offset_request());
            cluster.kill(1);
            assert_eq!(cluster.wait(waiting).map(offset_in), Ok(Some(5)));
        });
}

#[test]
fn a_coordinator_that_is_isolated_while_it_loads_accepts_no_heartbeat() {
    with_coordinators().run(|cluster| {
        let member = join(cluster);
        move_while_the_log_is_unsettled(cluster, &member);
        cluster.isolate(2);
        move_to(cluster, 1);
        assert_eq!(
            heartbeat(cluster, 2, &member),
            Err(GroupError::NotCoordinator)
        );
    });
}

#[test]
fn a_deposed_coordinator_completes_no_request_from_its_stale_state() {
    with_coordinators().run(|cluster| {
        let member = join(cluster);
        commit(cluster, 1, 5, Some(&member)).unwrap();
        cluster.withhold_metadata(1);
        move_to(cluster, 2);
        assert_eq!(committed(cluster, 1), Err(GroupError::NotCoordinator));
        assert_eq!(
            heartbeat(cluster, 1, &member),
            Err(GroupError::NotCoordinator)
        );
        assert_eq!(
            cluster.call_groups(1, sync_request(&member)),
            Err(GroupError::NotCoordinator)
        );
    });
}

#[test]
fn all_pending_requests_at_an_isolated_coordinator_fail_at_the_same_time() {
    with_coordinators().run(|cluster| {
        join(cluster);
        cluster.isolate(1);
        let first = cluster.send_to_groups(1, offset_request());
        cluster.run_for(100 * MS);
        let second = cluster.send_to_groups(1, offset_request());
        assert!(cluster.wait(first).is_err());
        assert!(matches!(
            cluster.wait_at_most(200 * MS, second),
            Some(Err(_))
        ));
    });
}

#[test]
fn an_isolated_coordinator_expires_no_member() {
    with_coordinators().run(|cluster| {
        let log = cluster.partition_of(OFFSETS_TOPIC);
        join(cluster);
        let end = cluster.replica(1, log).log_end_offset;
        cluster.isolate(1);
        cluster.run_for(14 * SECOND);
        assert_eq!(cluster.replica(1, log).log_end_offset, end);
        assert!(cluster.replica(2, log).log_end_offset > end);
    });
}

#[test]
fn the_offsets_of_busy_members_survive_repeated_failovers_and_a_restart_of_all() {
    Scenario::default().with(Feature::Groups).run(|cluster| {
        for broker in [2, 3, 1, 2, 3, 1] {
            move_to(cluster, broker);
        }
        assert!(cluster.count("an offset was committed") > 0);
        for broker in 1..=3 {
            cluster.kill(broker);
        }
    });
}

#[test]
fn a_loading_coordinator_accepts_heartbeats_and_keeps_a_commit_waiting() {
    with_coordinators().run(|cluster| {
        let member = join(cluster);
        move_while_the_log_is_unsettled(cluster, &member);
        assert_eq!(heartbeat(cluster, 2, &member), Ok(()));
        let groups = cluster.groups(2);
        assert_eq!(
            cluster.wait(groups.list(|_| true)),
            Err(GroupError::CoordinatorLoadInProgress)
        );
        let waiting = cluster.send_to_groups(2, commit_request(0, 6, Some(&member)));
        cluster.kill(1);
        cluster.wait(waiting).unwrap();
        assert_eq!(committed(cluster, 2), Ok(Some(6)));
    });
}

#[test]
fn an_empty_group_id_is_invalid_also_on_a_broker_that_is_not_its_coordinator() {
    with_coordinators().run(|cluster| {
        assert_eq!(
            cluster.call_groups(2, join_request("")),
            Err(GroupError::InvalidGroupId)
        );
    });
}

#[test]
fn find_coordinator_creates_the_offsets_topic_unless_brokers_or_controllers_are_missing() {
    Scenario::default().run(|cluster| {
        let find = |cluster: &mut Cluster, brokers_expected| {
            let config = GroupsConfig {
                brokers_expected,
                offsets_topic_partitions: 1,
                ..GroupsConfig::default()
            };
            let now = Now {
                monotonic: MonotonicMs(0),
                wall: WallClockMs(0),
                uncertainty_ms: 0,
            };
            let runtime = Runtime::on_broker(&cluster.broker(1), config, now);
            let (groups, _) = GroupsHandle::new(cluster.broker(1), &runtime);
            let lookup = groups.find_coordinator(GROUP, cluster.deadline(1, 60 * SECOND));
            cluster
                .wait_at_most(SECOND, lookup)
                .expect("a lookup does not block its connection")
        };
        assert_eq!(find(cluster, 4), Err(GroupError::CoordinatorNotAvailable));
        assert!(cluster.image().topic(OFFSETS_TOPIC).is_none());
        cluster.stop_controllers();
        assert_eq!(find(cluster, 3), Err(GroupError::CoordinatorNotAvailable));
        cluster.start_controllers();
        cluster.run_for(SECOND);
        let found = find(cluster, 3).unwrap();
        assert_eq!(
            cluster.leader(cluster.partition_of(OFFSETS_TOPIC)),
            Some(found.get())
        );
    });
}

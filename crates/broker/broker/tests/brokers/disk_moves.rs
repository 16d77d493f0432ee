//! Tests of moves between the disks of a running broker (S-40).

use crate::disk_faults::{ONE, Rig, has_path};
use crate::support::cluster::{entry, soon, wait_for};
use ottla_broker::{Acks, MoveError};
use ottla_metadata::{AlterConfigOp, Command, ConfigAlteration, ConfigResource, Reassignment};
use ottla_storage::{Files, testing::Faults};
use ottla_types::BrokerId;

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

async fn configure(rig: &Rig, key: &str, value: &str) {
    let alteration = ConfigAlteration {
        resource: ConfigResource::Broker(ONE),
        ops: vec![(key.to_owned(), AlterConfigOp::Set(value.to_owned()))],
    };
    let command = Command::AlterConfigs {
        alterations: vec![alteration],
        validate_only: false,
    };
    let (index, _) = rig.cluster.controller.apply(command);
    assert!(rig.cluster.handle(1).wait_for_image(index, soon()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s40_leader_and_follower_move_under_load_without_an_error_or_isr_change() {
    let rig = Rig::start().await;
    for (name, replicas) in [("led", [1, 2]), ("followed", [2, 1])] {
        let id = rig.create(name, &replicas, "/a").await;
        let (before, leader) = (rig.record(id), rig.cluster.leader(id).await);
        let send = |sequence: i32| {
            let batch = entry(id, &sequence.to_string(), Some((7, 0, sequence)));
            leader.produce(vec![batch], Acks::All, soon())
        };
        let (mut sent, deadline) = (0, soon());
        for path in ["/b", "/a", "/b"] {
            rig.cluster.handle(1).move_replica(name, 0, path).unwrap();
            let mut is_moved = false;
            while !is_moved {
                assert!(tokio::time::Instant::now() < deadline);
                is_moved = rig.path_of(id).as_deref() == Some(path);
                for pending in [send(sent), send(sent + 1), send(sent + 2)] {
                    pending.await.remove(0).unwrap();
                }
                sent += 3;
            }
        }
        assert_eq!(rig.record(id), before);
        if name == "followed" {
            rig.cluster.wait_in_sync(id, 2).await;
            continue;
        }
        send(sent - 1).await.remove(0).unwrap();
        let expected = Vec::from_iter((0..sent).map(|number| number.to_string()));
        assert_eq!(
            rig.values(id).await[1..],
            expected,
            "a retry is not stored twice"
        );
    }
    wait_for("the removal of the sources", || !has_path(&rig.a, "ed-0")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_move_is_listed_survives_a_restart_and_ends_with_its_reason() {
    let mut rig = Rig::start().await;
    let [resumed, cancelled, deleted] = [
        rig.create("resumed", &[1], "/a").await,
        rig.create("cancelled", &[1], "/a").await,
        rig.create("deleted", &[1], "/a").await,
    ];
    configure(&rig, RATE, "1").await;
    for name in ["resumed", "cancelled", "deleted"] {
        rig.cluster.handle(1).move_replica(name, 0, "/b").unwrap();
    }
    let future = |rig: &Rig, id| {
        rig.cluster
            .handle(1)
            .replica_location(id)
            .and_then(|(_, future)| future)
    };
    wait_for("the first bytes", || has_path(&rig.b, "-future/")).await;
    // The mover can begin the first move before it sees the others, and only a copy resumes a move.
    wait_for("the three copies", || {
        let entries = rig.b.list("/b".as_ref()).unwrap();
        let names = entries.iter().map(|entry| &entry.name);
        names.filter(|name| name.ends_with("-future")).count() == 3
    })
    .await;
    assert_eq!(rig.cluster.handle(1).list_strays().await.unwrap(), []);
    let listed = future(&rig, resumed).unwrap();
    assert_eq!((listed.log_dir, listed.offset_lag), (1, 1));
    let (a, b) = (rig.a.clone(), rig.b.clone());
    rig.restart(&[("/a", &a), ("/b", &b)]).await;
    let all = [resumed, cancelled, deleted];
    wait_for("the moves to resume", || {
        all.iter().all(|id| future(&rig, *id).is_some())
    })
    .await;

    rig.cluster
        .handle(1)
        .move_replica("cancelled", 0, "/a")
        .unwrap();
    rig.cluster.delete_topic(deleted.topic_id).await;
    configure(&rig, RATE, "1000000").await;
    wait_for("the move", || rig.path_of(resumed).as_deref() == Some("/b")).await;
    wait_for("the cleanup", || {
        !has_path(&b, "-future") && !has_path(&b, "deleted")
    })
    .await;
    assert_eq!(rig.path_of(cancelled).as_deref(), Some("/a"));
    assert_eq!(rig.values(resumed).await, ["first"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cordoned_directory_gets_nothing_and_an_unwritten_log_can_move() {
    let rig = Rig::start().await;
    let broker = rig.cluster.handle(1);
    configure(&rig, "cordoned.log.dirs", "/b").await;
    rig.cluster.create_topic("new", 4, 2, &[]).await;
    wait_for("the replicas", || broker.local_partitions().len() == 4).await;
    let ids = broker.local_partitions();
    assert!(ids.iter().all(|id| broker.log_dir_of(*id) == Some(0)));
    assert_eq!(
        broker.move_replica("new", 0, "/b"),
        Err(MoveError::Cordoned)
    );
    assert_eq!(
        broker.move_replica("new", 0, "/a/"),
        Err(MoveError::UnknownDirectory)
    );
    assert_eq!(
        broker.move_replica("new", 9, "/a"),
        Err(MoveError::UnknownPartition)
    );
    configure(&rig, "cordoned.log.dirs", "").await;
    broker.move_replica("new", 0, "/b").unwrap();
    wait_for("the move", || broker.log_dir_of(ids[0]) == Some(1)).await;
    rig.cluster.produce_all(ids[0], "first").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_does_not_fit_is_given_up_and_refused() {
    let rig = Rig::start().await;
    let (id, broker) = (rig.create("large", &[1], "/a").await, rig.cluster.handle(1));
    for _ in 0..10 {
        rig.cluster.produce_all(id, &"x".repeat(1_000)).await;
    }
    configure(&rig, RATE, "1").await;
    broker.move_replica("large", 0, "/b").unwrap();
    wait_for("the first bytes", || has_path(&rig.b, "-future/")).await;
    rig.b.set_faults(Faults {
        space_left: Some(5_000),
        ..Faults::default()
    });
    wait_for("the end of the move", || !has_path(&rig.b, "-future")).await;
    assert_eq!(
        broker.move_replica("large", 0, "/b"),
        Err(MoveError::Storage)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s20_a_copy_is_kept_while_its_source_is_absent() {
    let mut rig = Rig::start().await;
    let only = rig.create("only", &[1], "/a").await;
    rig.create("shared", &[1, 2], "/a").await;
    configure(&rig, RATE, "1").await;
    let (a, b) = (rig.a.clone(), rig.b.clone());
    let has_copy = |name: &str| has_path(&b, &format!("{name}-0."));
    for name in ["only", "shared"] {
        rig.cluster.handle(1).move_replica(name, 0, "/b").unwrap();
        wait_for("the copy", || has_copy(name)).await;
    }
    rig.restart(&[("/b", &b)]).await;
    wait_for("the rebuilt replica to replace its copy", || {
        has_path(&b, "shared-0/") && !has_copy("shared")
    })
    .await;
    assert!(has_copy("only"));
    let strays = rig.cluster.handle(1).list_strays().await.unwrap();
    let listed = Vec::from_iter(strays.iter().map(|stray| stray.topic_id));
    assert_eq!(listed, [Some(only.topic_id)]);
    configure(&rig, RATE, "1000000").await;
    rig.restart(&[("/a", &a), ("/b", &b)]).await;
    wait_for("the move", || rig.path_of(only).as_deref() == Some("/b")).await;
    assert_eq!(rig.values(only).await, ["first"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassigned_replicas_go_to_the_disk_with_most_space() {
    let rig = Rig::start().await;
    let broker = rig.cluster.handle(1);
    rig.a.set_faults(Faults {
        space_left: Some(1 << 39),
        ..Faults::default()
    });
    let is_measured = || broker.log_dirs()[0].usable_bytes < Some(1 << 40);
    wait_for("the measurement", is_measured).await;
    for name in ["one", "two", "three"] {
        let id = rig.create_on(name, &[2]).await;
        let reassignments = vec![Reassignment {
            topic: name.to_owned(),
            partition: id.partition,
            replicas: Some(vec![BrokerId(2), ONE]),
        }];
        (rig.cluster.controller).apply(Command::AlterPartitionReassignments {
            reassignments,
            allow_replication_factor_change: true,
        });
        wait_for("the replica", || rig.path_of(id).is_some()).await;
        assert_eq!(rig.path_of(id).as_deref(), Some("/b"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_with_too_many_segments_is_not_moved() {
    let rig = Rig::start().await;
    let (id, broker) = (rig.create("many", &[1], "/a").await, rig.cluster.handle(1));
    for _ in 0..101 {
        rig.cluster.produce_all(id, &"x".repeat(1_500)).await;
    }
    broker.move_replica("many", 0, "/b").unwrap();
    let has_ended = || {
        broker
            .replica_location(id)
            .is_some_and(|(_, future)| future.is_none())
    };
    wait_for("the end of the move", has_ended).await;
    assert_eq!(rig.path_of(id).as_deref(), Some("/a"));
}

//! Tests of a broker that loses one of its two disks (P-60, P-61).

use std::collections::BTreeMap;

use crate::support::cluster::{Cluster, partition, read_all, soon, wait_for};
use ottla_broker::Reader;
use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, CreateTopic, DeleteDelay,
    DeleteTopic, ElectLeaders, ElectionKind, PartitionRecord, Reassignment, TopicRef,
};
use ottla_storage::testing::{Faults, MemFiles};
use ottla_types::{BrokerId, PartitionId, TopicId, WallClockMs};

pub(crate) const ONE: BrokerId = BrokerId(1);

/// Broker 1 on `/a` and `/b`, and broker 2 on one disk.
pub(crate) struct Rig {
    pub(crate) cluster: Cluster,
    pub(crate) a: MemFiles,
    pub(crate) b: MemFiles,
}

impl Rig {
    pub(crate) async fn start() -> Rig {
        Rig::start_on(2).await
    }

    /// Gives broker 1 only the first `count` of its disks.
    async fn start_on(count: usize) -> Rig {
        let [a, b, other] = [1, 2, 3].map(MemFiles::with_seed);
        let mut rig = Rig {
            cluster: Cluster::start(0).await,
            a,
            b,
        };
        rig.cluster.start_on_disks(2, &[("/data", &other)]).await;
        rig.restart(&[("/a", &rig.a.clone()), ("/b", &rig.b.clone())][..count])
            .await;
        rig.cluster.wait_running(2).await;
        rig
    }

    pub(crate) async fn restart(&mut self, disks: &[(&'static str, &MemFiles)]) {
        self.cluster.start_on_disks(1, disks).await;
        self.cluster.wait_running(1).await;
    }

    /// Creates a topic with one partition and one record, whose replica on broker 1 is at `path`.
    pub(crate) async fn create(&self, name: &str, replicas: &[i32], path: &str) -> PartitionId {
        self.cluster
            .handle(1)
            .move_replica(name, 0, path)
            .unwrap_err();
        let id = self.create_on(name, replicas).await;
        assert_eq!(self.path_of(id).as_deref(), Some(path));
        id
    }

    pub(crate) async fn create_on(&self, name: &str, replicas: &[i32]) -> PartitionId {
        let id = self.assign(name, replicas);
        self.cluster.produce_all(id, "first").await;
        self.cluster.wait_in_sync(id, replicas.len()).await;
        id
    }

    /// Creates a topic with one partition in the metadata.
    pub(crate) fn assign(&self, name: &str, replicas: &[i32]) -> PartitionId {
        let topic_id = TopicId::new(uuid::Uuid::new_v4()).unwrap();
        let configs = [("min.insync.replicas", "1"), ("segment.bytes", "2000")];
        let topics = vec![CreateTopic {
            name: name.to_owned(),
            topic_id,
            partitions: None,
            replication_factor: None,
            assignments: BTreeMap::from([(0, replicas.iter().copied().map(BrokerId).collect())]),
            configs: configs
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            seed: 0,
            owner: String::new(),
        }];
        (self.cluster.controller).apply(Command::CreateTopics {
            topics,
            validate_only: false,
        });
        partition(topic_id, 0)
    }

    pub(crate) fn path_of(&self, id: PartitionId) -> Option<String> {
        let dir = self.cluster.handle(1).partition_dir(id)?;
        Some(dir.parent()?.display().to_string())
    }

    pub(crate) fn record(&self, id: PartitionId) -> PartitionRecord {
        self.cluster
            .controller
            .image()
            .partition(id)
            .cloned()
            .unwrap()
    }

    pub(crate) async fn values(&self, id: PartitionId) -> Vec<String> {
        read_all(
            &self.cluster.leader(id).await,
            id,
            Reader::Consumer { rack: None },
        )
        .await
    }

    pub(crate) async fn wait_rebuilt(&self, id: PartitionId) {
        wait_for("the rebuild", || self.path_of(id).as_deref() == Some("/a")).await;
        self.cluster.wait_in_sync(id, 2).await;
    }
}

pub(crate) fn has_path(disk: &MemFiles, part: &str) -> bool {
    (disk.paths("/".as_ref()).iter()).any(|path| path.to_string_lossy().contains(part))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p60_a_failed_disk_is_replaced_by_the_other_and_loses_when_it_returns() {
    let mut rig = Rig::start().await;
    let healthy = rig.create("healthy", &[1, 2], "/a").await;
    let shared = rig.create("shared", &[1, 2], "/b").await;
    let only = rig.create("only", &[1], "/b").await;
    let before = rig.record(healthy);
    rig.b.set_faults(Faults {
        fail_writes: true,
        ..Faults::default()
    });
    rig.cluster.produce_all(shared, "second").await;
    rig.wait_rebuilt(shared).await;
    assert_eq!(rig.record(healthy), before);
    assert!(rig.cluster.handle(1).is_ready());
    assert!(rig.record(only).leader().is_none() && !has_path(&rig.a, "only-0"));

    // Broker 1 alone gets this record, so its rebuilt log must win.
    rig.cluster.stop(2).await;
    rig.cluster.produce_all(shared, "third").await;
    let (a, b) = (rig.a.clone(), rig.b.after_kill());
    rig.restart(&[("/b", &b), ("/a", &a)]).await;
    assert_eq!(rig.values(shared).await, ["first", "second", "third"]);
    assert_eq!(rig.values(only).await, ["first"]);
    let strays = rig.cluster.handle(1).list_strays().await.unwrap();
    assert_eq!(
        Vec::from_iter(strays.iter().map(|stray| &stray.topic)),
        ["shared"]
    );
    assert!(has_path(&b, "-stray/"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p60_only_the_replicas_that_fit_are_rebuilt() {
    let mut rig = Rig::start().await;
    let mut ids = Vec::new();
    for name in ["one", "two", "three"] {
        ids.push(rig.create(name, &[2, 1], "/b").await);
    }
    // The disk has 1,024 GiB, so two are below its limit of 80%.
    rig.cluster.controller.set_partition_bytes(400 << 30);
    // A leader without new metadata keeps them out of the ISR, so their copies do not end.
    rig.cluster.stop(1).await;
    rig.cluster.controller.mute(Some(BrokerId(2)));
    rig.restart(&[("/a", &rig.a.clone())]).await;
    let rebuilding = || ids.iter().filter_map(|id| rig.path_of(*id)).count();
    wait_for("the new logs", || rebuilding() >= 2).await;
    let offline = ids.iter().filter(|id| rig.record(**id).is_offline_on(ONE));
    assert_eq!(offline.count(), 1);
    // They take no space in truth, so the third follows once they are complete.
    rig.cluster.controller.mute(None);
    for id in &ids {
        rig.wait_rebuilt(*id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p61_a_dropped_empty_or_unreadable_directory_makes_no_empty_leader() {
    let mut rig = Rig::start().await;
    let healthy = rig.create("healthy", &[1], "/a").await;
    let shared = rig.create("shared", &[1, 2], "/b").await;
    let only = rig.create("only", &[1], "/b").await;
    let (a, b, empty) = (rig.a.clone(), rig.b.clone(), MemFiles::with_seed(9));
    let broken = MemFiles::new();
    broken.set_faults(Faults {
        fail_writes: true,
        ..Faults::default()
    });
    for disks in [
        &[("/a", &a)][..],
        &[("/a", &a), ("/b", &empty)],
        &[("/b", &broken), ("/a", &a)],
    ] {
        rig.restart(disks).await;
        assert_eq!(rig.values(healthy).await, ["first"]);
        rig.wait_rebuilt(shared).await;
        assert!(rig.record(only).leader().is_none());
        assert!(!has_path(&a, "only-0") && !has_path(&empty, "only-0"));
    }
    assert!(rig.cluster.handle(1).log_dirs()[1].failed);
    rig.restart(&[("/a", &a), ("/b", &b)]).await;
    assert_eq!(rig.values(only).await, ["first"]);
    assert_eq!(rig.record(only).last_unclean_epoch(), None);

    rig.restart(&[("/a", &a)]).await;
    let partitions = Some(vec![("only".to_owned(), only.partition)]);
    let request = ElectLeaders {
        kind: ElectionKind::Unclean,
        partitions,
    };
    rig.cluster
        .controller
        .apply(Command::ElectLeaders { request });
    assert_eq!(rig.values(only).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p60_a_full_disk_gives_up_only_its_own_leaderships() {
    let rig = Rig::start().await;
    let healthy = rig.create("healthy", &[1, 2], "/a").await;
    let full = rig.create("full", &[1, 2], "/b").await;
    rig.b.set_faults(Faults {
        space_left: Some(0),
        ..Faults::default()
    });
    rig.cluster.produce_all(full, "second").await;
    assert_eq!(
        [healthy, full].map(|id| rig.record(id).leader()),
        [Some(ONE), Some(BrokerId(2))]
    );
    assert!(!rig.cluster.controller.image().brokers[&ONE].no_space);
    rig.b.set_faults(Faults::default());
    wait_for("the end of the mark", || {
        rig.record(full).disk_faults().next().is_none()
    })
    .await;
    rig.cluster.wait_in_sync(full, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r26_a_directory_that_returns_next_to_its_empty_replacement_keeps_its_logs() {
    let mut rig = Rig::start_on(1).await;
    let only = rig.create("only", &[1], "/a").await;
    let (a, empty) = (rig.a.clone(), MemFiles::with_seed(9));
    rig.restart(&[("/a", &a)]).await;
    assert_eq!(rig.values(only).await, ["first"]);
    rig.restart(&[("/x", &empty)]).await;
    wait_for("the empty log", || has_path(&empty, "only-0")).await;
    rig.restart(&[("/x", &empty), ("/a", &a)]).await;
    assert_eq!(rig.values(only).await, ["first"]);
    assert!(!has_path(&a, "-stray"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p39_a_retained_log_that_missed_an_undelete_becomes_a_stray() {
    let mut rig = Rig::start().await;
    let id = rig.create("back", &[2, 1], "/b").await;
    let (a, b) = (rig.a.clone(), rig.b.clone());
    let topics = vec![DeleteTopic {
        topic: TopicRef::Id(id.topic_id),
        delay: Some(DeleteDelay {
            deleted_at: WallClockMs(0),
            is_confirmed: false,
            delay_ms: 1 << 50,
            requester: 0,
        }),
    }];
    (rig.cluster.controller).apply(Command::DeleteTopics { topics });
    wait_for("the deletion", || has_path(&b, "-retained")).await;
    rig.restart(&[("/a", &a)]).await;
    let deletion = rig.cluster.controller.image().retained_topics[&id.topic_id].deletion;
    let logs = rig.cluster.handle(2).intact_logs(deletion, soon()).await;
    let logs = vec![logs.unwrap()];
    (rig.cluster.controller).apply(Command::UndeleteTopic(deletion, logs));
    rig.wait_rebuilt(id).await;
    rig.restart(&[("/b", &b), ("/a", &a)]).await;
    wait_for("the stray", || {
        has_path(&b, "-stray") && !has_path(&b, "-retained")
    })
    .await;
    assert_eq!(rig.path_of(id).as_deref(), Some("/a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p60_a_disk_is_reported_while_a_shard_is_blocked() {
    let rig = Rig::start().await;
    let id = rig.create("led", &[1, 2], "/a").await;
    // The switch of a move syncs its source on the shard.
    rig.a.set_faults(Faults {
        hold_syncs: true,
        ..Faults::default()
    });
    rig.cluster.handle(1).move_replica("led", 0, "/b").unwrap();
    wait_for("the switch", || has_path(&rig.a, "moving.tmp")).await;
    wait_for("the mark", || rig.record(id).disk_fault(ONE).is_some()).await;
    assert_eq!(rig.record(id).leader(), Some(BrokerId(2)));
    rig.a.set_faults(Faults::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn p60_a_disk_that_stays_stalled_is_replaced_unless_it_has_a_last_copy() {
    let rig = Rig::start().await;
    let shared = rig.create("shared", &[2, 1], "/b").await;
    let only = rig.create("only", &[1], "/b").await;
    let delay = AlterConfigOp::Set("0".to_owned());
    let alterations = vec![ConfigAlteration {
        resource: ConfigResource::ClusterDefault,
        ops: vec![("ottla.balancer.repair.delay.ms".to_owned(), delay)],
    }];
    (rig.cluster.controller).apply(Command::AlterConfigs {
        alterations,
        validate_only: false,
    });
    rig.b.set_faults(Faults {
        hold_syncs: true,
        ..Faults::default()
    });
    rig.cluster.produce_all(shared, "second").await;
    let is_marked = || rig.record(only).disk_fault(ONE).is_some();
    let broker = rig.cluster.handle(1);
    wait_for("the stall", || is_marked() && broker.log_dirs()[1].stalled).await;
    assert!(!broker.log_dirs()[1].failed);
    broker.move_replica("only", 0, "/a").unwrap();
    let has_ended = || (broker.replica_location(only)).is_some_and(|(_, future)| future.is_none());
    wait_for("the end of the move", has_ended).await;
    assert_eq!(rig.path_of(only).as_deref(), Some("/b"));
    let reassignments = vec![Reassignment {
        topic: "only".to_owned(),
        partition: only.partition,
        replicas: Some(vec![BrokerId(2), ONE]),
    }];
    (rig.cluster.controller).apply(Command::AlterPartitionReassignments {
        reassignments,
        allow_replication_factor_change: true,
    });
    rig.wait_rebuilt(shared).await;
    rig.b.set_faults(Faults::default());
}

//! Tests of a broker that loses one of its two disks (guarantees `disk-failure-isolation`,
//! `stale-disks-detected`).

use std::collections::BTreeMap;

use crate::support::cluster::{Cluster, partition, read_all, wait_for};
use ottla_broker::Reader;
use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, CreateTopic, PartitionRecord,
    Reassignment,
};
use ottla_storage::testing::{Faults, MemFiles};
use ottla_types::{BrokerId, PartitionId, TopicId};

pub(crate) const ONE: BrokerId = BrokerId(1);

/// Broker 1 on `/a` and `/b`, and broker 2 on one disk.
pub(crate) struct Rig {
    pub(crate) cluster: Cluster,
    pub(crate) a: MemFiles,
    pub(crate) b: MemFiles,
}

impl Rig {
    pub(crate) async fn start() -> Rig {
        let [a, b, other] = [1, 2, 3].map(MemFiles::with_seed);
        let mut rig = Rig {
            cluster: Cluster::start(0).await,
            a,
            b,
        };
        rig.cluster.start_on_disks(2, &[("/data", &other)]).await;
        rig.restart(&[("/a", &rig.a.clone()), ("/b", &rig.b.clone())])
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
        self.cluster.controller.apply(Command::CreateTopics {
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
    disk.paths("/".as_ref())
        .iter()
        .any(|path| path.to_string_lossy().contains(part))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_replicas_that_fit_are_rebuilt() {
    let mut rig = Rig::start().await;
    let mut ids = Vec::new();
    for name in ["one", "two", "three"] {
        ids.push(rig.create(name, &[2, 1], "/b").await);
    }
    // The disk has 1,024 GiB, so only two of these replicas fit below its limit of 80%.
    rig.cluster.controller.set_partition_bytes(400 << 30);
    // Withhold metadata from the leader, so that it cannot add the rebuilt replicas to the ISR and
    // their rebuilds stay unfinished.
    rig.cluster.stop(1).await;
    rig.cluster.controller.mute(Some(BrokerId(2)));
    rig.restart(&[("/a", &rig.a.clone())]).await;
    let rebuilding = || ids.iter().filter_map(|id| rig.path_of(*id)).count();
    wait_for("the new logs", || rebuilding() >= 2).await;
    let offline = ids.iter().filter(|id| rig.record(**id).is_offline_on(ONE));
    assert_eq!(offline.count(), 1);
    // The replicas really take no space, so the third is rebuilt once the first two are complete.
    rig.cluster.controller.mute(None);
    for id in &ids {
        rig.wait_rebuilt(*id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_reported_while_a_shard_is_blocked() {
    let rig = Rig::start().await;
    let id = rig.create("led", &[1, 2], "/a").await;
    // Block the shard with a move, whose final switch syncs the source disk on the shard's thread.
    rig.a.set_faults(Faults {
        hold_syncs: true,
        ..Faults::default()
    });
    rig.cluster.handle(1).move_replica("led", 0, "/b").unwrap();
    wait_for("the switch", || has_path(&rig.a, "moving.tmp")).await;
    wait_for("the disk fault in the metadata", || {
        rig.record(id).disk_fault(ONE).is_some()
    })
    .await;
    assert_eq!(rig.record(id).leader(), Some(BrokerId(2)));
    rig.a.set_faults(Faults::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_stays_stalled_is_replaced_unless_it_has_a_last_copy() {
    let rig = Rig::start().await;
    let shared = rig.create("shared", &[2, 1], "/b").await;
    let only = rig.create("only", &[1], "/b").await;
    let delay = AlterConfigOp::Set("0".to_owned());
    let alterations = vec![ConfigAlteration {
        resource: ConfigResource::ClusterDefault,
        ops: vec![("ottla.balancer.repair.delay.ms".to_owned(), delay)],
    }];
    rig.cluster.controller.apply(Command::AlterConfigs {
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
    let has_ended = || {
        broker
            .replica_location(only)
            .is_some_and(|(_, future)| future.is_none())
    };
    wait_for("the end of the move", has_ended).await;
    assert_eq!(rig.path_of(only).as_deref(), Some("/b"));
    let reassignments = vec![Reassignment {
        topic: "only".to_owned(),
        partition: only.partition,
        replicas: Some(vec![BrokerId(2), ONE]),
    }];
    rig.cluster
        .controller
        .apply(Command::AlterPartitionReassignments {
            reassignments,
            allow_replication_factor_change: true,
        });
    rig.wait_rebuilt(shared).await;
    rig.b.set_faults(Faults::default());
}

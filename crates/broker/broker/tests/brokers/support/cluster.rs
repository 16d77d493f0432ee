//! A test cluster of in-process brokers and a fake controller.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{net::TcpListener, time::Instant};

use ottla_broker::{
    Acks, Broker, BrokerConfig, BrokerHandle, BrokerState, FetchPartition, FetchRequest,
    FetchedRecords, Isolation, LogDirConfig, ProduceEntry, ProduceError, Produced, Reader,
    ReplicaRole,
};
use ottla_metadata::{Command, CreateTopic, DeleteTopic, Outcome, TopicRef};
use ottla_records::{BatchBuilder, BatchHeader, decode_records};
use ottla_storage::testing::MemFiles;
use ottla_types::{
    BrokerId, Offset, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, TopicId,
};

use crate::support::controller::FakeController;

pub(crate) struct Cluster {
    pub(crate) controller: FakeController,
    pub(crate) brokers: BTreeMap<i32, Broker>,
    /// In-memory file systems by broker id. Other brokers use a temporary directory.
    pub(crate) memory: BTreeMap<i32, MemFiles>,
    /// The log directories of brokers that start with several, and with one shard.
    pub(crate) disks: BTreeMap<i32, Vec<(&'static str, MemFiles)>>,
    /// Shutdown timeout, for brokers started later.
    pub(crate) shutdown_timeout_ms: u64,
    dirs: BTreeMap<i32, PathBuf>,
    _root: tempfile::TempDir,
}

impl Cluster {
    pub(crate) async fn start(count: i32) -> Cluster {
        Cluster::start_on(count, BTreeMap::new()).await
    }

    /// Starts a cluster in which every broker uses an in-memory file system.
    pub(crate) async fn start_in_memory(count: i32) -> Cluster {
        let memory = (1..=count).map(|id| (id, MemFiles::new())).collect();
        Cluster::start_on(count, memory).await
    }

    async fn start_on(count: i32, memory: BTreeMap<i32, MemFiles>) -> Cluster {
        let root = tempfile::tempdir().unwrap();
        let mut cluster = Cluster {
            controller: FakeController::start().await,
            brokers: BTreeMap::new(),
            memory,
            disks: BTreeMap::new(),
            shutdown_timeout_ms: 30_000,
            dirs: BTreeMap::new(),
            _root: root,
        };
        for id in 1..=count.max(1) {
            let dir = cluster._root.path().join(format!("broker-{id}"));
            cluster.dirs.insert(id, dir);
        }
        for id in 1..=count {
            cluster.start_broker(id).await;
        }
        for id in 1..=count {
            cluster.wait_running(id).await;
        }
        cluster
    }

    pub(crate) async fn start_broker(&mut self, id: i32) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let controllers = vec![(Some(BrokerId(100)), self.controller.address.clone())];
        let flush = "log.flush.interval.messages=1";
        let mut config = BrokerConfig::for_tests(BrokerId(id), self.dirs[&id].clone(), &[flush]);
        config.controllers = controllers;
        config.replication_address = address;
        if let Some(files) = self.memory.get(&id) {
            config.log_dirs[0].files = Arc::new(files.clone());
        }
        config.server.threads.shards = 2;
        if let Some(disks) = self.disks.get(&id) {
            let log_dir = |(path, files): &(&str, MemFiles)| LogDirConfig {
                path: path.into(),
                files: Arc::new(files.clone()),
            };
            config.log_dirs = disks.iter().map(log_dir).collect();
            config.server.threads.shards = 1;
        }
        config.server.cluster.shutdown_timeout_ms = self.shutdown_timeout_ms;
        config.journal.file_bytes = 256 << 10;
        config.server.threads.flush_threads = 4;
        // A hanging disk occupies two of these threads.
        config.server.threads.io_threads = if self.disks.contains_key(&id) { 4 } else { 2 };
        config.server.replication.replica_lag_time_max_ms = 2_000;
        config.server.storage.has_default_reserves = false;
        config.server.storage.produce_free_bytes_min = 0;
        config.server.storage.replication_free_bytes_min = 0;
        config
            .server
            .storage
            .replica_high_watermark_checkpoint_interval_ms = 200;
        config.tune_log = Some(Arc::new(|_, configs, log| {
            let bytes = configs.and_then(|configs| configs.get("segment.bytes"));
            log.segment_bytes = bytes.map_or(log.segment_bytes, |bytes| bytes.parse().unwrap());
        }));
        let followers = ottla_rpc::Gate::default().accept(listener);
        let broker = Broker::start(config).await.unwrap();
        broker.serve_peers(followers, tonic::service::Routes::default());
        self.brokers.insert(id, broker);
    }

    /// Starts or restarts a broker on these log directories, without waiting for it.
    pub(crate) async fn start_on_disks(&mut self, id: i32, disks: &[(&'static str, &MemFiles)]) {
        if self.brokers.contains_key(&id) {
            self.stop(id).await;
        }
        let disks = disks
            .iter()
            .map(|(path, files)| (*path, MemFiles::clone(files)));
        self.disks.insert(id, disks.collect());
        let dir = self._root.path().join(format!("broker-{id}"));
        self.dirs.insert(id, dir);
        self.start_broker(id).await;
    }

    pub(crate) async fn wait_running(&self, id: i32) {
        let handle = self.handle(id);
        wait_for("the broker to run", || {
            handle.state() == BrokerState::Running
        })
        .await;
    }

    pub(crate) fn dir(&self, id: i32) -> &Path {
        &self.dirs[&id]
    }

    pub(crate) fn handle(&self, id: i32) -> BrokerHandle {
        self.brokers[&id].handle()
    }

    pub(crate) async fn kill(&mut self, id: i32) {
        self.brokers.remove(&id).unwrap().kill().await;
    }

    pub(crate) async fn stop(&mut self, id: i32) {
        let broker = self.brokers.remove(&id).unwrap();
        broker.controlled_shutdown().await;
        broker.stop().await;
    }

    pub(crate) fn any(&self) -> BrokerHandle {
        self.brokers.values().next().unwrap().handle()
    }

    pub(crate) async fn create_topic(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> TopicId {
        let topic_id = TopicId::new(uuid::Uuid::new_v4()).unwrap();
        let topic = CreateTopic {
            name: name.to_owned(),
            topic_id,
            partitions: Some(partitions),
            replication_factor: Some(replicas),
            assignments: BTreeMap::new(),
            configs: configs
                .iter()
                .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
                .collect(),
            seed: 0,
            owner: String::new(),
        };
        let command = Command::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        };
        let (index, outcome) = self.any().execute(command, soon()).await.unwrap();
        let Outcome::CreatedTopics(created) = outcome else {
            panic!("{outcome:?}")
        };
        created[0].as_ref().unwrap();
        for broker in self.brokers.values() {
            assert!(broker.handle().wait_for_image(index, soon()).await);
        }
        topic_id
    }

    pub(crate) async fn delete_topic(&self, topic_id: TopicId) {
        let topics = vec![DeleteTopic {
            topic: TopicRef::Id(topic_id),
            delay: None,
        }];
        let (_, outcome) = self
            .any()
            .execute(Command::DeleteTopics { topics }, soon())
            .await
            .unwrap();
        assert!(matches!(outcome, Outcome::DeletedTopics(_)));
    }

    /// Waits for the partition to have a leader in the latest leader epoch and returns it.
    pub(crate) async fn leader(&self, id: PartitionId) -> BrokerHandle {
        let deadline = Instant::now() + Duration::from_secs(10);
        loop {
            for broker in self.brokers.values() {
                let handle = broker.handle();
                let newest = self
                    .controller
                    .image()
                    .partition(id)
                    .map(|p| p.leader_epoch());
                let status = handle.replica_status(id);
                if status.is_some_and(|status| {
                    status.role == ReplicaRole::Leader && Some(status.leader_epoch) == newest
                }) {
                    return handle;
                }
            }
            assert!(Instant::now() < deadline, "{id} has no leader");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Produces with acks=all, retrying at the current leader until acknowledged.
    pub(crate) async fn produce_all(&self, id: PartitionId, value: &str) -> Produced {
        let deadline = Instant::now() + Duration::from_secs(15);
        loop {
            let leader = self.leader(id).await;
            match produce(&leader, id, value, Acks::All).await {
                Ok(produced) => return produced,
                Err(error) => assert!(Instant::now() < deadline, "{value}: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the ISR has `isr` members, each with its log end offset and high watermark at
    /// the leader's log end.
    pub(crate) async fn wait_in_sync(&self, id: PartitionId, isr: usize) {
        let deadline = Instant::now() + Duration::from_secs(15);
        loop {
            let leader = self.leader(id).await.replica_status(id).unwrap();
            let record = self.controller.image().partition(id).cloned().unwrap();
            let same = record
                .replicas()
                .iter()
                .filter(|b| record.isr().contains(b))
                .all(|b| {
                    let status = self
                        .brokers
                        .get(&b.get())
                        .and_then(|b| b.handle().replica_status(id));
                    status.is_some_and(|status| {
                        status.log_end_offset == leader.log_end_offset
                            && status.high_watermark == leader.log_end_offset
                    })
                });
            if same && record.isr().len() == isr {
                return;
            }
            if Instant::now() >= deadline {
                let all: Vec<_> = self
                    .brokers
                    .values()
                    .map(|b| b.handle().replica_status(id))
                    .collect();
                panic!("not in sync: {record:?} {all:#?}");
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

pub(crate) fn partition(topic_id: TopicId, partition: i32) -> PartitionId {
    PartitionId {
        topic_id,
        partition: PartitionIndex(partition),
    }
}

pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

pub(crate) fn entry(
    id: PartitionId,
    value: &str,
    producer: Option<(i64, i16, i32)>,
) -> ProduceEntry {
    let mut builder = BatchBuilder::new(1);
    if let Some((producer_id, epoch, sequence)) = producer {
        let epoch = ProducerEpoch::new(epoch).unwrap();
        builder = builder.producer(ProducerId(producer_id), epoch, sequence);
    }
    builder.push(1, None, Some(value.as_bytes()), &[]);
    let batch = builder.build();
    let header = BatchHeader::parse(&batch).unwrap();
    ProduceEntry {
        id,
        batch,
        header,
        condition: ottla_broker::AppendCondition::None,
    }
}

pub(crate) async fn produce(
    broker: &BrokerHandle,
    id: PartitionId,
    value: &str,
    acks: Acks,
) -> Result<Produced, ProduceError> {
    let deadline = Instant::now() + Duration::from_secs(5);
    broker
        .produce(vec![entry(id, value, None)], acks, deadline)
        .await
        .remove(0)
}

/// Reads all record values of a partition from offset 0.
pub(crate) async fn read_all(
    broker: &BrokerHandle,
    id: PartitionId,
    reader: Reader,
) -> Vec<String> {
    let mut offset = Offset::ZERO;
    let mut values = Vec::new();
    loop {
        let request = FetchRequest {
            partitions: vec![FetchPartition {
                id,
                offset,
                max_bytes: 1 << 20,
                current_leader_epoch: None,
                last_fetched_epoch: None,
            }],
            max_bytes: 1 << 20,
            min_bytes: 0,
            deadline: soon(),
            isolation: Isolation::ReadUncommitted,
            reader: reader.clone(),
            tenant: None,
        };
        let fetched = broker.fetch(request).await.remove(0).result.unwrap();
        let bytes = match fetched.records {
            FetchedRecords::Empty => return values,
            FetchedRecords::Memory(bytes) => bytes,
            FetchedRecords::File(slice) => slice.read().unwrap(),
        };
        for batch in ottla_records::batches(&bytes) {
            let (header, batch) = batch.unwrap();
            assert_eq!(
                header.first_offset(),
                offset,
                "no gap (guarantee ordered-reads)"
            );
            for record in decode_records(batch, 1 << 20).unwrap() {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
            offset = header.next_offset();
        }
    }
}

pub(crate) async fn wait_for(condition: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(15);
    while !holds() {
        assert!(
            Instant::now() < deadline,
            "timed out waiting for {condition}"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

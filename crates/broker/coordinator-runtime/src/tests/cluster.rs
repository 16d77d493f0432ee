//! An in-memory cluster of two brokers that share one log per offsets partition.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, future::BoxFuture};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use ottla_metadata::{
    BrokerRecord, Command, CreateTopic, CreatedTopic, Image, Outcome, Record, StoredPartition,
};
use ottla_records::{BatchHeader, stamp};
use ottla_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId,
};

use ottla_broker::{
    Acks, ControllerError, FetchError, FetchRequest, FetchResult, FetchedPartition, FetchedRecords,
    ProduceEntry, ProduceError, Produced, ReplicaRole, ReplicaStatus,
};

use crate::{
    BrokerAccess,
    groups::{Groups, GroupsConfig},
};

mod fake_broker;

use fake_broker::FakeBroker;

pub(super) const BROKERS: [BrokerId; 2] = [BrokerId(1), BrokerId(2)];
pub(super) const GROUP: &str = "g";

/// The outcome that the fake log gives to appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppendOutcome {
    Committed,
    /// The append is rejected and nothing is written.
    Rejected,
    /// The batch is written but the append times out. The next successful append commits the batch.
    Unknown,
}

#[derive(Debug)]
struct Log {
    batches: Vec<(Offset, Offset, Bytes)>,
    end: Offset,
    high_watermark: Offset,
    /// The high watermark as known to each broker.
    known: BTreeMap<BrokerId, Offset>,
    epoch_start: Offset,
    /// Batches below this offset count as removed by compaction.
    purged: Offset,
}

#[derive(Debug)]
struct State {
    image: Arc<Image>,
    logs: BTreeMap<PartitionId, Log>,
    outcome: AppendOutcome,
    /// Whether followers stop receiving high watermark updates.
    followers_lag: bool,
    /// The paused broker, if any, and the stale metadata image that it still sees.
    paused: Option<(BrokerId, Arc<Image>)>,
    produced_batches: usize,
    /// Batches read by standbys and loading coordinators.
    read_batches: usize,
    /// The directory that holds the brokers' checkpoints.
    root: tempfile::TempDir,
}

/// The metadata and logs that the fake brokers share.
#[derive(Debug)]
pub(super) struct Cluster {
    state: Mutex<State>,
    index: watch::Sender<u64>,
    moved: watch::Sender<u64>,
}

fn offsets_partitions(image: &Image) -> Vec<PartitionId> {
    let Some(topic) = image.topic(crate::groups::OFFSETS_TOPIC) else {
        return Vec::new();
    };
    let id = |partition: &PartitionIndex| PartitionId {
        topic_id: topic.topic_id,
        partition: *partition,
    };
    topic.partitions.keys().map(id).collect()
}

impl Cluster {
    pub(super) fn new() -> Arc<Cluster> {
        let cluster = Cluster {
            state: Mutex::new(State {
                image: Arc::default(),
                logs: BTreeMap::new(),
                outcome: AppendOutcome::Committed,
                followers_lag: false,
                paused: None,
                produced_batches: 0,
                read_batches: 0,
                root: tempfile::tempdir().unwrap(),
            }),
            index: watch::Sender::new(0),
            moved: watch::Sender::new(0),
        };
        let broker = |broker_id: BrokerId| {
            Record::Broker(BrokerRecord {
                broker_id,
                epoch: BrokerEpoch::ZERO,
                incarnation: Uuid::nil(),
                directory_ids: Vec::new(),
                endpoints: Vec::new(),
                replication_address: String::new(),
                rack: None,
                supported_levels: ottla_types::Levels::STABLE,
                fenced: false,
                in_controlled_shutdown: false,
                offline_directories: Vec::new(),
                no_space: false,
                demotions: Vec::new(),
                flags: Default::default(),
                former_directory_ids: Vec::new(),
                default_flush_mode: ottla_types::FlushMode::Ack,
                directory_epoch: Default::default(),
            })
        };
        cluster.apply(BROKERS.map(broker).to_vec());
        Arc::new(cluster)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn apply(&self, records: Vec<Record>) -> u64 {
        let mut state = self.lock();
        let mut image = Image::clone(&state.image);
        image.index += 1;
        for record in &records {
            image.apply(record);
        }
        for id in offsets_partitions(&image) {
            state.logs.entry(id).or_insert_with(|| Log {
                batches: Vec::new(),
                end: Offset::ZERO,
                high_watermark: Offset::ZERO,
                known: BROKERS.map(|broker| (broker, Offset::ZERO)).into(),
                epoch_start: Offset::ZERO,
                purged: Offset::ZERO,
            });
        }
        let index = image.index;
        state.image = Arc::new(image);
        drop(state);
        self.index.send_replace(index);
        self.wake();
        index
    }

    fn wake(&self) {
        self.moved.send_modify(|moves| *moves += 1);
    }

    pub(super) fn create_topic(&self, name: &str, partitions: i32) -> TopicId {
        let topic_id = TopicId::new(Uuid::new_v4()).unwrap();
        let mut records = vec![Record::Topic {
            topic_id,
            name: name.to_owned(),
            owner: String::new(),
        }];
        for partition in 0..partitions {
            let leader = BROKERS[usize::try_from(partition).unwrap() % 2];
            records.push(Record::Partition {
                id: PartitionId {
                    topic_id,
                    partition: PartitionIndex(partition),
                },
                state: StoredPartition {
                    replicas: BROKERS.to_vec(),
                    isr: BROKERS.to_vec(),
                    leader: Some(leader),
                    ..Default::default()
                }
                .try_into()
                .unwrap(),
            });
        }
        self.apply(records);
        topic_id
    }

    pub(super) fn delete_topic(&self, topic_id: TopicId) {
        self.apply(vec![Record::RemoveTopic { topic_id }]);
    }

    /// Makes the broker leader of every offsets partition in a new epoch. Uncommitted batches
    /// survive the change.
    pub(super) fn lead(&self, leader: BrokerId) {
        let records = {
            let mut state = self.lock();
            let image = Arc::clone(&state.image);
            let mut records = Vec::new();
            for id in offsets_partitions(&image) {
                let mut record = StoredPartition::from(image.partition(id).unwrap());
                record.leader = Some(leader);
                record.leader_epoch = record.leader_epoch.next();
                record.partition_epoch = record.partition_epoch.next();
                records.push(Record::Partition {
                    id,
                    state: record.try_into().unwrap(),
                });
                let lag = state.followers_lag;
                let log = state.logs.get_mut(&id).unwrap();
                log.epoch_start = log.end;
                if !lag {
                    log.commit();
                }
            }
            records
        };
        self.apply(records);
    }

    /// Simulates compaction removing all records so far. Every key must already have been deleted.
    pub(super) fn purge(&self) {
        for log in self.lock().logs.values_mut() {
            log.purged = log.end;
        }
    }

    pub(super) fn set_append_outcome(&self, outcome: AppendOutcome) {
        self.lock().outcome = outcome;
    }

    pub(super) fn set_followers_lag(&self, lag: bool) {
        {
            let mut state = self.lock();
            state.followers_lag = lag;
            if !lag {
                state.logs.values_mut().for_each(Log::commit);
            }
        }
        self.wake();
    }

    /// Isolates the broker, so that it sees no further metadata changes.
    pub(super) fn pause(&self, broker: BrokerId) {
        let mut state = self.lock();
        state.paused = Some((broker, Arc::clone(&state.image)));
    }

    fn is_paused(&self, broker: BrokerId) -> bool {
        let state = self.lock();
        state.paused.as_ref().is_some_and(|(id, _)| *id == broker)
    }

    pub(super) fn produced_batches(&self) -> usize {
        self.lock().produced_batches
    }

    /// Appends an arbitrary batch to every offsets partition through the given leader.
    pub(super) async fn append_foreign(self: &Arc<Self>, leader: BrokerId, batch: &BytesMut) {
        let log = self.broker(leader);
        let entry = |id| ProduceEntry {
            id,
            batch: batch.clone(),
            header: BatchHeader::parse(batch).unwrap(),
            condition: ottla_broker::AppendCondition::None,
        };
        for id in offsets_partitions(&log.image()) {
            log.produce(entry(id), Acks::All, Instant::now())
                .await
                .unwrap();
        }
    }

    /// Rewrites every batch's leader epoch to simulate a diverged log.
    pub(super) fn rewrite_logs(&self, epoch: LeaderEpoch) {
        for log in self.lock().logs.values_mut() {
            for (base, _, batch) in &mut log.batches {
                let mut bytes = BytesMut::from(&batch[..]);
                stamp(&mut bytes, *base, epoch);
                *batch = bytes.freeze();
            }
        }
    }

    /// Returns the number of batches read since the last call.
    pub(super) fn take_read_batches(&self) -> usize {
        std::mem::take(&mut self.lock().read_batches)
    }

    pub(super) fn host(self: &Arc<Self>, broker_id: BrokerId) -> Groups {
        let config = GroupsConfig {
            initial_rebalance_delay_ms: 0,
            offsets_topic_partitions: 3,
            ..GroupsConfig::default()
        };
        self.host_with(broker_id, config)
    }

    /// Returns the given broker's view of the cluster.
    pub(super) fn broker(self: &Arc<Self>, broker_id: BrokerId) -> Arc<dyn BrokerAccess> {
        Arc::new(FakeBroker {
            cluster: Arc::clone(self),
            broker_id,
        })
    }

    pub(super) fn host_with(self: &Arc<Self>, broker_id: BrokerId, config: GroupsConfig) -> Groups {
        Groups::start(self.broker(broker_id), config, CancellationToken::new())
    }
}

impl State {
    /// Returns the metadata image that a broker sees, which is stale if the broker is paused.
    fn image_of(&self, broker: BrokerId) -> Arc<Image> {
        match &self.paused {
            Some((paused, image)) if *paused == broker => Arc::clone(image),
            Some(_) | None => Arc::clone(&self.image),
        }
    }
}

impl Log {
    /// Advances the high watermark to the log end on all brokers.
    fn commit(&mut self) {
        self.high_watermark = self.end;
        self.known.values_mut().for_each(|known| *known = self.end);
    }
}

//! A broker with one shard, whose rounds, disk jobs and metadata a unit test controls.

use std::{path::Path, sync::Arc};

use futures::FutureExt as _;
use uuid::Uuid;

use ottla_metadata::{Changed, Image, PartitionRecord, Record};
use ottla_partition::Acks;
use ottla_records::{BatchBuilder, BatchHeader};
use ottla_storage::{Files as _, testing::MemFiles};
use ottla_types::{
    BrokerId, MonotonicMs, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, SubscriptionId,
    TopicId, WallClockMs,
};

use super::{Shard, TICK_MS};
use crate::{
    BrokerConfig, ProduceEntry,
    assembly::{Parts, Platform},
    disk::{Class, Disk},
    mailbox::Input,
    runtime::{
        clock::{Clock, DrivenClock},
        worker_pool::{Executor, WorkerPool},
    },
};

pub(super) struct Rig {
    pub(super) shard: Shard,
    pub(super) parts: Arc<Parts>,
    pub(super) files: MemFiles,
    clock: Arc<DrivenClock>,
}

pub(super) fn id(topic: u128, partition: i32) -> PartitionId {
    PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(topic)).unwrap(),
        partition: PartitionIndex(partition),
    }
}

/// Returns the state of a partition whose only in-sync replica is on `broker`. The rig is broker 1. A
/// second replica is absent.
pub(super) fn on(broker: i32) -> PartitionRecord {
    ottla_metadata::StoredPartition {
        replicas: vec![BrokerId(broker), BrokerId(99)],
        isr: vec![BrokerId(broker)],
        leader: Some(BrokerId(broker)),
        ..Default::default()
    }
    .try_into()
    .unwrap()
}

/// Returns the records that create or change a topic whose partitions all have `state`.
pub(super) fn topic(topic: u128, name: &str, count: i32, state: &PartitionRecord) -> Vec<Record> {
    let head = Record::Topic {
        topic_id: id(topic, 0).topic_id,
        name: name.to_owned(),
        owner: name.to_owned(),
    };
    let partitions = (0..count).map(|partition| Record::Partition {
        id: id(topic, partition),
        state: state.clone(),
    });
    std::iter::once(head).chain(partitions).collect()
}

/// Returns a batch of one record from `producer`, a producer id with a sequence number.
pub(super) fn batch(id: PartitionId, producer: (i64, i32)) -> ProduceEntry {
    let producer_id = ProducerId::new(producer.0).unwrap();
    let epoch = ProducerEpoch::ZERO;
    let mut builder = BatchBuilder::new(0).producer(producer_id, epoch, producer.1);
    builder.push(0, None, Some(b"value"), &[]);
    let batch = builder.build();
    ProduceEntry {
        id,
        header: BatchHeader::parse(&batch).unwrap(),
        batch,
        condition: Default::default(),
    }
}

pub(super) type Request = futures::future::BoxFuture<'static, Vec<ottla_partition::ProduceResult>>;

/// Returns the base offsets of a request that must have succeeded.
pub(super) fn offsets(request: Request) -> Vec<i64> {
    let results = request.now_or_never().expect("the request is complete");
    Vec::from_iter(
        results
            .into_iter()
            .map(|result| result.unwrap().base_offset.get()),
    )
}

/// Runs jobs until the pool has none, and returns their number.
pub(super) fn run_jobs(pool: &WorkerPool) -> usize {
    std::iter::from_fn(|| pool.take().map(|job| job())).count()
}

/// Like [`run_jobs`], for the threads of one class of a disk.
pub(super) fn run_class(disk: &Disk, class: Class) -> usize {
    std::iter::from_fn(|| disk.scheduler.take(class).map(|job| job())).count()
}

impl Rig {
    pub(super) fn new(configure: impl FnOnce(&mut BrokerConfig)) -> Rig {
        let files = MemFiles::new();
        let clock = Arc::new(DrivenClock::default());
        let mut config = BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[]);
        config.log_dirs[0].files = Arc::new(files.clone());
        config.server.threads.shards = 1;
        configure(&mut config);
        let pool = || Arc::new(WorkerPool::manual());
        let platform = Platform {
            clock: Clock::Driven(Arc::clone(&clock)),
            executor: Executor::Manual,
            cache_pool: pool(),
            io_pool: pool(),
            cleaner_pool: pool(),
            runtime: None,
        };
        let parts = Parts::open(config, platform).unwrap();
        Rig {
            shard: parts.shards(SubscriptionId(0)).remove(0),
            parts,
            files,
            clock,
        }
    }

    /// Posts a metadata update, without running a round.
    pub(super) fn post(&self, records: &[Record]) {
        let current = &self.parts.shared.settings;
        let mut image = Image::clone(&current.load().image);
        image.fold(image.index + 1, records);
        let mut changed = Changed::by(records);
        let settings = Arc::new(current.load().next(Arc::new(image), &mut changed));
        current.store(Arc::clone(&settings));
        let changed = Arc::new(changed);
        self.shard
            .env
            .mailbox
            .post(Input::Image { settings, changed });
    }

    /// Runs one round with a metadata update, and none of the jobs that it starts.
    pub(super) fn announce(&mut self, records: &[Record]) {
        self.post(records);
        self.step();
    }

    /// Applies a metadata update, with its changes of directories.
    pub(super) fn apply(&mut self, records: &[Record]) {
        self.announce(records);
        while run_class(&self.parts.disks[0], Class::Directory) > 0 {
            self.step();
        }
    }

    pub(super) fn produce(&self, entries: impl IntoIterator<Item = ProduceEntry>) -> Request {
        let deadline = self.clock.instant_at(MonotonicMs(3_600_000));
        let mut appends = self
            .parts
            .handle()
            .append(Vec::from_iter(entries), Acks::None, deadline);
        Box::pin(async move {
            (&mut appends).await;
            appends.completion.take()
        })
    }

    pub(super) fn step(&mut self) {
        let batch = self.shard.env.mailbox.take();
        assert!(self.shard.step(batch).is_none());
    }

    /// Runs rounds, and all flushes and changes of directories, until nothing is left to do at this
    /// time.
    pub(super) fn settle(&mut self) {
        loop {
            let disk = &self.parts.disks[0];
            let clock = &self.parts.shared.clock;
            while let Some(sync) = disk.journal_writer.begin(&disk.log_dir, clock) {
                sync.run(disk, clock);
            }
            for class in [Class::Flush, Class::DeferredFlush, Class::Directory] {
                run_class(disk, class);
            }
            run_jobs(&self.parts.shared.cache_pool);
            if self.shard.env.mailbox.is_empty() {
                return;
            }
            self.step();
        }
    }

    pub(super) fn tick(&mut self, count: usize) {
        for _ in 0..count {
            let now = self.shard.env.clock.now().plus_ms(TICK_MS);
            self.clock.set(now, WallClockMs(0));
            self.step();
            self.settle();
        }
    }

    /// Counts the directories whose name ends with `suffix`.
    pub(super) fn directories(&self, suffix: &str) -> usize {
        let entries = self.files.list(Path::new("/data")).unwrap().into_iter();
        let entries = entries.filter(|entry| entry.is_directory && entry.name.contains('-'));
        entries.filter(|entry| entry.name.ends_with(suffix)).count()
    }
}

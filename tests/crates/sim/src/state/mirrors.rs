//! Connects a broker's mirrors to the simulator, in place of tokio, gRPC and the Kafka client.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
};

use futures::{
    FutureExt as _,
    channel::oneshot::{self, Sender},
    future::{BoxFuture, join_all},
};
use uuid::Uuid;

use ottla_broker::{BrokerHandle, Isolation, OffsetQuery};
use ottla_client::{
    Acl, AdminError, BrokerError, ConfigEntry, ConfigResource, ErrorCode, FetchLimits, FetchedLog,
    IsolationLevel, ListedOffset, LogPosition, Metadata, Node, OffsetSpec, Partition, QuotaEntity,
    Topic, TopicPartition,
};
use ottla_config::ServerConfig;
use ottla_coordinator::transaction::TxnCoordinator;
use ottla_coordinator_runtime::{Handle, groups::GroupsHandle};
use ottla_metadata::{Image, MirrorOptions};
use ottla_mirror::{DescribedConfigs, Host, MirrorError, Mirrors, SourceClient};
use ottla_rpc::peer::{MirrorCall, MirrorReply};
use ottla_tasks::Task;
use ottla_types::BrokerId;

/// Kafka's id of a config that is set on a topic.
const OF_TOPIC: i8 = 1;

/// The response to a fetch of a mirror, for each of its partitions.
pub(crate) type FetchedLogs = Vec<Result<FetchedLog, ErrorCode>>;

/// A request to the source. Dropping it makes it fail.
pub(crate) enum SourceCall {
    /// Asks any broker for its metadata.
    Image(Sender<Arc<Image>>),
    Offset(TopicPartition, OffsetQuery, Isolation, Sender<i64>),
    Fetch(BrokerId, Vec<LogPosition>, FetchLimits, Sender<FetchedLogs>),
}

/// What a mirror can read of its source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceLink {
    Open,
    Cut,
    /// Fetches of this topic are not authorized.
    Denies(&'static str),
}

/// What a broker's mirrors ask of the simulator.
pub(crate) enum Work {
    Task(BoxFuture<'static, ()>),
    Peer(BrokerId, MirrorCall, Sender<Option<MirrorReply>>),
    Source(SourceCall),
}

/// The mirrors of one broker process.
pub(crate) struct SimMirrors {
    pub(crate) mirrors: Mirrors,
    pub(crate) work: mpsc::Receiver<Work>,
}

impl SimMirrors {
    pub(crate) fn start(
        broker: BrokerHandle,
        server: Arc<ServerConfig>,
        groups: GroupsHandle,
        transactions: Handle<TxnCoordinator>,
        incarnation: u32,
    ) -> SimMirrors {
        let (sender, work) = mpsc::channel();
        let process =
            u64::from(incarnation) << 8 | u64::from(broker.broker_id().get().unsigned_abs());
        let host = SimHost {
            work: sender.clone(),
            process,
            ids: AtomicU64::new(0),
        };
        let mirrors = Mirrors::new(broker, server, groups, transactions, Box::new(host));
        let own = mirrors.clone();
        drop(sender.send(Work::Task(async move { own.run().await }.boxed())));
        SimMirrors { mirrors, work }
    }
}

struct SimHost {
    work: mpsc::Sender<Work>,
    /// A number that identifies this broker process among all processes of a run.
    process: u64,
    ids: AtomicU64,
}

impl Host for SimHost {
    fn connect(&self, _: &MirrorOptions) -> Result<Box<dyn SourceClient>, MirrorError> {
        Ok(Box::new(Client(self.work.clone())))
    }

    fn call(&self, broker: BrokerId, call: MirrorCall) -> BoxFuture<'static, Option<MirrorReply>> {
        let (sender, reply) = oneshot::channel();
        drop(self.work.send(Work::Peer(broker, call, sender)));
        reply.map(Result::unwrap_or_default).boxed()
    }

    fn spawn(&self, task: Task) {
        drop(self.work.send(Work::Task(task.unsupervised())));
    }

    fn new_id(&self) -> Uuid {
        Uuid::from_u64_pair(self.process, self.ids.fetch_add(1, Ordering::Relaxed))
    }
}

/// The client of a source that has no group configs, ACLs, quotas or users.
struct Client(mpsc::Sender<Work>);

impl Client {
    async fn ask<T>(&self, call: impl FnOnce(Sender<T>) -> SourceCall) -> Result<T, AdminError> {
        let (sender, reply) = oneshot::channel();
        drop(self.0.send(Work::Source(call(sender))));
        reply.await.map_err(|_| AdminError::TimedOut(None))
    }
}

#[async_trait::async_trait]
impl SourceClient for Client {
    async fn describe_topics(&self, names: Option<&[&str]>) -> Result<Metadata, AdminError> {
        let mut metadata = metadata(&*self.ask(SourceCall::Image).await?);
        metadata
            .topics
            .retain(|name, _| names.is_none_or(|names| names.contains(&&**name)));
        Ok(metadata)
    }

    async fn refresh_leaders(&self, _: Vec<Arc<str>>) -> Result<Arc<Metadata>, AdminError> {
        self.describe_topics(None).await.map(Arc::new)
    }

    async fn list_offsets(
        &self,
        wanted: BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> BTreeMap<TopicPartition, Result<ListedOffset, AdminError>> {
        let isolation = match isolation {
            IsolationLevel::ReadCommitted => Isolation::ReadCommitted,
            IsolationLevel::ReadUncommitted => Isolation::ReadUncommitted,
        };
        let list = async |(partition, spec): (TopicPartition, OffsetSpec)| {
            let query = if spec == OffsetSpec::Earliest {
                OffsetQuery::Earliest
            } else {
                OffsetQuery::Latest
            };
            let offset = self
                .ask(|reply| SourceCall::Offset(partition.clone(), query, isolation, reply))
                .await;
            (
                partition,
                offset.map(|offset| ListedOffset {
                    offset: Some(offset),
                    timestamp: None,
                    leader_epoch: None,
                }),
            )
        };
        join_all(Vec::from_iter(wanted.into_iter().map(list)))
            .await
            .into_iter()
            .collect()
    }

    async fn fetch_logs(
        &self,
        broker: BrokerId,
        positions: &[LogPosition],
        limits: FetchLimits,
    ) -> Result<Vec<Result<FetchedLog, ErrorCode>>, AdminError> {
        let distinct = BTreeSet::from_iter(positions.iter().map(|position| &position.partition));
        assert_eq!(
            distinct.len(),
            positions.len(),
            "a fetch names a partition twice"
        );
        self.ask(|reply| SourceCall::Fetch(broker, positions.to_vec(), limits, reply))
            .await
    }

    async fn describe_configs_of(
        &self,
        resources: &[ConfigResource],
    ) -> Result<DescribedConfigs, AdminError> {
        let image = self.ask(SourceCall::Image).await?;
        let entry = |value| ConfigEntry {
            value: Some(value),
            is_read_only: false,
            is_sensitive: false,
            source: OF_TOPIC,
            synonyms: Vec::new(),
            documentation: None,
        };
        let describe = |resource: &ConfigResource| {
            let ConfigResource::Topic(name) = resource else {
                return None;
            };
            let configs = image.topic_configs(name).unwrap_or_default().into_owned();
            Some((
                resource.clone(),
                Ok(configs
                    .into_iter()
                    .map(|(key, value)| (key, entry(value)))
                    .collect()),
            ))
        };
        Ok(resources.iter().filter_map(describe).collect())
    }

    async fn list_config_resources(&self) -> Result<Vec<ConfigResource>, AdminError> {
        Ok(Vec::new())
    }

    async fn acls(&self) -> Result<Vec<Acl>, AdminError> {
        Err(AdminError::Rejected(BrokerError {
            code: ErrorCode::SecurityDisabled,
            message: None,
        }))
    }

    async fn quotas(&self) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, AdminError> {
        Ok(BTreeMap::new())
    }

    async fn scram_users(&self) -> Result<BTreeSet<String>, AdminError> {
        Ok(BTreeSet::new())
    }
}

fn metadata(image: &Image) -> Metadata {
    let node = |id| Node {
        id,
        host: String::new(),
        port: 0,
        rack: None,
    };
    let topics = image.topics.values().map(|topic| {
        let partitions = topic.partitions.iter().map(|(index, record)| {
            let partition = Partition {
                leader: record.leader(),
                leader_epoch: Some(record.leader_epoch().get()),
                replicas: record.replicas().to_vec(),
                isr: record.isr().to_vec(),
                offline_replicas: Vec::new(),
            };
            (index.get(), partition)
        });
        let described = Topic {
            id: Some(topic.topic_id),
            is_internal: image.internal_topics.contains_key(&topic.name),
            error: None,
            partitions: partitions.collect(),
        };
        (topic.name.as_str().into(), described)
    });
    Metadata {
        cluster_id: image.cluster_id.clone(),
        controller: None,
        brokers: image
            .live_brokers()
            .map(|broker| (broker.broker_id, node(broker.broker_id)))
            .collect(),
        topics: topics.collect(),
    }
}

//! Three brokers on one thread and a stopped clock, so that every run does the same work.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use prost::Message;
use tempfile::TempDir;
use tokio::time::Instant;
use uuid::Uuid;

use ottla_broker::{
    BrokerConfig, BrokerHandle,
    driven::{Downlink, DrivenBroker, DrivenClock, ToSend, Uplink},
};
use ottla_controller_client::SessionState;
use ottla_metadata::{ClusterState, Command, CreateTopic, Outcome};
use ottla_types::{BrokerId, Level, Levels, MonotonicMs, TopicId};

use super::produce::NOW;

pub(super) const TOPIC: &str = "orders";

/// The brokers of the cluster. The first broker leads every partition.
const BROKERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
/// How often each background task is polled. This is more than any task needs to finish its work.
const TASK_POLLS: usize = 32;

/// Both ends of a replica stream.
struct Stream {
    leader: Downlink,
    follower: Uplink,
}

pub(super) struct Cluster {
    state: ClusterState,
    clock: Arc<DrivenClock>,
    brokers: Vec<DrivenBroker>,
    streams: Vec<Stream>,
    /// The clock of the replica streams. It runs fast, so that they never delay a message for
    /// batching.
    stream_time: Instant,
    directory: TempDir,
}

impl Cluster {
    /// Starts the brokers, with [`TOPIC`] on all three.
    pub(super) fn start(partitions: i32) -> Result<Cluster> {
        let mut cluster = Cluster {
            state: ClusterState::default(),
            clock: Arc::new(DrivenClock::starting_at(Instant::now())),
            brokers: Vec::new(),
            streams: Vec::new(),
            stream_time: Instant::now(),
            directory: tempfile::tempdir()?,
        };
        cluster.clock.set(MonotonicMs(1_000), NOW);
        cluster.commit(&Command::Bootstrap {
            cluster_id: "costs".to_owned(),
            features: BTreeMap::from([(Level::FEATURE.to_owned(), Levels::STABLE.max.0)]),
            formation_id: Uuid::max(),
        })?;
        for broker_id in BROKERS {
            cluster.add_broker(broker_id)?;
        }
        cluster.create_topic(partitions)?;
        for follower in &cluster.brokers[1..] {
            let call = follower.connect(BROKERS[0], 0).context("find the leader")?;
            cluster.streams.push(Stream {
                leader: cluster.brokers[0].accept(&call).context("open a stream")?,
                follower: follower.on_connected(call),
            });
        }
        cluster.run_background_tasks()?;
        Ok(cluster)
    }

    pub(super) fn leader(&self) -> BrokerHandle {
        self.brokers[0].handle()
    }

    pub(super) fn config(&self, broker_id: BrokerId) -> BrokerConfig {
        let directory = self.directory.path().join(broker_id.to_string());
        BrokerConfig::for_tests(broker_id, directory, &["ottla.shards=1"])
    }

    fn add_broker(&mut self, broker_id: BrokerId) -> Result<()> {
        let mut broker = DrivenBroker::open(self.config(broker_id), Arc::clone(&self.clock), 1)?;
        broker.recover()?;
        let registration = broker.controller_client().pending_registration();
        let registration = registration.context("a registration")?;
        let incarnation = registration.incarnation;
        let outcome = self.commit(&Command::RegisterBroker(registration))?;
        let Outcome::Registered { broker_epoch } = outcome else {
            bail!("register a broker: {outcome:?}");
        };
        broker.on_registered(incarnation, broker_epoch);
        broker
            .controller_client()
            .on_heartbeat_accepted(SessionState {
                connected: true,
                unfenced: true,
                may_shut_down: false,
                term: 1,
            });
        self.brokers.push(broker);
        self.commit(&Command::UnfenceBroker {
            broker_id,
            broker_epoch,
        })?;
        Ok(())
    }

    fn create_topic(&mut self, partitions: i32) -> Result<Outcome> {
        let assignments = (0..partitions).map(|index| (index, BROKERS.to_vec()));
        let topic = CreateTopic {
            name: TOPIC.to_owned(),
            topic_id: TopicId::new(Uuid::max()).context("a topic id")?,
            partitions: None,
            replication_factor: None,
            assignments: assignments.collect(),
            configs: BTreeMap::new(),
            seed: 0,
            owner: String::new(),
        };
        self.commit(&Command::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        })
    }

    fn commit(&mut self, command: &Command) -> Result<Outcome> {
        let index = self.state.image().index + 1;
        let applied = self.state.apply(index, command, &BTreeSet::from(BROKERS));
        for broker in &self.brokers {
            broker
                .controller_client()
                .replace_image(self.state.image().clone());
        }
        self.run_background_tasks()?;
        Ok(applied.outcome)
    }

    pub(super) fn run_background_tasks(&mut self) -> Result<()> {
        for _ in 0..TASK_POLLS {
            self.brokers.iter_mut().for_each(DrivenBroker::poll_tasks);
            self.run_data_path()?;
        }
        Ok(())
    }

    /// Runs the shards, their disk jobs and the replica streams until none has work.
    pub(super) fn run_data_path(&mut self) -> Result<()> {
        while self.step_brokers() || self.deliver_messages()? {}
        Ok(())
    }

    /// Returns whether any broker had work.
    fn step_brokers(&mut self) -> bool {
        let mut had_work = false;
        for broker in &mut self.brokers {
            if broker.next_step(0) <= self.clock.now() {
                broker.step(0);
                had_work = true;
            }
            if let Some(job) = broker.take_job() {
                (job.run)();
                had_work = true;
            }
        }
        had_work
    }

    /// Returns whether any stream had a message.
    fn deliver_messages(&mut self) -> Result<bool> {
        self.stream_time += Duration::from_secs(1);
        let mut had_message = false;
        for stream in &self.streams {
            if let ToSend::Message(message) = stream.leader.take(self.stream_time.into_std()) {
                stream.follower.receive(encode_and_decode(&message)?);
                had_message = true;
            }
            if let Some(message) = stream.follower.take() {
                stream.leader.receive(encode_and_decode(&message)?);
                had_message = true;
            }
        }
        Ok(had_message)
    }
}

fn encode_and_decode<M: Message + Default>(message: &M) -> Result<M> {
    Ok(M::decode(Bytes::from(message.encode_to_vec()))?)
}

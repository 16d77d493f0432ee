//! The built-in workload: an idempotent producer, a consumer group, an exactly-once copy job and a
//! compacted topic. It records every operation, and the verifier checks that history
//! (crates/tools/verifier/README.md).
//!
//! # Invariants
//! * An operation is recorded before it is passed to the client, and its outcome right after it
//!   completes.
//! * The workload uses and deletes only topics and groups with its own random prefix.
//! * A longer run writes proportionally more slowly, so the history's size is bounded.

mod copy;
mod group;
mod history;
mod offsets;
mod read;
mod write;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use ottla_client::{Admin, ClientConfig, NewTopic, TopicPartition};
use ottla_verifier::format::{Header, TopicSettings};
use tokio::{task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;

use self::history::History;
use crate::{
    clock::Clock,
    error::{Context, Result},
    recording::{Recording, Work},
};

const PARTITIONS: u32 = 3;
/// The longest run at full speed, which writes about 200,000 records.
const FULL_SPEED_MAX: Duration = Duration::from_mins(15);
/// The time that clients get to catch up on a healthy cluster (guarantee `recovery-after-faults`).
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
/// Overrides for nodes that serve only this workload, so that a short run compacts and rebalances.
pub(crate) const OVERRIDES: [(&str, &str); 2] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("log.cleaner.backoff.ms", "1000"),
];

/// The topics and groups of one run.
#[derive(Clone)]
pub(crate) struct Names {
    records: String,
    /// The output of the copy job, and also its group and transactional id.
    copies: String,
    keyed: String,
    group: String,
}

impl Names {
    pub(crate) fn random() -> Names {
        let id: u32 = rand::random();
        let name = |suffix| format!("chaos-{id:08x}-{suffix}");
        Names {
            records: name("records"),
            copies: name("copies"),
            keyed: name("keyed"),
            group: name("readers"),
        }
    }

    pub(crate) fn topics(&self) -> [&str; 3] {
        [&self.records, &self.copies, &self.keyed]
    }

    /// Describes the topics to create on a cluster with this many brokers.
    pub(crate) fn new_topics(&self, brokers: usize) -> Vec<NewTopic> {
        let replicas = i16::try_from(brokers.min(3)).unwrap_or(3);
        let topic = |name: &str| {
            let topic = NewTopic::new(name).partitions(PARTITIONS.cast_signed());
            let topic = topic.replication_factor(replicas);
            topic.config("cleanup.policy", "delete")
        };
        // `delete.retention.ms` is short enough for tombstones to expire during a run, but longer
        // than the final read, as the verifier's rule `deleted-key-came-back` requires.
        let keyed = topic(&self.keyed)
            .config("cleanup.policy", "compact")
            .config("max.compaction.lag.ms", "2000")
            .config("delete.retention.ms", "10000");
        vec![topic(&self.records), topic(&self.copies), keyed]
    }

    /// Deletes the groups and topics. The error says that topics may be left.
    pub(crate) async fn delete(&self, admin: &Admin) -> Result {
        // Errors are ignored: a group that cannot be deleted yet expires once its topics and their
        // offsets are deleted.
        join_all([&self.group, &self.copies].map(|group| admin.delete_group(group))).await;
        let step = format!("delete the topics {}", self.topics().join(", "));
        let deleted = admin.delete_topics(&self.topics()).await.context(&step)?;
        deleted.into_values().try_for_each(|one| one.context(&step))
    }

    fn header(&self) -> Header {
        let settings = |transactional, compacted| TopicSettings {
            transactional,
            compacted,
            trimmed: false,
        };
        let topics = [
            (self.copies.clone(), settings(true, false)),
            (self.keyed.clone(), settings(false, true)),
        ];
        Header {
            topics: topics.into(),
            copies: [(self.copies.clone(), self.records.clone())].into(),
            ..Header::new("ottla chaos")
        }
    }
}

/// What the workload's tasks share.
struct Load {
    bootstrap: String,
    names: Names,
    history: History,
    /// The factor by which every interval is stretched; at least 1.
    slowdown: f64,
    stop_writing: CancellationToken,
    stop_reading: CancellationToken,
}

impl Load {
    fn client(&self, client_id: &str) -> ClientConfig {
        ClientConfig {
            client_id: client_id.to_owned(),
            request_timeout: Duration::from_secs(4),
            ..ClientConfig::from_list(&self.bootstrap)
        }
    }

    /// Returns `millis`, stretched by the workload's slowdown.
    fn interval(&self, millis: u64) -> Duration {
        Duration::from_millis(millis).mul_f64(self.slowdown)
    }

    /// Waits between two reads. Returns `false` if the readers should stop.
    async fn keeps_reading(&self, millis: u64) -> bool {
        let stopped = timeout(self.interval(millis), self.stop_reading.cancelled());
        stopped.await.is_err()
    }
}

/// The running clients of the built-in workload. Dropping this value aborts them.
pub(crate) struct Workload {
    load: Arc<Load>,
    path: PathBuf,
    writers: JoinSet<Result>,
    readers: JoinSet<Result>,
}

impl Workload {
    /// Starts the clients on existing topics. `duration` is the expected length of the run.
    pub(crate) fn start(
        names: Names,
        bootstrap: String,
        directory: &Path,
        clock: Clock,
        duration: Duration,
    ) -> Result<Workload> {
        let path = directory.join("history.jsonl");
        let load = Arc::new(Load {
            bootstrap,
            history: History::create(&path, &names.header(), clock)?,
            names,
            slowdown: duration.div_duration_f64(FULL_SPEED_MAX).max(1.0),
            stop_writing: CancellationToken::new(),
            stop_reading: CancellationToken::new(),
        });
        let mut writers = JoinSet::new();
        let mut readers = JoinSet::new();
        for is_keyed in [false, true] {
            writers.spawn(write::write(load.clone(), is_keyed));
        }
        for name in ["member-1", "member-2"] {
            readers.spawn(group::consume(load.clone(), name));
        }
        readers.spawn(copy::copy(load.clone()));
        readers.spawn(read::tail(load.clone()));
        readers.spawn(offsets::watch(load.clone()));
        Ok(Workload {
            load,
            path,
            writers,
            readers,
        })
    }

    /// Lets the clients catch up on a healthy cluster, stops them, rereads the topics through
    /// `direct`, and adds all operations to `recording`.
    pub(crate) async fn finish(
        mut self,
        direct: &ClientConfig,
        recording: &mut Recording,
    ) -> Result {
        let admin = Admin::new(direct.clone()).context("create a client")?;
        let mut step = "";
        let drained = timeout(CATCH_UP_LIMIT, self.drain(&admin, &mut step)).await;
        self.writers.shutdown().await;
        self.readers.shutdown().await;
        match drained {
            Ok(result) => result?,
            Err(_) => recording.timeouts.push(format!(
                "{} s after the cluster had recovered, {step} (guarantee recovery-after-faults)",
                CATCH_UP_LIMIT.as_secs()
            )),
        }
        let read = timeout(CATCH_UP_LIMIT, read::all(&self.load, direct, &admin)).await;
        if let Err(error) = read.context("read the topics again").flatten() {
            recording.errors.push(error.0);
        }
        self.load.history.flush()?;
        recording.operations = Some(fs::read_to_string(&self.path).context("read the history")?);
        recording.work = Work::Finished(BTreeMap::new());
        Ok(())
    }

    /// Stops the writers, lets the readers catch up, and stops them too. Keeps `step` set to the
    /// current wait, for the message if the caller times out.
    async fn drain(&mut self, admin: &Admin, step: &mut &'static str) -> Result {
        let load = &self.load;
        *step = "a producer still waited for acknowledgements";
        load.stop_writing.cancel();
        join(&mut self.writers).await?;
        *step = "a group had not committed all records";
        tokio::select! {
            () = offsets::wait_for_groups(&load.names, admin) => {}
            // A reader that ends before `stop_reading` is cancelled has failed.
            Some(ended) = self.readers.join_next() => ended.context("run the workload")??,
        }
        *step = "a consumer had not stopped";
        load.stop_reading.cancel();
        join(&mut self.readers).await?;
        *step = "a transaction was still open";
        offsets::wait_for_markers(&load.names, admin).await;
        Ok(())
    }
}

async fn join(tasks: &mut JoinSet<Result>) -> Result {
    while let Some(ended) = tasks.join_next().await {
        ended.context("run the workload")??;
    }
    Ok(())
}

fn partitions(topics: &[&str]) -> Vec<TopicPartition> {
    let indexes = 0..PARTITIONS.cast_signed();
    let of_topic = |topic| indexes.clone().map(move |i| TopicPartition::new(topic, i));
    topics.iter().copied().flat_map(of_topic).collect()
}

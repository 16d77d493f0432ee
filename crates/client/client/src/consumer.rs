//! The consumer, with manual or group-managed partition assignment.
//!
//! All state changes happen in [`Consumer::poll`]. Only heartbeats and in-flight requests run in
//! the background, and their results are applied at the next poll or commit. A partition that one
//! poll reports as revoked therefore stays assigned until the next poll.

mod assignor;
mod config;
pub(crate) mod decode;
mod errors;
mod fetch;
mod fetching;
mod heartbeat;
mod join;
mod leave;
mod lookup;
mod membership;
mod offsets;
mod partition;
mod protocol;
mod rebalance;
mod record;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::Future,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::{Instant, sleep_until},
};

pub use assignor::Assignor;
pub use protocol::decode_assignment;

pub use config::{ConsumerConfig, OffsetReset};
pub use record::{ConsumerError, ConsumerRecord, Polled, RebalanceEvent};

use self::{
    errors::Errors,
    join::{JoinError, Joined},
    lookup::LookupResult,
    membership::Membership,
    partition::{Generations, PartitionState, Phase},
};
use crate::{
    cluster::Cluster,
    group::Coordinator,
    metadata::{Metadata, TopicPartition},
    producer::ConfigError,
};

/// Capacity of the channel that holds background results until the next poll.
const EVENTS_MAX: usize = 64;

/// The result of one of the consumer's background tasks.
enum Event {
    Fetched(fetch::Fetched),
    LookupResult(LookupResult),
    Joined {
        subscription: u64,
        member_id: String,
        result: Result<Joined, JoinError>,
    },
}

struct InFlightFetch {
    since: Instant,
    probe_at: Instant,
    /// The address that the fetch was sent to, if known.
    address: Option<String>,
    partitions: Vec<TopicPartition>,
}

/// A Kafka consumer, used by one task at a time. Call [`Consumer::close`] when done, or the group
/// waits for the session timeout before it rebalances.
pub struct Consumer {
    config: ConsumerConfig,
    cluster: Cluster,
    coordinator: Option<Coordinator>,
    membership: Option<Membership>,
    /// Incremented on unsubscribe or an abandoned join, so that stale join results are ignored.
    subscription_number: u64,
    joined: Option<Joined>,
    partitions: BTreeMap<TopicPartition, PartitionState>,
    /// The offsets of [`Consumer::stop_at`].
    ends: BTreeMap<TopicPartition, i64>,
    /// The earliest time at which a partition without a leader causes another metadata refresh.
    refresh_at: Option<Instant>,
    generations: Generations,
    fetching: BTreeMap<ottla_types::BrokerId, InFlightFetch>,
    rebalances: VecDeque<RebalanceEvent>,
    errors: Errors,
    /// Index of the partition that is drained first. It rotates with every poll, for fairness.
    turn: usize,
    next_auto_commit: Option<Instant>,
    /// The in-flight auto-commit task.
    committing: Option<JoinHandle<()>>,
    metadata: watch::Receiver<Arc<Metadata>>,
    events: mpsc::Receiver<Event>,
    report: mpsc::Sender<Event>,
}

impl Consumer {
    /// Creates a consumer without a subscription or assignment.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ConsumerConfig) -> Result<Consumer, ConfigError> {
        config.check()?;
        let cluster = Cluster::new(config.client.clone());
        cluster.want(|wanted| wanted.create_missing = config.create_missing_topics);
        let group = config.group_id.as_deref();
        let (report, events) = mpsc::channel(EVENTS_MAX);
        let auto_commit = config.auto_commit.filter(|_| group.is_some());
        Ok(Consumer {
            coordinator: group.map(|group| Coordinator::new(cluster.clone(), group)),
            membership: None,
            subscription_number: 0,
            joined: None,
            partitions: BTreeMap::new(),
            ends: BTreeMap::new(),
            refresh_at: None,
            generations: Generations::default(),
            fetching: BTreeMap::new(),
            rebalances: VecDeque::new(),
            errors: Errors::default(),
            turn: 0,
            next_auto_commit: auto_commit.map(|every| Instant::now() + every),
            committing: None,
            metadata: cluster.watch_metadata(),
            events,
            report,
            cluster,
            config,
        })
    }

    /// Subscribes to `topics` as a group member, replacing any subscription or assignment.
    ///
    /// # Errors
    /// No group id is configured.
    pub async fn subscribe(
        &mut self,
        topics: impl IntoIterator<Item = impl Into<Arc<str>>>,
    ) -> Result<(), ConsumerError> {
        let Some(coordinator) = self.coordinator.clone() else {
            return Err(ConsumerError::InvalidUse("a subscription needs a group id"));
        };
        self.unsubscribe().await;
        let topics: BTreeSet<Arc<str>> = topics.into_iter().map(Into::into).collect();
        self.cluster
            .want(|wanted| wanted.topics.extend(topics.iter().cloned()));
        self.membership = Some(Membership::new(coordinator, &self.config, topics));
        Ok(())
    }

    /// Assigns `partitions` manually, without joining a group. Starts from the committed offsets if
    /// a group id is configured.
    pub async fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.unsubscribe().await;
        for partition in partitions {
            self.cluster.want(|wanted| {
                wanted.topics.insert(Arc::clone(&partition.topic));
            });
            let state = PartitionState::new(Phase::NeedsCommitted, self.generations.next());
            self.partitions.insert(partition, state);
        }
        self.refresh_at = None;
    }

    /// Drops all partitions and leaves the group. Commits first if auto-commit is enabled.
    pub async fn unsubscribe(&mut self) {
        if self.next_auto_commit.is_some() && !self.partitions.is_empty() {
            let deadline = Instant::now() + self.config.client.request_timeout;
            if let Err(error) = self.commit_until(deadline).await {
                tracing::debug!(%error, "offsets were not committed");
            }
        }
        let deadline = Instant::now() + self.config.client.request_timeout;
        self.cancel_join(deadline).await;
        if let Some(membership) = self.membership.take() {
            leave::leave(&membership.coordinator, &membership.committer(), deadline).await;
        }
        self.subscription_number += 1;
        self.joined = None;
        self.partitions.clear();
        self.rebalances.clear();
    }

    /// Returns the currently assigned partitions.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        let held = self
            .partitions
            .iter()
            .filter(|(_, state)| !state.is_revoking);
        held.map(|(partition, _)| partition.clone()).collect()
    }

    /// Waits up to `timeout` for records or rebalance events.
    ///
    /// This method is cancel safe: pending results are returned by the next poll.
    ///
    /// # Errors
    /// A non-retriable error occurred. Records that were already fetched are returned by the next
    /// poll.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Polled, ConsumerError> {
        let deadline = Instant::now() + timeout;
        if let Some(membership) = &self.membership {
            membership.heartbeat_state.polled();
        }
        if self.rebalances.is_empty() {
            self.complete_revocation();
        }
        loop {
            self.drain_events();
            self.update_membership().await?;
            // Auto-commit before returning new records, so that only processed records are
            // committed.
            self.auto_commit(Instant::now());
            self.start_requests();
            // Return errors before records, or busy partitions would hide a failing partition
            // forever.
            if let Some(error) = self.errors.pop() {
                return Err(error);
            }
            let polled = self.take_polled();
            if !polled.is_empty() {
                self.start_requests();
                return Ok(polled);
            }
            if Instant::now() >= deadline || self.has_stopped() {
                return Ok(Polled::default());
            }
            self.wait(deadline).await;
        }
    }

    /// Starts any offset lookups, fetches and metadata probes that are due.
    fn start_requests(&mut self) {
        let now = Instant::now();
        self.look_up(now);
        self.start_fetches(now);
        self.probe_stalled_fetches(now);
    }

    /// Asks for the metadata that a partition without a known leader needs.
    fn find_leaders(&mut self, now: Instant) {
        if self.refresh_at.is_none_or(|at| now >= at) {
            self.refresh_at = Some(now + self.config.client.retry_backoff_max);
            self.cluster.request_refresh();
        }
    }

    /// Returns whether every partition has been returned up to its offset of [`Consumer::stop_at`].
    fn has_stopped(&self) -> bool {
        let has_stopped = |(partition, state): (_, &PartitionState)| {
            let position = state.position().map(|position| position.offset);
            position.is_some_and(|position| self.ends.get(partition) == Some(&position))
        };
        !self.partitions.is_empty() && self.partitions.iter().all(has_stopped)
    }

    async fn wait(&mut self, deadline: Instant) {
        let wakeup = self.next_wakeup(deadline);
        let heartbeat_state = self
            .membership
            .as_ref()
            .map(|membership| Arc::clone(&membership.heartbeat_state));
        let status_changed = async {
            match &heartbeat_state {
                Some(heartbeat_state) => heartbeat_state.changed.notified().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            event = self.events.recv() => if let Some(event) = event { self.on_event(event) },
            changed = self.metadata.changed() => if changed.is_err() { sleep_until(wakeup).await },
            () = status_changed => {}
            () = sleep_until(wakeup) => {}
        }
    }

    fn next_wakeup(&self, deadline: Instant) -> Instant {
        let now = Instant::now();
        let pauses = self
            .partitions
            .values()
            .filter_map(|state| state.not_before);
        let probes = self.fetching.values().map(|in_flight| in_flight.probe_at);
        let join = self
            .membership
            .as_ref()
            .and_then(|membership| membership.not_before);
        let later = pauses
            .chain(probes)
            .chain(join)
            .chain(self.refresh_at)
            .chain(self.next_auto_commit);
        later
            .filter(|at| *at > now)
            .min()
            .map_or(deadline, |at| at.min(deadline))
    }

    /// Applies all pending results of background tasks.
    fn drain_events(&mut self) {
        while let Ok(event) = self.events.try_recv() {
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Fetched(fetched) => self.on_fetched(fetched),
            Event::LookupResult(found) => self.on_lookup(found),
            Event::Joined {
                subscription,
                member_id,
                result,
            } => self.on_joined(subscription, member_id, result),
        }
    }

    /// Takes the pending rebalance events or else buffered records, starting at a different
    /// partition each time.
    fn take_polled(&mut self) -> Polled {
        let mut polled = Polled {
            records: Vec::new(),
            events: self.rebalances.drain(..).collect(),
        };
        // Deliver rebalance events before any records of the affected partitions.
        if !polled.events.is_empty() {
            return polled;
        }
        let count = self.partitions.len();
        self.turn = if count == 0 {
            0
        } else {
            (self.turn + 1) % count
        };
        let turn = self.turn;
        let max = self.config.poll_records_max;
        for pass in 0..2 {
            for (index, state) in self.partitions.values_mut().enumerate() {
                let is_its_turn = (index >= turn) == (pass == 0);
                let remaining = max - polled.records.len();
                if is_its_turn && remaining > 0 {
                    state.take(remaining, &mut polled.records);
                }
            }
        }
        polled
    }

    fn spawn<F>(&self, task: impl FnOnce(mpsc::Sender<Event>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_task(task(self.report.clone()));
    }

    /// Spawns a background task that is cancelled when the consumer closes.
    fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let shutdown = self.cluster.shutdown().clone();
        self.cluster.tasks().spawn(async move {
            shutdown.run_until_cancelled(task).await;
        })
    }

    /// Commits if auto-commit is enabled, leaves the group within `timeout`, and shuts down.
    pub async fn close(mut self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.unsubscribe()).await;
        self.cluster.end();
        // Close the channel, so that background tasks do not block on sending their results.
        self.events.close();
        self.cluster.close().await;
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.cluster.end();
    }
}

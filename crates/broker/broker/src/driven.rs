//! Runs a broker without threads, sockets or real time, for the deterministic simulator.
//!
//! The components, background tasks and [`BrokerHandle`] are the production ones (`assembly.rs`).
//! The caller takes the place of the scheduler: it steps the shards, polls the futures, runs the
//! queued disk jobs, delivers network messages and sets the clock.
//!
//! # Invariant
//! The same sequence of calls always gives the same results.

mod snapshot;
mod streams;

use std::{path::PathBuf, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use ottla_controller_client::ControllerClient;
use ottla_storage::LogDirError;
use ottla_tasks::Task;
use ottla_types::{BrokerEpoch, MonotonicMs, SubscriptionId};

use crate::{
    assembly::{
        Parts, Platform, StartError, controller_host::record_registration, recovery::Recovered,
    },
    config::BrokerConfig,
    disk::Disk,
    handle::BrokerHandle,
    runtime::{
        clock::Clock,
        worker_pool::{Executor, WorkerPool},
    },
    shard::Shard,
};

pub use crate::{
    replication::replica_fetcher::{
        driven::{Call, Uplink},
        ping::Ping,
    },
    runtime::{clock::DrivenClock, worker_pool::Job},
};
pub use snapshot::ReplicaSnapshot;
pub use streams::{Downlink, ToSend};

/// A broker that makes progress only when its caller steps it. Dropping it simulates a crash.
pub struct DrivenBroker {
    parts: Arc<Parts>,
    shards: Vec<Shard>,
    tasks: Vec<BoxFuture<'static, ()>>,
    /// Passes the result of log recovery to the startup task.
    recovered: Option<oneshot::Sender<Recovered>>,
}

/// A queued job of a thread pool, for the simulator to run.
pub struct DiskJob {
    pub run: Job,
    /// For a flush, the log directory that it syncs. `None` for all other jobs.
    pub syncs: Option<PathBuf>,
}

impl DrivenBroker {
    /// Opens the log directory and requests a registration. `incarnation` must increase with each
    /// restart of the broker.
    ///
    /// # Errors
    /// A log directory cannot be opened, belongs to another node or cluster, or is a copy of
    /// another one.
    pub fn open(
        config: BrokerConfig,
        clock: Arc<DrivenClock>,
        incarnation: u32,
    ) -> Result<DrivenBroker, StartError> {
        let id = config.broker_id.get().unsigned_abs();
        let incarnation = u64::from(incarnation);
        let io_pool = Arc::new(WorkerPool::manual());
        let platform = Platform {
            clock: Clock::Driven(clock),
            executor: Executor::Manual,
            cache_pool: Arc::clone(&io_pool),
            cleaner_pool: Arc::clone(&io_pool),
            io_pool,
            runtime: None,
        };
        let parts = Parts::open(config, platform)?;
        parts.register(Uuid::from_u64_pair(id.into(), incarnation));
        let (recovered, recovery) = oneshot::channel();
        let shards = parts.shards(SubscriptionId(incarnation << 32));
        let tasks = parts.background_tasks(recovery.map(Result::ok).boxed());
        Ok(DrivenBroker {
            shards,
            tasks: tasks.into_iter().map(Task::unsupervised).collect(),
            recovered: Some(recovered),
            parts,
        })
    }

    /// Returns a request handle. Its futures need no runtime and use the virtual clock.
    pub fn handle(&self) -> BrokerHandle {
        self.parts.handle()
    }

    /// Returns the controller client, whose messages the caller must deliver.
    pub fn controller_client(&self) -> &ControllerClient {
        &self.parts.shared.controller_client
    }

    /// Recovers the logs without retries, which lets startup continue. Call it once. Returns the
    /// number of logs that lost flushed records.
    ///
    /// # Errors
    /// Fails if the partitions of a log directory cannot be listed, or a log has a transient error.
    /// A log that cannot be opened for another reason is reported to the controller instead.
    pub fn recover(&mut self) -> Result<usize, LogDirError> {
        let no_retries = CancellationToken::new();
        no_retries.cancel();
        let mut recovered = Recovered::default();
        self.parts.recover(&no_retries, &mut recovered)?;
        let damaged = recovered.damaged.len();
        if let Some(startup) = self.recovered.take() {
            let _ = startup.send(recovered);
        }
        Ok(damaged)
    }

    /// Persists the broker epoch of an accepted registration and passes it to the controller
    /// client.
    pub fn on_registered(&self, incarnation: Uuid, epoch: BrokerEpoch) {
        let persisted = record_registration(&self.parts.disks, epoch);
        self.controller_client()
            .on_registered(incarnation, epoch, persisted);
    }

    /// Polls each background task once. Call it after every event and as time passes.
    pub fn poll_tasks(&mut self) {
        self.tasks.retain_mut(|task| task.now_or_never().is_none());
    }

    /// Takes the pings that the broker has sent to others since the last call.
    #[must_use]
    pub fn take_pings(&self) -> Vec<Ping> {
        self.parts.peers.fetchers.take_pings()
    }

    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// Returns when a shard needs its next step: now if it has input, otherwise at its next timer.
    /// The first shard also has the timers of the journal writers, whose syncs are disk jobs.
    pub fn next_step(&self, shard: usize) -> MonotonicMs {
        if !self.parts.shared.router.mailbox(shard).is_empty() {
            return self.parts.shared.clock.now();
        }
        let disks = self.parts.disks.iter().filter(|_| shard == 0);
        let syncs = disks.filter_map(|disk| disk.journal_writer.due_time());
        syncs.fold(self.shards[shard].next_tick(), MonotonicMs::min)
    }

    /// Lets a shard process its mailbox and expired timers, or only acknowledgements as a network
    /// thread would.
    pub fn step(&mut self, shard: usize) {
        let mailbox = self.parts.shared.router.mailbox(shard);
        if let Some(acks) = mailbox.take_lone_acks() {
            self.shards[shard].count_acks(acks);
            return;
        }
        // Only `stop` posts an input that ends a shard.
        let _ = self.shards[shard].step(mailbox.take());
    }

    /// Takes the next queued disk job. The heartbeats show a flush as in flight until it has run.
    #[must_use]
    pub fn take_job(&self) -> Option<DiskJob> {
        let shared = &self.parts.shared;
        let of_disk = |disk| take_job_of(disk, &shared.clock);
        self.parts.disks.iter().find_map(of_disk).or_else(|| {
            let run = shared.io_pool.take()?;
            Some(DiskJob { run, syncs: None })
        })
    }

    /// Starts a controlled shutdown, like [`crate::Broker::controlled_shutdown`].
    pub fn controlled_shutdown(&self) -> BoxFuture<'static, ()> {
        let parts = Arc::clone(&self.parts);
        async move { parts.hand_over().await }.boxed()
    }

    /// Stops gracefully on the calling thread, like [`crate::Broker::stop`].
    ///
    /// # Errors
    /// A log could not be closed or the directory could not be written. No clean-shutdown marker
    /// exists then.
    pub fn stop(self) -> Result<(), LogDirError> {
        self.parts
            .disks
            .iter()
            .for_each(|disk| disk.scheduler.run_inline());
        self.parts.shared.io_pool.run_inline();
        let mut closed = std::pin::pin!(self.parts.close_shards());
        let mut offsets = None;
        for (mut shard, mailbox) in self.shards.into_iter().zip(self.parts.shared.router.all()) {
            if let Some(end) = shard.step(mailbox.take()) {
                shard.end(end);
            }
            offsets = closed.as_mut().now_or_never();
        }
        self.parts.close_log_dirs(&offsets.unwrap_or_default())
    }
}

fn take_job_of(disk: &Arc<Disk>, clock: &Clock) -> Option<DiskJob> {
    let job: Job = match disk.journal_writer.begin(&disk.log_dir, clock) {
        Some(sync) => {
            let disk = Arc::clone(disk);
            let clock = clock.clone();
            Box::new(move || sync.run(&disk, &clock))
        }
        None => match disk.scheduler.take_any()? {
            (job, true) => job,
            (run, false) => return Some(DiskJob { run, syncs: None }),
        },
    };
    let flushes = Arc::clone(&disk.flushes);
    let slot = flushes.begin(clock.now());
    Some(DiskJob {
        run: Box::new(move || {
            job();
            flushes.end(slot);
        }),
        syncs: Some(disk.log_dir.path().to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use ottla_controller_client::ControllerError;
    use ottla_storage::testing::MemFiles;
    use ottla_types::{BrokerId, WallClockMs};

    use ottla_controller_client::{PendingCall, Transport};
    use ottla_metadata::{Command, Outcome, balancer};

    use super::*;

    struct Unreachable;

    impl Transport for Unreachable {
        fn execute(&self, _: Command, _: tokio::time::Instant) -> PendingCall<(u64, Outcome)> {
            std::future::pending().boxed()
        }

        fn call_balancer(&self, _: &balancer::Request) -> PendingCall<balancer::Status> {
            std::future::pending().boxed()
        }
    }

    #[test]
    fn a_stuck_barrier_does_not_hold_other_callers_past_their_deadline() {
        let mut config = BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[]);
        config.log_dirs[0].files = Arc::new(MemFiles::new());
        let clock = Arc::new(DrivenClock::default());
        let broker = DrivenBroker::open(config, Arc::clone(&clock), 1).unwrap();
        broker.controller_client().set_transport(Unreachable);
        let handle = broker.handle();
        let barrier = |deadline| {
            handle
                .barrier(clock.instant_at(MonotonicMs(deadline)))
                .boxed()
        };
        let mut calls = [60_000, 50].map(barrier);
        let mut poll_at = |now| {
            clock.set(MonotonicMs(now), WallClockMs(0));
            calls.each_mut().map(|call| call.now_or_never())
        };
        assert_eq!(poll_at(49), [None, None]);
        assert_eq!(poll_at(50), [None, Some(Err(ControllerError::TimedOut))]);
    }
}

//! Runs a broker in production: shards on threads, background tasks on tokio, replication over
//! gRPC.

use std::{io, sync::Arc, thread::JoinHandle, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::BoxStream};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tracing::{error, info};
use uuid::Uuid;

use ottla_rpc::{
    Connection,
    stream::{HTTP2_FRAME_BYTES_MAX, ReplicateService},
};
use ottla_tasks::Task;
use ottla_types::SubscriptionId;

use crate::{
    api::BrokerState,
    assembly::{Parts, Platform, StartError, recovery::Recovered},
    config::BrokerConfig,
    disk::journal::JournalWriter,
    handle::BrokerHandle,
    mailbox::Input,
    replication::{
        replica_fetcher::HTTP2_WINDOW_BYTES,
        replica_stream::{FOLLOWER_MESSAGE_BYTES_MAX, FollowerStreams, ReplicationService},
    },
    runtime::{
        clock::Clock,
        worker_pool::{Executor, WorkerPool},
    },
};

const RECOVERY_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A running broker, which owns the shard threads and the background tasks. Requests go through its
/// [`BrokerHandle`].
pub struct Broker {
    parts: Arc<Parts>,
    shards: Vec<JoinHandle<()>>,
    journal_writers: Vec<JoinHandle<()>>,
    /// Stops the controller client, which is the last step of a graceful shutdown.
    stop_controller_client: CancellationToken,
}

impl Broker {
    /// Starts a broker. It registers immediately and recovers its logs in the background, so bind
    /// the Kafka listeners first. Call [`Broker::serve_peers`] next.
    ///
    /// # Errors
    /// See [`StartError`]. Later failures are logged and show in [`BrokerHandle::state`].
    pub async fn start(config: BrokerConfig) -> Result<Broker, StartError> {
        let threads = &config.server.threads;
        let platform = Platform {
            clock: Clock::system(),
            executor: Executor::Threads,
            io_pool: Arc::new(WorkerPool::start_with_spare("lookup", threads.io_threads)?),
            cache_pool: Arc::new(WorkerPool::start_with_spare("cache", threads.io_threads)?),
            cleaner_pool: Arc::new(WorkerPool::start_in_background("cleaner", 1)?),
            runtime: Some(tokio::runtime::Handle::current()),
        };
        let opening = spawn_blocking(|| Parts::open(config, platform));
        let parts = opening.await.map_err(io::Error::from)??;

        let first_subscription = parts.shared.clock.wall().0.unsigned_abs() << 20;
        let mut shards = Vec::new();
        for shard in parts.shards(SubscriptionId(first_subscription)) {
            shards.push(shard.spawn(&parts.tasks)?);
        }
        let mut journal_writers = Vec::new();
        for disk in parts.disks.iter() {
            journal_writers.extend(JournalWriter::spawn(disk, &parts.shared.clock)?);
        }
        let stop_controller_client = CancellationToken::new();
        parts.register(Uuid::new_v4());
        parts
            .shared
            .controller_client
            .start(stop_controller_client.clone())?;

        let tasks = parts.background_tasks(recover_with_retries(Arc::clone(&parts)).boxed());
        for task in tasks {
            parts.tasks.spawn(task);
        }
        Ok(Broker {
            parts,
            shards,
            journal_writers,
            stop_controller_client,
        })
    }

    /// Serves replication and the given gRPC `services` on the connections of other brokers.
    // Not generic, so that this crate compiles the replica streams and not the caller
    // (docs/CONTRIBUTING.md#build-profiles).
    pub fn serve_peers(&self, connections: BoxStream<'static, Connection>, services: Routes) {
        let streams = Arc::clone(&self.parts.peers.streams);
        let serving = serve_replication(streams, services, connections);
        let listener = Task::vital("replication_listener", serving);
        self.parts.tasks.spawn(listener);
    }

    pub fn handle(&self) -> BrokerHandle {
        self.parts.handle()
    }

    /// Returns whether another broker can take over from this one, so that its clients can move.
    pub fn has_successor(&self) -> bool {
        self.parts.has_successor()
    }

    /// Moves this broker's leaderships to other brokers while it keeps serving.
    ///
    /// Returns immediately if no other broker can take over, after a few seconds if there is no
    /// active controller, and at the latest after `ottla.shutdown.timeout.ms`.
    pub async fn controlled_shutdown(&self) {
        self.parts.hand_over().await;
        self.parts.leave().await;
    }

    /// Fails pending requests, flushes and closes the logs, and writes the clean-shutdown marker.
    pub async fn stop(mut self) {
        let offsets = self.parts.close_shards().await;
        self.join().await;
        match spawn_blocking(move || self.parts.close_log_dirs(&offsets)).await {
            Ok(Ok(())) => info!("stopped"),
            Ok(Err(error)) => error!(%error, "write clean shutdown marker"),
            Err(error) => error!(%error, "close log directory"),
        }
        self.stop_controller_client.cancel();
    }

    /// Stops like a killed process, without flushing or handing over anything. For tests.
    pub async fn kill(mut self) {
        self.parts.advance_state(BrokerState::ShuttingDown);
        self.stop_controller_client.cancel();
        self.parts.shared.router.post_all(|| Input::Kill);
        self.join().await;
    }

    /// Cancels the background tasks and waits for them, the shards and the thread pools to finish.
    async fn join(&mut self) {
        let parts = Arc::clone(&self.parts);
        let shards = std::mem::take(&mut self.shards);
        let journal_writers = std::mem::take(&mut self.journal_writers);
        parts.tasks.stop().await;
        let joining = spawn_blocking(move || {
            for shard in shards {
                let _ = shard.join();
            }
            for disk in parts.disks.iter() {
                disk.journal_writer.close();
            }
            for writer in journal_writers {
                let _ = writer.join();
            }
            parts.shared.cache_pool.close();
            for disk in parts.disks.iter() {
                disk.scheduler.close();
            }
            parts.shared.io_pool.close();
            parts.shared.cleaner.pool.close();
        });
        let _ = joining.await;
    }
}

/// Recovers the logs on a blocking thread, retrying if the directory cannot be listed (guarantee
/// `acked-records-survive`). Returns `None` if the broker is stopping or its log directory has
/// failed.
async fn recover_with_retries(parts: Arc<Parts>) -> Option<Recovered> {
    let mut recovered = Recovered::default();
    loop {
        let attempt = Arc::clone(&parts);
        let attempt = move || {
            let result = attempt.recover(attempt.tasks.token(), &mut recovered);
            (result, recovered)
        };
        recovered = match spawn_blocking(attempt).await {
            // Logs that were skipped because of the shutdown must not be reported as damaged.
            Ok(_) if parts.tasks.token().is_cancelled() => return None,
            Ok((Ok(()), recovered)) => return Some(recovered),
            Ok((Err(error), so_far)) => {
                error!(%error, "recover logs");
                so_far
            }
            Err(error) => {
                error!(%error, "log recovery panicked");
                return None;
            }
        };
        if parts.disks[recovered.disks].log_dir.failed() {
            return None;
        }
        tokio::time::sleep(RECOVERY_RETRY_DELAY).await;
    }
}

async fn serve_replication(
    streams: Arc<FollowerStreams>,
    services: Routes,
    followers: BoxStream<'static, Connection>,
) {
    let service = ReplicateService::new(ReplicationService { streams }, FOLLOWER_MESSAGE_BYTES_MAX);
    // The listener closes before the broker stops; open replica streams must outlive it.
    let incoming = followers
        .map(io::Result::Ok)
        .chain(futures::stream::pending());
    let server = tonic::transport::Server::builder()
        .initial_stream_window_size(HTTP2_WINDOW_BYTES)
        .initial_connection_window_size(HTTP2_WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .http2_keepalive_interval(Some(Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(Duration::from_secs(2)))
        .add_routes(services)
        .add_service(service);
    if let Err(error) = server.serve_with_incoming(incoming).await {
        error!(%error, "replication listener");
    }
}

//! The state that the tiering, backup and restore tasks of one broker share, and their error type.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

use ottla_broker::{BrokerHandle, ChangeRemoteError, ControllerError};
use ottla_bucket::{Bucket, BucketError, Owner};
use ottla_config::{BACKUP_RETENTION_MS, RemoteConfig, ServerConfig};
use ottla_ledger::Tenant;
use ottla_metadata::{CommandError, Image, RemoteCommand};
use ottla_rpc::peer::{BackupCall, BackupReply};
use ottla_storage::ReadError;
use ottla_types::{BrokerId, MonotonicMs, TopicId, WallClockMs};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a lasting problem is logged.
const LOG_INTERVAL_MS: u64 = 30_000;
const INTERRUPTIONS_MAX: u32 = 5;
const UNKNOWN_LIFECYCLE: &str = "with versioning or soft delete, deleted records may stay in the bucket for ever. \
    Give it a lifecycle rule that removes noncurrent versions and their delete markers, and set \
    ottla.remote.storage.versions.retention.ms to the time that it keeps them, or to 0 if it keeps none";

/// Why a step of tiering, backup or restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("cannot read the local log: {0}")]
    Local(#[from] ReadError),
    #[error(transparent)]
    Command(#[from] CommandError),
    /// A leader or the metadata changed during the operation. A retry may succeed.
    #[error("{0}")]
    Interrupted(String),
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error(transparent)]
    Change(#[from] ChangeRemoteError),
    #[error("the broker is stopping")]
    Stopping,
    /// A broker failed its part in a backup round. `reason` is its error, or says that it did not
    /// respond.
    #[error("broker {broker}: {reason}")]
    Member {
        broker: BrokerId,
        reason: ottla_rpc::convert::PeerFailure,
    },
    /// Retrying will not help until an operator intervenes.
    #[error("{0}")]
    Refused(String),
}

impl RemoteError {
    /// Returns whether the next attempt may work without anything being repaired.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Interrupted(_) | Self::Controller(_) | Self::Change(_) | Self::Stopping => true,
            Self::Bucket(_)
            | Self::Local(_)
            | Self::Command(_)
            | Self::Member { .. }
            | Self::Refused(_) => false,
        }
    }
}

/// Access to the other brokers, and to this broker's transaction coordinator.
pub trait Peers: Send + Sync + 'static {
    /// Delivers a call to [`crate::Remote::serve`] on another broker. `None` if that fails.
    fn call(&self, broker: BrokerId, call: BackupCall) -> BoxFuture<'static, Option<BackupReply>>;

    /// Pauses the transaction coordinator until the result is dropped, or until the deadline.
    fn pause_transactions(&self, deadline: Instant) -> BoxFuture<'_, Box<dyn Send>>;
}

/// The result of the last backup round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupStatus {
    /// The time of the newest complete restore point, if this broker knows of one.
    pub newest: Option<WallClockMs>,
    /// The number of partitions that the last restore point lacks.
    pub incomplete_partitions: usize,
    /// The number of topics that must erase records sooner than restore points expire.
    pub erasure_conflicts: usize,
}

#[derive(Default)]
pub(crate) struct State {
    /// This cluster's ownership record, if the last check found it in the bucket.
    pub(crate) owner: Option<Owner>,
    pub(crate) has_owned: bool,
    /// Whether the heartbeats show that no other cluster runs with the same ownership record.
    pub(crate) is_alone: bool,
    /// Whether another cluster with the same ownership record was running first. This cluster then
    /// counts as running on copies of its disks.
    pub(crate) is_copy: bool,
    pub(crate) backup: BackupStatus,
    /// When this broker last heard of a new complete point, or else when it started.
    pub(crate) backed_up_at: MonotonicMs,
    pub(crate) tasks: BTreeMap<&'static str, Attempts>,
    /// When the problem of each task was last logged.
    logged: BTreeMap<&'static str, MonotonicMs>,
}

/// The recent results of one kind of background work, such as uploads.
#[derive(Clone, Default)]
pub(crate) struct Attempts {
    pub(crate) problem: Option<String>,
    interruptions: u32,
}

impl Attempts {
    /// Returns whether the last attempt worked.
    pub(crate) fn is_clean(&self) -> bool {
        self.problem.is_none() && self.interruptions == 0
    }

    /// Records the result of an attempt. A transient error becomes a problem only if it keeps
    /// happening.
    pub(crate) fn record(&mut self, result: Result<(), RemoteError>) {
        match result {
            Ok(()) => *self = Attempts::default(),
            Err(error) if error.is_transient() && self.interruptions < INTERRUPTIONS_MAX => {
                tracing::debug!(reason = error.to_string(), "interrupted");
                self.interruptions += 1;
            }
            Err(error) => self.problem = Some(error.to_string()),
        }
    }
}

pub(crate) struct Context {
    pub(crate) broker: BrokerHandle,
    pub(crate) bucket: Bucket,
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) config: RemoteConfig,
    pub(crate) peers: Box<dyn Peers>,
    pub(crate) state: Mutex<State>,
}

impl Context {
    /// Returns the owner epoch in which this cluster owns the bucket. `None` if the cluster does
    /// not own the bucket, or has not checked yet.
    pub(crate) fn owner_epoch(&self) -> Option<u64> {
        let claim_id = self.broker.image().bucket?;
        let state = self.state.lock();
        let owner = state
            .owner
            .as_ref()
            .filter(|owner| owner.claim_id == claim_id);
        owner
            .filter(|_| !state.is_copy)
            .map(|owner| owner.owner_epoch)
    }

    /// Returns the longest backup retention that any broker has configured, so that one
    /// misconfigured broker cannot expire restore points early (guarantee `no-early-expiry`).
    pub(crate) fn backup_retention_ms(&self) -> u64 {
        let image = self.broker.image();
        let files = image.broker_files();
        let theirs = files.filter_map(|(_, file)| file.get(BACKUP_RETENTION_MS)?.parse().ok());
        theirs.fold(self.config.backup_retention_ms, u64::max)
    }

    /// Returns how long the bucket keeps a deleted object.
    ///
    /// # Errors
    /// It may keep them, and the operator has not said for how long.
    pub(crate) fn versions_retention_ms(&self) -> Result<u64, RemoteError> {
        match self.config.versions_retention_ms {
            Some(ms) => Ok(ms),
            None if self.bucket.may_keep_versions() => {
                Err(RemoteError::Refused(UNKNOWN_LIFECYCLE.to_owned()))
            }
            None => Ok(0),
        }
    }

    pub(crate) fn after(&self, duration: Duration) -> Instant {
        self.broker.clock().instant() + duration
    }

    pub(crate) async fn sleep_ms(&self, ms: u64) {
        self.broker.clock().sleep(Duration::from_millis(ms)).await;
    }

    /// Returns whether this broker is the one that runs the backup rounds and deletes objects.
    pub(crate) fn is_in_charge(&self, image: &Image) -> bool {
        self.owner_epoch().is_some()
            && self.broker.runs_cluster_jobs(image)
            && self.state.lock().is_alone
    }

    pub(crate) async fn change(&self, command: RemoteCommand) -> Result<(), RemoteError> {
        let changed = self
            .broker
            .change_remote(command, self.after(COMMAND_TIMEOUT));
        Ok(changed.await?)
    }

    /// Runs a job that may block on the disk or take long.
    pub(crate) async fn off_thread<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, RemoteError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        self.broker
            .on_io_pool(job)
            .await
            .ok_or(RemoteError::Stopping)?
    }

    /// Records the result of a task's attempt, for the log and the health check.
    pub(crate) fn record_result(&self, task: &'static str, result: Result<(), RemoteError>) {
        let now = self.broker.clock().now();
        let mut state = self.state.lock();
        let State { tasks, logged, .. } = &mut *state;
        let attempts = tasks.entry(task).or_default();
        attempts.record(result);
        match &attempts.problem {
            None if logged.remove(task).is_some() => info!(task, "the bucket is in use again"),
            Some(problem)
                if logged
                    .get(task)
                    .is_none_or(|at| now.ms_since(*at) >= LOG_INTERVAL_MS) =>
            {
                warn!(task, problem, "cannot use the bucket");
                logged.insert(task, now);
            }
            _ => {}
        }
    }
}

/// Returns the tenant that pays for the work on a topic.
pub(crate) fn owner_of(image: &Image, topic_id: TopicId) -> Tenant {
    Tenant::named(image.topics.get(&topic_id).map_or("", |topic| &topic.owner))
}

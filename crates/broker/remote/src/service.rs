//! The entry points of tiering and backup: the tasks that a broker runs, the handler for calls from
//! other brokers, and the status for operators.

use std::{sync::Arc, time::Duration};

use ottla_broker::BrokerHandle;
use ottla_bucket::Bucket;
use ottla_config::ServerConfig;
use ottla_ledger::Usage;
use ottla_metadata::RemoteLog;
use ottla_rpc::peer::{BackupCall, BackupReply};
use ottla_tasks::Task;
use ottla_types::{PartitionId, WallClockMs};

use crate::{
    backup::{self, member::Member, protocol::encode_reply},
    collector,
    context::{BackupStatus, Context, Peers, RemoteError},
    ownership, restore,
    source::remote_log,
    tiering::{Tiering, forgotten},
};

/// The backup counts as stale after this many intervals without a complete restore point, plus
/// [`STALE_GRACE_MS`] for a failover.
const STALE_INTERVALS: u64 = 3;
const STALE_GRACE_MS: u64 = 30_000;
const READ_ONLY_RESTORE_MAKES_NO_BACKUP: &str = "backup: a read-only restore or a clone makes none. Unset ottla.backup.interval.ms, \
    or restore on empty disks with ottla.restore.mode=takeover";

struct Inner {
    cx: Context,
    member: Member,
    tiering: Tiering,
}

/// A cheap handle to one broker's use of the bucket.
#[derive(Clone)]
pub struct Remote(Arc<Inner>);

/// One broker's view of the bucket and the backup. The sizes and counts are sums over the
/// partitions that this broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Messages about problems that need an operator. Empty if the bucket and the backup are known
    /// to work.
    pub problems: Vec<String>,
    /// Whether the cluster was restored in read-only mode, and so writes nothing to the bucket.
    pub is_read_only_restore: bool,
    /// The result of the last backup round. `None` if `ottla.backup.interval.ms` is not set.
    pub backup: Option<BackupStatus>,
    pub size_bytes: u64,
    pub segments: u64,
    /// The committed records that are to be uploaded in segments.
    pub copy_lag_records: u64,
}

impl Remote {
    /// Returns `None` if `server` names no bucket. Nothing happens until [`Remote::tasks`] run.
    pub fn new(
        broker: BrokerHandle,
        bucket: Bucket,
        server: Arc<ServerConfig>,
        peers: Box<dyn Peers>,
    ) -> Option<Remote> {
        let config = server.remote.clone()?;
        let cx = Context {
            broker,
            bucket,
            server,
            config,
            peers,
            state: Default::default(),
        };
        cx.state.lock().backed_up_at = cx.broker.clock().now();
        Some(Remote(Arc::new(Inner {
            cx,
            member: Member::default(),
            tiering: Tiering::new(),
        })))
    }

    /// Returns the tasks to run for as long as the broker runs. They can be dropped at any time. A
    /// task that the configuration does not need ends at once.
    pub fn tasks(&self) -> Vec<Task> {
        let inner = || Arc::clone(&self.0);
        let ownership = async |inner: Arc<Inner>| ownership::run(&inner.cx).await;
        let tiering = async |inner: Arc<Inner>| inner.tiering.run(&inner.cx).await;
        let forgotten = async |inner: Arc<Inner>| forgotten::run(&inner.cx).await;
        let backup = async |inner: Arc<Inner>| backup::run(&inner.cx, &inner.member).await;
        let collector = async |inner: Arc<Inner>| collector::run(&inner.cx).await;
        let restore = async |inner: Arc<Inner>| restore::download::run(&inner.cx).await;
        vec![
            Task::vital_until_done("bucket_ownership", ownership(inner())),
            Task::vital("tiering", tiering(inner())),
            Task::vital("forgotten_uploads", forgotten(inner())),
            Task::vital_until_done("backup", backup(inner())),
            Task::vital("bucket_collector", collector(inner())),
            Task::vital("restore", restore(inner())),
        ]
    }

    /// Serves a call that another broker made through [`Peers::call`]. `None` if it is malformed.
    pub async fn serve(self, call: BackupCall) -> Option<BackupReply> {
        let reply = self.0.member.serve(&self.0.cx, call.try_into().ok()?).await;
        Some(encode_reply(reply))
    }

    /// Creates the topic `target` from `source`, as of the newest restore point up to `time` that
    /// has all its partitions. Each new partition has no leader until its records are downloaded.
    ///
    /// # Errors
    /// Fails if there is no such point or topic, `target` cannot be created, or the bucket cannot
    /// be read.
    pub async fn restore_topic(
        &self,
        source: &str,
        target: &str,
        time: Option<WallClockMs>,
    ) -> Result<restore::RestoredTopic, RemoteError> {
        restore::topic::begin(&self.0.cx, source, target, time).await
    }

    /// Returns whether the newest manifest in the bucket shows tiered records for a partition, even
    /// if the metadata does not know of them.
    ///
    /// # Errors
    /// Fails if the bucket cannot be read.
    pub async fn has_tiered_records(&self, id: PartitionId) -> Result<bool, RemoteError> {
        let bucket = &self.0.cx.bucket;
        let newest = RemoteLog {
            manifest: bucket.newest_manifest(id).await?,
            ..RemoteLog::default()
        };
        let log = bucket.get_manifest(id, &newest).await?.log;
        Ok(log.is_tiered && log.start < log.end)
    }

    /// Returns why the restore of the cluster cannot end with the brokers that are running.
    pub fn restore_obstacle(&self) -> Option<RemoteError> {
        backup::check_restore(&self.0.cx.broker.image()).err()
    }

    /// Like [`Remote::status`], but cheap: it visits no partition, and leaves the sizes and counts
    /// at zero.
    pub fn brief_status(&self) -> Status {
        let cx = &self.0.cx;
        let image = self.0.cx.broker.image();
        let owner_epoch = cx.owner_epoch();
        let state = cx.state.lock();
        let problems = state
            .tasks
            .iter()
            .filter_map(|(task, attempts)| Some(format!("{task}: {}", attempts.problem.as_ref()?)));
        let is_read_only_restore = image.only_reads_bucket() || !cx.config.is_writable;
        let mut status = Status {
            problems: problems.collect(),
            backup: cx.config.backup_interval_ms.map(|_| state.backup),
            is_read_only_restore,
            ..Status::default()
        };
        if !cx.config.is_writable && image.restored.is_none() {
            let problem = "this cluster was not restored: set ottla.restore.url on the controllers too, and empty their disks";
            status.problems.push(problem.to_owned());
        }
        if let Some(interval_ms) = cx.config.backup_interval_ms {
            let age_ms = cx.broker.clock().now().ms_since(state.backed_up_at);
            if is_read_only_restore {
                status
                    .problems
                    .push(READ_ONLY_RESTORE_MAKES_NO_BACKUP.to_owned());
            } else if age_ms.saturating_sub(STALE_GRACE_MS) / STALE_INTERVALS >= interval_ms {
                status.problems.push(format!(
                    "backup: no complete restore point for {} s",
                    age_ms / 1_000
                ));
            }
        }
        if status.problems.is_empty() && owner_epoch.is_none() && !is_read_only_restore {
            status
                .problems
                .push("ownership: not checked yet".to_owned());
        }
        status
    }

    /// Returns the age of the newest complete restore point, if this broker knows of one.
    pub fn backup_age(&self) -> Option<Duration> {
        let newest = self.0.cx.state.lock().backup.newest?;
        let age_ms = self.0.cx.broker.time().timestamp.0.saturating_sub(newest.0);
        Some(Duration::from_millis(age_ms.try_into().unwrap_or(0)))
    }

    /// Returns the problems, the backup's state and the sums over the partitions that this broker
    /// leads. Does no I/O.
    pub fn status(&self) -> Status {
        let cx = &self.0.cx;
        let image = self.0.cx.broker.image();
        let mut status = self.brief_status();
        for log in cx
            .broker
            .led_logs(|_| true)
            .iter()
            .filter(|log| log.remote.is_some())
        {
            let remote = remote_log(log);
            status.size_bytes += remote.size_bytes;
            status.segments += remote.segments;
            if cx.broker.topic_settings(&image, &log.topic).is_uploaded {
                status.copy_lag_records +=
                    log.high_watermark.since(remote.end).max(0).unsigned_abs();
            }
        }
        status
    }

    pub fn bucket(&self) -> &Bucket {
        &self.0.cx.bucket
    }

    /// Returns the use of the downloads and uploads that tenants share.
    pub fn usage(&self) -> [Usage; 2] {
        [self.0.cx.bucket.usage(), self.0.tiering.uploads.usage()]
    }
}

//! The entry points: the tasks to run, the calls of other brokers, and the state for operators.

use std::{sync::Arc, time::Duration};

use ottla_broker::BrokerHandle;
use ottla_bucket::Bucket;
use ottla_budget::Usage;
use ottla_config::ServerConfig;
use ottla_metadata::RemoteLog;
use ottla_rpc::peer::{BackupCall, BackupReply};
use ottla_tasks::Task;
use ottla_types::{PartitionId, WallClockMs};

use crate::{
    backup::{self, member::Member, protocol::encode_reply},
    collector,
    context::{BackupStatus, Context, Peers, RemoteError, is_read_only_restore},
    ownership, restore,
    source::remote_log,
    tiering::{Tiering, forgotten},
};

/// The backup is stale after this many intervals without a complete point, and the time for a failover.
const STALE_INTERVALS: u64 = 3;
const STALE_GRACE_MS: u64 = 30_000;
const RETENTION_IS_HELD: &str = "retention has been off since the restore. Once records and the offsets of idle groups may expire, run \
    `ottla config set brokers ottla.restore.retention.hold=false`";
const READ_ONLY_RESTORE_MAKES_NO_BACKUP: &str = "backup: a restore drill makes none. Unset ottla.backup.interval.ms, \
    or restore on empty disks with ottla.restore.mode=takeover";

struct Inner {
    cx: Context,
    member: Member,
    tiering: Tiering,
}

/// A cheap handle to one broker's use of the bucket.
#[derive(Clone)]
pub struct Remote(Arc<Inner>);

/// The sums are over the partitions that this broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// What needs an operator; empty if the bucket and the backup are known to work.
    pub problems: Vec<String>,
    /// Whether the cluster was restored without claiming the bucket, and so writes nothing.
    pub is_read_only_restore: bool,
    /// `None` if no interval is set.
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

    /// Returns the tasks to run for as long as the broker does. They can be dropped at any time.
    /// Those that the configuration does not need end at once.
    pub fn tasks(&self) -> Vec<Task> {
        let [a, b, c, d, e, f] = std::array::from_fn(|_| Arc::clone(&self.0));
        vec![
            Task::vital_until_done(
                "bucket_ownership",
                async move { ownership::run(&a.cx).await },
            ),
            Task::vital("tiering", async move { b.tiering.run(&b.cx).await }),
            Task::vital(
                "forgotten_uploads",
                async move { forgotten::run(&f.cx).await },
            ),
            Task::vital_until_done("backup", async move { backup::run(&c.cx, &c.member).await }),
            Task::vital(
                "bucket_collector",
                async move { collector::run(&d.cx).await },
            ),
            Task::vital(
                "restore",
                async move { restore::download::run(&e.cx).await },
            ),
        ]
    }

    /// Serves a call that another broker made through [`Peers::call`]. `None` if it is malformed.
    pub async fn serve(self, call: BackupCall) -> Option<BackupReply> {
        let reply = self.0.member.serve(&self.0.cx, call.try_into().ok()?).await;
        Some(encode_reply(reply))
    }

    /// Creates the topic `target` from `source` in the newest point up to `time` that has all of it, and
    /// returns that point. Each partition has no leader until its records are downloaded.
    ///
    /// # Errors
    /// There is no such point or topic, `target` cannot be created, or the bucket cannot be read.
    pub async fn restore_topic(
        &self,
        source: &str,
        target: &str,
        time: Option<WallClockMs>,
    ) -> Result<restore::RestoredTopic, RemoteError> {
        restore::topic::begin(&self.0.cx, source, target, time).await
    }

    /// Returns whether tiering has moved records of a partition to the bucket, whatever the metadata says.
    ///
    /// # Errors
    /// The bucket cannot be read.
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

    /// Like [`Remote::status`], but leaves the sums at zero, and so visits no partition.
    pub fn brief_status(&self) -> Status {
        let cx = &self.0.cx;
        let image = self.0.cx.broker.image();
        let (owner_epoch, state) = (cx.owner_epoch(), cx.state.lock());
        let problems = state
            .tasks
            .iter()
            .filter_map(|(task, attempts)| Some(format!("{task}: {}", attempts.problem.as_ref()?)));
        let is_read_only_restore = is_read_only_restore(&image) || !cx.config.is_writable;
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
        // A drill is not meant to last.
        if !is_read_only_restore && cx.broker.holds_retention() {
            status.problems.push(RETENTION_IS_HELD.to_owned());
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

    /// Visits all local partitions, without I/O.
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

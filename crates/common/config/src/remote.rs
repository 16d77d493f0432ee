//! The settings of the bucket, of backups and of restores.

use std::{collections::BTreeSet, fmt};

use ottla_types::{BrokerId, WallClockMs};

use crate::{
    error::ConfigError,
    statics::StaticConfig,
    text::{parse_bool, split_list},
};

pub const BACKUP_RETENTION_MS: &str = "ottla.backup.retention.ms";
/// The key that stops retention in a restored cluster.
pub const RETENTION_HOLD: &str = "ottla.restore.retention.hold";
const VERSIONS_RETENTION_MS: &str = "ottla.remote.storage.versions.retention.ms";
const URL: &str = "ottla.remote.storage.url";
const RESTORE_URL: &str = "ottla.restore.url";
const INTERVAL: &str = "ottla.backup.interval.ms";
const INTERVAL_MS_MIN: u64 = 100;

/// The bucket that tiered storage, backups and restores use, and their settings.
#[derive(Clone, PartialEq, Eq)]
pub struct RemoteConfig {
    /// `ottla.remote.storage.url`, or else `ottla.restore.url`.
    pub url: String,
    /// `ottla.remote.storage.options`, which are secret.
    pub options: String,
    /// Whether `ottla.remote.storage.url` is set. If not, the bucket is only read.
    pub is_writable: bool,
    /// `ottla.remote.storage.cache.bytes`.
    pub cache_bytes: usize,
    /// `ottla.remote.storage.versions.retention.ms`; `None` if the operator has not stated it.
    pub versions_retention_ms: Option<u64>,
    /// `remote.log.manager.task.interval.ms`.
    pub task_interval_ms: u64,
    /// `ottla.backup.interval.ms`; `None` if backups are off.
    pub backup_interval_ms: Option<u64>,
    /// `ottla.backup.retention.ms`.
    pub backup_retention_ms: u64,
    pub restore: Option<RestoreConfig>,
}

/// The keys `ottla.restore.*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreConfig {
    pub is_takeover: bool,
    pub time: Option<WallClockMs>,
    pub accepts: Accepts,
    /// The brokers that get the restored replicas. If empty, the restore point's brokers are used.
    pub broker_ids: BTreeSet<BrokerId>,
}

/// Which restore points the operator accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Accepts {
    #[default]
    Complete,
    /// Also a restore point that lacks partitions. Groups, and partitions that share transactions
    /// with the missing ones, then come from the last complete restore point.
    Incomplete,
    /// Also a restore point that lacks partitions, used unchanged. Transactions may be split.
    Inconsistent,
}

impl RemoteConfig {
    /// Returns `None` if no bucket is configured.
    pub(crate) fn read(statics: &StaticConfig) -> Result<Option<RemoteConfig>, ConfigError> {
        let number = |key| {
            statics
                .value(key)
                .and_then(|value| value.trim().parse().ok())
                .unwrap_or(0_u64)
        };
        let flag = |key| {
            statics
                .value(key)
                .and_then(|value| parse_bool(value.trim()))
                == Some(true)
        };
        let url = |key| {
            statics
                .non_empty(key)
                .map(|value| value.trim().trim_end_matches('/'))
        };
        // A URL is not shown, because it may hold credentials by mistake.
        let refuse = |key, reason: &str| Err(ConfigError::without_value(key, reason.to_owned()));
        let own = url(URL);
        let source = url(RESTORE_URL);
        let is_takeover = statics
            .value("ottla.restore.mode")
            .is_some_and(|mode| mode.trim() == "takeover");
        if let Some(key) = [URL, RESTORE_URL]
            .into_iter()
            .find(|key| url(key).is_some_and(|url| url.contains(['@', '?'])))
        {
            return refuse(
                key,
                "must not hold credentials or a query: use ottla.remote.storage.options",
            );
        }
        if own.zip(source).is_some_and(|(own, source)| own != source) {
            return refuse(RESTORE_URL, "must be the same as ottla.remote.storage.url");
        }
        if (1..INTERVAL_MS_MIN).contains(&number(INTERVAL)) {
            return Err(statics.error(INTERVAL, "must be 0, or at least 100"));
        }
        if own.is_none() {
            let tiering = "remote.log.storage.system.enable";
            let users = [
                (tiering, flag(tiering)),
                (INTERVAL, number(INTERVAL) > 0 && source.is_none()),
                ("ottla.restore.mode", is_takeover),
            ];
            if let Some((key, _)) = users.into_iter().find(|(_, is_set)| *is_set) {
                return Err(statics.error(key, "needs a bucket: set ottla.remote.storage.url"));
            }
        }
        let restore = RestoreConfig {
            is_takeover,
            time: statics
                .non_empty("ottla.restore.time")
                .map(|text| ottla_text::parse_time(text).map(WallClockMs))
                .transpose()
                .map_err(|reason| statics.error("ottla.restore.time", reason))?,
            accepts: match (
                flag("ottla.restore.inconsistent.enable"),
                flag("ottla.restore.incomplete.enable"),
            ) {
                (true, _) => Accepts::Inconsistent,
                (false, true) => Accepts::Incomplete,
                (false, false) => Accepts::Complete,
            },
            broker_ids: broker_ids(statics)?,
        };
        let asks_for_restore = restore != RestoreConfig::default();
        if asks_for_restore && source.is_none() {
            return refuse(RESTORE_URL, "must be set with the other keys of a restore");
        }
        Ok(own.or(source).map(|url| RemoteConfig {
            url: url.to_owned(),
            options: statics
                .value("ottla.remote.storage.options")
                .unwrap_or_default()
                .to_owned(),
            is_writable: own.is_some(),
            cache_bytes: number("ottla.remote.storage.cache.bytes")
                .try_into()
                .unwrap_or(usize::MAX),
            versions_retention_ms: statics
                .non_empty(VERSIONS_RETENTION_MS)
                .map(|_| number(VERSIONS_RETENTION_MS)),
            task_interval_ms: number("remote.log.manager.task.interval.ms"),
            backup_interval_ms: Some(number(INTERVAL)).filter(|ms| *ms > 0 && own.is_some()),
            backup_retention_ms: number(BACKUP_RETENTION_MS),
            restore: source.map(|_| restore),
        }))
    }
}

fn broker_ids(statics: &StaticConfig) -> Result<BTreeSet<BrokerId>, ConfigError> {
    const KEY: &str = "ottla.restore.broker.ids";
    let id = |text: &str| text.parse().ok().filter(|id| *id >= 0).map(BrokerId);
    let ids = split_list(statics.value(KEY).unwrap_or_default()).map(id);
    ids.collect::<Option<_>>()
        .ok_or_else(|| statics.error(KEY, "must be a list of node ids"))
}

impl fmt::Debug for RemoteConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteConfig")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

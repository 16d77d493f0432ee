//! Log recovery: opens every log on disk in parallel before the broker serves requests.
//!
//! Logs that are corrupt or cannot be opened are reported to the controller, so that those replicas
//! are not elected (guarantee `leader-completeness`). Only the corrupt ones count as having lost
//! records (docs/internals/replication.md#unknown-logs). Transient errors such as a full disk are
//! retried while the broker stays fenced.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use ottla_partition::{OpenedLog, RecoveredLog};
use ottla_storage::{
    Log, LogDir, LogDirError, LogError, PartitionDirs, PartitionOffsets, Recovery,
};
use ottla_types::{PartitionId, PartitionIndex, with_causes};

use crate::{
    assembly::used_counters::UsedCounters,
    config::{BrokerConfig, settings::TopicSettings},
    mailbox::{Input, Router},
    runtime::clock::Clock,
};

/// Delay before retrying after running out of disk space or file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct Recovered {
    /// The number of disks whose logs are recovered. A retry continues with the next disk.
    pub(crate) disks: usize,
    /// Whether [`LogDir::migrate`] has left files of an old release.
    pub(crate) has_old_files: bool,
    /// Replicas that lost flushed records (guarantee `leader-completeness`).
    pub(crate) damaged: Vec<PartitionId>,
    /// The logs that could not be opened, and may be whole, each with its disk's number.
    pub(crate) unopened: BTreeMap<PartitionId, usize>,
    /// The partition directories that this process may not read, so that their topic id is unknown,
    /// each with its disk's number.
    pub(crate) inaccessible: BTreeMap<(String, PartitionIndex), usize>,
    /// The numbers of the disks whose journal may have lost records of any log.
    pub(crate) incomplete_journals: BTreeSet<usize>,
    /// Every partition with a directory, including soft-deleted ones and logs that could not be
    /// opened.
    pub(crate) found: BTreeSet<PartitionId>,
    pub(crate) counters: UsedCounters,
    /// The opened logs by disk number, if the broker has several disks or a log may have come from
    /// another. They go to the shards only after all disks are recovered and the metadata is known,
    /// because two disks may have a log of the same partition, or a disk may be absent.
    pub(crate) held: BTreeMap<usize, Vec<FoundLog>>,
}

/// Opens every log of a disk, hands it to its shard and adds it to `recovered`. Blocks on disk I/O,
/// so it must not run on an async thread. After an error, no log of this disk is open.
pub(crate) fn recover(
    config: &BrokerConfig,
    disk: usize,
    log_dir: &LogDir,
    router: &Router,
    clock: &Clock,
    stop: &CancellationToken,
    recovered: &mut Recovered,
) -> Result<(), LogDirError> {
    let listed = list_with_retries(log_dir, stop)?;
    let found = listed.partitions;
    if let Err(error) = log_dir.purge_deleted() {
        warn!(%error, "remove deleted partitions");
    }
    match log_dir.recount_strays() {
        Ok(0) => {}
        Ok(count) => warn!(count, "found stray partitions, see `ottla stray list`"),
        Err(error) => warn!(%error, "count stray partitions"),
    }
    let started = clock.now();
    let opened = open_in_parallel(config, log_dir, &found, clock, stop)?;
    let inaccessible = listed.inaccessible.into_iter().map(|key| (key, disk));
    recovered.inaccessible.extend(inaccessible);
    if log_dir.has_incomplete_journal() {
        recovered.incomplete_journals.insert(disk);
    }
    if let Err(error) = log_dir.finish_journal_replay() {
        warn!(%error, "replace the journal of the previous process");
    }
    let mut truncated = 0_usize;
    let mut damaged = 0_usize;
    let mut unopened = 0_usize;
    let mut is_held = config.log_dirs.len() > 1;
    for (_, _, result) in &opened {
        match result {
            Ok(Some((_, recovery))) => {
                truncated += usize::from(recovery.truncated_bytes > 0);
                damaged += usize::from(recovery.damaged_below_durable);
                is_held |= recovery.may_need_other_journal;
            }
            Ok(None) => {}
            Err(_) => unopened += 1,
        }
    }
    if is_held {
        recovered.held.insert(disk, opened);
    } else {
        hand_to_shards(opened, disk, log_dir, router, recovered);
    }
    recovered.disks += 1;
    let ms = clock.now().ms_since(started);
    info!(
        logs = found.len(),
        truncated, damaged, unopened, ms, "logs recovered"
    );
    Ok(())
}

/// Opens the logs in `found` on `num.recovery.threads.per.data.dir` threads. Fails if `stop`
/// interrupted the retries of a log, which must not be reported as damaged.
fn open_in_parallel(
    config: &BrokerConfig,
    log_dir: &LogDir,
    found: &[(String, PartitionId)],
    clock: &Clock,
    stop: &CancellationToken,
) -> Result<Vec<FoundLog>, LogError> {
    let next = AtomicUsize::new(0);
    let opened = Mutex::new(Vec::new());
    // The topics' own configs are applied once metadata arrives.
    let defaults = TopicSettings::resolve(config, &Default::default(), "");
    let open_remaining = || {
        while let Some((topic, id)) = found.get(next.fetch_add(1, Ordering::Relaxed)) {
            let open = || log_dir.open_log(topic, *id, defaults.log.clone(), clock.wall());
            let result = if log_dir.is_unwritten(topic, id.partition) {
                Ok(None)
            } else {
                open_with_retries(open, topic, *id, stop)
                    .map(|(log, recovery)| Some((Box::new(log), recovery)))
            };
            opened.lock().push((Arc::from(topic.as_str()), *id, result));
        }
    };
    let threads = config.server.storage.num_recovery_threads_per_data_dir;
    std::thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(open_remaining);
        }
        open_remaining();
    });
    let checked = opened.into_inner().into_iter().map(|found| match found {
        (_, _, Err(error)) if error.is_transient() => Err(error),
        found => Ok(found),
    });
    checked.collect()
}

/// A log on disk: its topic name, its partition, and the result of opening it.
pub(crate) type FoundLog = (Arc<str>, PartitionId, Result<OpenedLog, LogError>);

/// Corrects the checkpoints of the opened logs and posts each log to its shard.
pub(crate) fn hand_to_shards(
    opened: Vec<FoundLog>,
    disk: usize,
    log_dir: &LogDir,
    router: &Router,
    recovered: &mut Recovered,
) {
    let mut ahead = Vec::new();
    log_dir.with_soft_deleted(|logs| recovered.found.extend(logs.keys()));
    let mut by_group: Vec<Vec<RecoveredLog>> = router.groups().iter().map(|_| Vec::new()).collect();
    for (topic, id, result) in opened {
        recovered.found.insert(id);
        let (log, recovery) = match result {
            Ok(Some(opened)) => opened,
            Ok(None) => {
                by_group[router.group_of(id)].push(RecoveredLog::new(id, topic, None));
                continue;
            }
            // The replica stays offline. Its shard retries or removes the log once metadata
            // arrives.
            Err(error) => {
                match error {
                    LogError::Disk(_) | LogError::Foreign(_) => {
                        recovered.unopened.insert(id, disk);
                    }
                    LogError::TopicIdMismatch { .. }
                    | LogError::TopicName(_)
                    | LogError::OffsetOutOfRange { .. }
                    | LogError::Corrupt { .. } => recovered.damaged.push(id),
                }
                error!(%topic, partition = %id.partition, error = with_causes(&error), "recover log");
                router.of(id).post(Input::Unopened { disk, id, topic });
                continue;
            }
        };
        let damaged = recovery.damaged_below_durable;
        let high_watermark = recovery.high_watermark;
        if recovery.truncated_bytes > 0 {
            let bytes = recovery.truncated_bytes;
            let end = log.log_end_offset();
            info!(%topic, partition = %id.partition, bytes, %end, "truncated a torn tail");
        }
        if damaged {
            // Keep the checkpoint: it is the only evidence of the loss until the controller knows.
            warn!(%topic, partition = %id.partition, "log may have lost flushed records");
            recovered.damaged.push(id);
        } else if recovery.checkpoint_ahead {
            ahead.push(PartitionOffsets {
                topic: topic.to_string(),
                id,
                recovery_point: log.flushed_offset(),
                log_start_offset: log.log_start_offset(),
                high_watermark,
                truncations: log.truncations(),
            });
        }
        recovered.counters.add(&log);
        by_group[router.group_of(id)].push(RecoveredLog::new(id, topic, Some((log, recovery))));
    }
    // Lower checkpoints that exceed the log end before any new append. Otherwise the next startup
    // would treat the new records as flushed or committed.
    if !ahead.is_empty()
        && let Err(error) = log_dir.write_checkpoints(&ahead)
    {
        warn!(%error, "lower checkpoints to the log end offsets");
    }
    for (group, logs) in by_group.into_iter().enumerate() {
        router.groups()[group].post(Input::Adopt { disk, logs });
    }
}

/// Lists the partitions on disk, retrying transient errors (guarantee `acked-records-survive`).
fn list_with_retries(
    log_dir: &LogDir,
    stop: &CancellationToken,
) -> Result<PartitionDirs, LogDirError> {
    loop {
        let found = log_dir
            .load_soft_deleted()
            .map_err(LogDirError::from)
            .and_then(|()| log_dir.find_partitions())
            .and_then(|found| {
                log_dir
                    .delete_half_created(&found.partitions)
                    .map(|_| found)
            });
        match found {
            Err(error) if error.is_transient() && !stop.is_cancelled() => {
                warn!(%error, "list logs, retrying");
                std::thread::sleep(RETRY_DELAY);
            }
            found => return found,
        }
    }
}

/// Opens a log, retrying transient errors until `stop` is cancelled.
fn open_with_retries(
    open: impl Fn() -> Result<(Log, Recovery), LogError>,
    topic: &str,
    id: PartitionId,
    stop: &CancellationToken,
) -> Result<(Log, Recovery), LogError> {
    loop {
        match open() {
            Err(error) if error.is_transient() && !stop.is_cancelled() => {
                warn!(%topic, partition = %id.partition, %error, "recover log, retrying");
                std::thread::sleep(RETRY_DELAY);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use ottla_records::BatchBuilder;
    use ottla_storage::testing::MemFiles;
    use ottla_types::{
        BrokerId, FlushMode, LeaderEpoch, Offset, PartitionIndex, TopicId, WallClockMs,
    };
    use uuid::Uuid;

    use super::*;

    const TOPIC: &str = "t";

    fn config(files: &MemFiles, flush_mode: FlushMode) -> BrokerConfig {
        let flush = match flush_mode {
            FlushMode::Fsync => "log.flush.interval.messages=1",
            FlushMode::PageCache => "log.flush.interval.messages=1000",
        };
        let mut config = BrokerConfig::for_tests(BrokerId(1), "/data".into(), &[flush]);
        config.log_dirs[0].files = Arc::new(files.clone());
        config
    }

    fn open(config: &BrokerConfig) -> LogDir {
        let dir = config.log_dirs[0].clone();
        LogDir::open(&dir.path, config.broker_id, dir.files)
            .unwrap()
            .0
    }

    /// Writes three records and a checkpoint with `high_watermark`, without a clean shutdown.
    fn write_log(config: &BrokerConfig, high_watermark: Offset) {
        let log_dir = open(config);
        let now = WallClockMs(1);
        let id = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(1)).unwrap(),
            partition: PartitionIndex(0),
        };
        let defaults = TopicSettings::resolve(config, &Default::default(), "").log;
        let (mut log, _) = log_dir.open_log(TOPIC, id, defaults, now).unwrap();
        for _ in 0..3 {
            let mut batch = BatchBuilder::new(now.0);
            batch.push(now.0, None, Some(b"value"), &[]);
            log.append_as_leader(batch.build(), LeaderEpoch::ZERO, now)
                .unwrap();
        }
        let job = log.begin_flush().unwrap();
        log.on_flushed(job.run()).unwrap();
        let offsets = PartitionOffsets {
            topic: TOPIC.to_owned(),
            id,
            recovery_point: log.flushed_offset(),
            log_start_offset: log.log_start_offset(),
            high_watermark,
            truncations: log.truncations(),
        };
        log_dir.write_checkpoints(&[offsets]).unwrap();
    }

    /// Runs recovery without registering the broker. Returns the number of damaged logs.
    fn start(config: &BrokerConfig) -> usize {
        let router = Router::for_tests();
        let stop = CancellationToken::new();
        let log_dir = open(config);
        let mut found = Recovered::default();
        recover(
            config,
            0,
            &log_dir,
            &router,
            &Clock::system(),
            &stop,
            &mut found,
        )
        .unwrap();
        found.damaged.len()
    }

    #[test]
    fn recovery_lowers_a_checkpoint_beyond_the_log_end() {
        let files = MemFiles::new();
        let config = config(&files, FlushMode::PageCache);
        write_log(&config, Offset::saturating(100));
        assert_eq!(start(&config), 0);
        let offsets = files.content(Path::new("/data/replication-offset-checkpoint"));
        let offsets = String::from_utf8(offsets.unwrap()).unwrap();
        assert!(offsets.contains("t 0 3\n"), "{offsets}");
    }

    #[test]
    fn a_log_that_lost_flushed_records_is_reported_as_damaged_again_at_the_next_start() {
        let files = MemFiles::new();
        let config = config(&files, FlushMode::Fsync);
        write_log(&config, Offset::saturating(3));
        let segment = Path::new("/data/t-0/00000000000000000000.log");
        files.corrupt(segment, |bytes| bytes.truncate(2 * bytes.len() / 3));
        assert_eq!((start(&config), start(&config)), (1, 1));
    }

    #[test]
    fn recovery_retries_a_log_after_running_out_of_descriptors() {
        let config = config(&MemFiles::new(), FlushMode::Fsync);
        write_log(&config, Offset::saturating(3));
        let log_dir = open(&config);
        let is_first = std::cell::Cell::new(true);
        let id = log_dir.list_partitions().unwrap()[0].1;
        let open = || {
            if is_first.replace(false) {
                Err(LogError::Disk(ottla_storage::DiskError::TooManyFiles))
            } else {
                log_dir.open_log(TOPIC, id, Default::default(), WallClockMs(1))
            }
        };
        let (log, _) = open_with_retries(open, TOPIC, id, &CancellationToken::new()).unwrap();
        assert_eq!(log.log_end_offset().get(), 3);
    }
}

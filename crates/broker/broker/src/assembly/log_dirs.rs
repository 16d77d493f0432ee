//! Opens the log directories, and decides which log to use if several directories have one for the
//! same partition (docs/internals/storage.md#several-disks).
//!
//! # Invariants
//! * A log in a directory that the metadata rules out is never preferred to a log in a directory
//!   that the metadata names (guarantee `stale-disks-detected`).
//! * Only the source of an interrupted move is deleted. Any other duplicate log becomes a stray
//!   (guarantee `no-unrequested-deletion`).

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use tracing::{error, info, warn};

use ottla_metadata::Image;
use ottla_storage::{Disposal, JournalVolume, LogDir, LogDirError, OpenedDir};
use ottla_types::PartitionId;

use super::{Parts, StartError};
use crate::{
    assembly::recovery::{FoundLog, Recovered, hand_to_shards},
    background::disk_faults::drop_disk,
    config::BrokerConfig,
    disk::Disks,
};

/// Opens the log directories and checks their cluster id, or adopts that id if none is configured.
/// A directory with an I/O error is skipped, unless all directories have one.
pub(super) fn open_all(config: &mut BrokerConfig) -> Result<Vec<(LogDir, OpenedDir)>, StartError> {
    let mut all: Vec<(LogDir, OpenedDir)> = Vec::new();
    let count = config.log_dirs.len() + config.unusable_dirs.len();
    let journal_dir = config.journal_dir.as_ref();
    let volume = journal_dir.map(|dir| JournalVolume::open(&dir.path, Arc::clone(&dir.files)));
    let volume = volume.transpose()?;
    for dir in std::mem::take(&mut config.log_dirs) {
        if count > 1 {
            // Log the path first, so that an operator can tell which disk hangs if startup stops
            // here.
            info!(path = %dir.path.display(), "opening log directory");
        }
        let files = Arc::clone(&dir.files);
        let opened =
            LogDir::open_one_of(count, &dir.path, config.broker_id, files, volume.as_ref());
        let (mut log_dir, opened) = match opened {
            Err(LogDirError::Disk(error)) if config.unusable_dirs.len() + 1 < count => {
                error!(path = %dir.path.display(), ?error, "log directory cannot be opened, starting without it");
                config.unusable_dirs.push(dir.path);
                continue;
            }
            opened => opened?,
        };
        log_dir.enable_journal(config.journal);
        let restores = config
            .server
            .remote
            .as_ref()
            .is_some_and(|remote| remote.restore.is_some());
        if restores && opened.cluster_id.is_none() {
            // A restore found logs of the lost cluster. They have the same topic ids as the
            // restored topics, and may have records that the backup lacks, so keep them as strays.
            for (topic, id) in log_dir.list_partitions()? {
                log_dir.dispose(&topic, id, ottla_storage::Disposal::KeepAsStray)?;
            }
        }
        if let Some(found) = opened.cluster_id.clone() {
            let expected = config
                .server
                .cluster_id
                .get_or_insert(found.clone())
                .clone();
            if expected != found {
                return Err(StartError::ClusterId { expected, found });
            }
        }
        if let Some((original, _)) = all
            .iter()
            .find(|(_, earlier)| earlier.directory_id == opened.directory_id)
        {
            return Err(StartError::SameId(dir.path, original.path().to_owned()));
        }
        config.log_dirs.push(dir);
        all.push((log_dir, opened));
    }
    let ids = Vec::from_iter(all.iter().map(|(_, opened)| opened.directory_id));
    for path in volume.iter().flat_map(|volume| volume.unclaimed(&ids)) {
        warn!(path = %path.display(),
            "the journal volume has records of a log directory that is not in use: to replay them, start once with that directory in log.dirs, also if its partitions were moved; remove them only if its records are not needed");
    }
    Ok(all)
}

/// Measures the disks and completes the moves that were switching when the last process ended.
/// Returns the moves that were still copying.
pub(super) fn prepare(disks: &Disks) -> Vec<(usize, String, PartitionId)> {
    let mut unfinished = Vec::new();
    for disk in disks {
        for other in disks.iter().filter(|other| other.number != disk.number) {
            if let Err(error) = disk.log_dir.finish_moves_to(&other.log_dir) {
                warn!(%error, "complete interrupted moves");
            }
        }
        *disk.space.measured.lock() = disk.log_dir.space().ok();
        let copies = disk.log_dir.list_copies().unwrap_or_default();
        unfinished.extend(
            copies
                .into_iter()
                .map(|(topic, id)| (disk.number, topic, id)),
        );
    }
    unfinished
}

/// Passes the journal entries of each log that was moved or copied by hand to the disk that now has the
/// log. Skips the disks that fail.
pub(super) fn hand_over_journals(disks: &Disks) -> Result<(), LogDirError> {
    for from in disks.iter().filter(|_| disks.len() > 1) {
        let others = disks.iter().filter(|to| to.number != from.number);
        let others = Vec::from_iter(others.map(|to| &*to.log_dir));
        match from.log_dir.hand_over_journal(&others) {
            Err(_) if from.log_dir.failed() => {}
            result => result?,
        }
    }
    Ok(())
}

impl Parts {
    /// Waits for the metadata to resolve duplicate and moved logs, and then hands the logs that recovery
    /// has held back to the shards. Returns `None` if the broker cannot start.
    pub(super) async fn adopt_held_logs(
        self: &Arc<Self>,
        mut recovered: Recovered,
    ) -> Option<Recovered> {
        if self.disks.len() == 1 && recovered.held.is_empty() {
            return Some(recovered);
        }
        let has_failed = |number: usize| self.disks[number].log_dir.failed();
        if (0..self.disks.len()).all(has_failed) {
            return None;
        }
        // The contents of a failed disk are unknown, so register again without that disk.
        for number in (0..self.disks.len()).filter(|number| has_failed(*number)) {
            recovered.held.remove(&number);
            drop_disk(&self.shared, &self.disks[number], true);
        }
        let image = self.current_image().await;
        let parts = Arc::clone(self);
        let adopt = move || {
            let mut held = std::mem::take(&mut recovered.held);
            parts.set_aside_duplicates(&image, &mut held)?;
            for (number, mut logs) in held {
                let log_dir = &*parts.disks[number].log_dir;
                if parts.lacks_a_journal(&image) {
                    mark_moved_logs(log_dir, &mut logs);
                }
                hand_to_shards(logs, number, log_dir, &parts.shared.router, &mut recovered);
            }
            Ok(recovered)
        };
        let adopted = self.shared.io_pool.run(adopt).await?;
        adopted
            .map_err(|reason: DuplicateError| self.shared.start_error.set(reason.to_string()))
            .ok()
    }

    /// Returns whether a disk that the broker has used is absent or has failed.
    pub(super) fn lacks_a_journal(&self, image: &Image) -> bool {
        let own = image.broker(self.shared.config.broker_id);
        let is_absent = own.is_some_and(|own| !own.former_directory_ids.is_empty());
        is_absent || self.disks.iter().any(|disk| disk.log_dir.failed())
    }

    /// Leaves at most one log of each partition in `held`, and keeps the duplicates as strays.
    fn set_aside_duplicates(
        &self,
        image: &Image,
        held: &mut BTreeMap<usize, Vec<FoundLog>>,
    ) -> Result<(), DuplicateError> {
        let mut holders: BTreeMap<(PartitionId, Arc<str>), Vec<usize>> = BTreeMap::new();
        for (number, logs) in held.iter() {
            for (topic, id, _) in logs {
                holders
                    .entry((*id, Arc::clone(topic)))
                    .or_default()
                    .push(*number);
            }
        }
        let mut winners = BTreeMap::new();
        for ((id, topic), disks) in holders.into_iter().filter(|(_, disks)| disks.len() > 1) {
            let Some(winner) = self.winner(image, id, &disks) else {
                let path =
                    |number: &usize| self.disks[*number].log_dir.path().display().to_string();
                return Err(DuplicateError::Ambiguous {
                    topic,
                    id,
                    directories: disks.iter().map(path).collect(),
                });
            };
            winners.insert(id, winner);
        }
        for (number, logs) in held {
            let log_dir = &self.disks[*number].log_dir;
            let loses =
                |(_, id, _): &mut FoundLog| winners.get(id).is_some_and(|winner| winner != number);
            for (topic, id, opened) in logs.extract_if(.., loses) {
                if let Ok(Some((log, _))) = opened {
                    log_dir.release_log(*log);
                }
                // The duplicate must be renamed before the broker starts. Otherwise the next start
                // could not tell which of the logs is current.
                match log_dir.dispose(&topic, id, Disposal::KeepAsStray) {
                    Err(error) if !log_dir.failed() => {
                        return Err(DuplicateError::NotSetAside {
                            topic,
                            id,
                            reason: error.to_string(),
                        });
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Returns which of `disks` has the current log of a partition, or `None` if that is ambiguous.
    fn winner(&self, image: &Image, id: PartitionId, disks: &[usize]) -> Option<usize> {
        let broker_id = self.shared.config.broker_id;
        let opened = |number: &usize| &self.disks[*number].opened;
        let record = image
            .partition(id)
            .filter(|record| record.replicas().contains(&broker_id));
        let mut current = Vec::new();
        if let Some(record) = record {
            let awaited = record.awaited_directories(broker_id);
            let may_count = |number: &&usize| {
                awaited.is_none_or(|directory_ids| {
                    directory_ids.contains(&opened(number).directory_id)
                })
            };
            current.extend(disks.iter().filter(may_count));
        }
        match current[..] {
            // None of the logs is current, so the choice is harmless. Take the disk that was
            // registered most recently.
            [] => disks
                .iter()
                .copied()
                .min_by_key(|number| Reverse(opened(number).recorded_broker_epoch)),
            [only] => Some(only),
            _ => None,
        }
    }
}

/// Marks as damaged the logs that may have come from a disk whose journal is not available (guarantee
/// `crash-recovery`).
fn mark_moved_logs(log_dir: &LogDir, logs: &mut [FoundLog]) {
    for (_, _, opened) in logs {
        if let Ok(Some((log, recovery))) = opened
            && recovery.may_need_other_journal
            && let Err(error) = log_dir.mark_journal_as_absent(log, recovery)
        {
            warn!(%error, "mark a log as damaged");
        }
    }
}

/// Why the broker cannot start with a partition that is in several log directories.
#[derive(Debug, thiserror::Error)]
enum DuplicateError {
    #[error(
        "partition {topic}-{} is in several log directories ({}), and nothing shows which \
         copy is current: move the others out of the log directories",
        .id.partition,
        .directories.join(", ")
    )]
    Ambiguous {
        topic: Arc<str>,
        id: PartitionId,
        directories: Vec<String>,
    },
    #[error("cannot set aside an outdated copy of {topic}-{}: {reason}", .id.partition)]
    NotSetAside {
        topic: Arc<str>,
        id: PartitionId,
        reason: String,
    },
}

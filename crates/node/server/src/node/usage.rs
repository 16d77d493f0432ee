//! Keeps the controller's balancer informed of this broker: its disk space, the size and write rate
//! of its replicas, and whether it is cordoned. Nothing is sent while nothing changes.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt as _, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, sleep_until};

use ottla_broker::{BrokerHandle, LogDirInfo};
use ottla_config::ServerConfig;
use ottla_metadata::{
    BalanceCommand, BrokerFlag, BrokerRecord, Command, ConfigResource, Image,
    balancer::{Request, Usage},
};
use ottla_types::PartitionId;

/// The minimum interval between samples of the disk usage. One millisecond is added for each
/// replica.
const INTERVAL: Duration = Duration::from_secs(5);
/// A write rate is averaged over about this long, so that a burst moves no leader.
const RATE_PERIOD_MS: u64 = 600_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A change of free space is reported once it reaches 1/200 of the disk size.
const SPACE_STEPS: u64 = 200;

/// The size and the write rate of each replica that is not empty.
type Samples = BTreeMap<PartitionId, (u64, u64)>;

pub(super) async fn run(broker: BrokerHandle, config: Arc<ServerConfig>) {
    let dirs = broker.log_dirs();
    let device = |dir: LogDirInfo| Some(std::fs::metadata(dir.path).ok()?.dev());
    let devices = tokio::task::spawn_blocking(move || {
        let working = dirs.into_iter().map(|dir| (!dir.failed).then_some(dir));
        Vec::from_iter(working.map(|dir| device(dir?)))
    });
    let devices = devices.await.unwrap_or_default();
    let mut images = broker.image_changes();
    let mut samples = Samples::new();
    let mut sampled_at = Instant::now();
    let mut sent = None::<Usage>;
    let mut recipient = None;
    let mut due = Instant::now();
    loop {
        images.mark_unchanged();
        let image = broker.image();
        let own = image.broker(broker.broker_id());
        let own = own.filter(|record| Some(record.epoch) == broker.broker_epoch());
        let mut is_done = match own {
            Some(own) => update_cordon_flag(&broker, &config, &image, own).await,
            None => true,
        };
        let serving = own.filter(|own| own.in_service());
        let activation = image
            .history
            .position(image.index)
            .map(|position| position.activation);
        let current = serving.map(|own| (activation, own.epoch));
        if let Some(own) = serving.filter(|_| current != recipient || Instant::now() >= due) {
            let elapsed = std::mem::replace(&mut sampled_at, Instant::now()).elapsed();
            let replicas = broker.all_replica_gauges();
            due = sampled_at + INTERVAL + Duration::from_millis(replicas.len() as u64);
            samples = advance(
                &samples,
                replicas
                    .iter()
                    .map(|replica| (replica.id, replica.size_bytes)),
                elapsed,
            );
            let usage = usage(own, &broker.log_dirs(), &devices, &samples);
            if current != recipient || !sent.as_ref().is_some_and(|sent| is_alike(sent, &usage)) {
                let request = Request::Report(usage.clone());
                let result = broker
                    .call_balancer(&request, Instant::now() + CALL_TIMEOUT)
                    .await;
                is_done &= result.is_ok();
                sent = Some(usage);
                recipient = current.filter(|_| result.is_ok());
            }
        }
        let is_serving = serving.is_some();
        drop(image);
        tokio::select! {
            changed = images.changed(), if is_done => if changed.is_err() { return },
            () = sleep_until(due), if is_done && is_serving => {}
            () = sleep(RETRY_PAUSE), if !is_done => {}
        }
    }
}

/// Sets the broker's `Cordoned` flag if all its working log directories are cordoned, and clears it
/// otherwise. Returns false if the flag is out of date and could not be changed.
async fn update_cordon_flag(
    broker: &BrokerHandle,
    config: &ServerConfig,
    image: &Image,
    own: &BrokerRecord,
) -> bool {
    let broker_id = own.broker_id;
    let flag = BrokerFlag::Cordoned;
    let dynamic = image.configs_of(&ConfigResource::Broker(broker_id));
    let mut working = broker.log_dirs();
    working.retain(|dir| !dir.failed);
    let is_set = working
        .iter()
        .all(|dir| config.is_cordoned(dynamic, &dir.path));
    if working.is_empty() || is_set == own.has(flag) {
        return true;
    }
    let command = Command::Balance(BalanceCommand::SetFlag {
        broker_id,
        flag,
        is_set,
    });
    let result = broker.execute(command, Instant::now() + CALL_TIMEOUT).await;
    result.is_ok()
}

fn advance(
    before: &Samples,
    sizes: impl Iterator<Item = (PartitionId, u64)>,
    elapsed: Duration,
) -> Samples {
    let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    let sample = |(id, bytes): (PartitionId, u64)| {
        let (earlier, rate) = before.get(&id).copied().unwrap_or((bytes, 0));
        // Keep the previous rate if the log has shrunk, because the deletion hides how much was
        // appended.
        let rate = bytes.checked_sub(earlier).map_or(rate, |growth| {
            (rate * RATE_PERIOD_MS + growth * 1_000) / RATE_PERIOD_MS.saturating_add(elapsed_ms)
        });
        (id, (bytes, rate))
    };
    sizes.filter(|(_, bytes)| *bytes > 0).map(sample).collect()
}

#[derive(Debug, Default, PartialEq, Eq)]
struct FileSystem {
    total_bytes: u64,
    usable_bytes: u64,
    /// Whether any log directory on this file system accepts new replicas.
    is_open: bool,
}

/// Returns the file systems of the working directories. `devices` has the device of each directory.
fn file_systems(dirs: &[LogDirInfo], devices: &[Option<u64>]) -> Vec<FileSystem> {
    let mut found = BTreeMap::<_, FileSystem>::new();
    for (number, dir) in dirs.iter().enumerate().filter(|(_, dir)| !dir.failed) {
        let device = devices.get(number).copied().flatten();
        let entry = found.entry(device.ok_or(number)).or_default();
        if let Some((total_bytes, usable_bytes)) = dir.total_bytes.zip(dir.usable_bytes) {
            entry.total_bytes = total_bytes;
            entry.usable_bytes = usable_bytes;
        }
        entry.is_open |= !(dir.cordoned || dir.is_degraded());
    }
    found.into_values().collect()
}

fn usage(
    own: &BrokerRecord,
    dirs: &[LogDirInfo],
    devices: &[Option<u64>],
    samples: &Samples,
) -> Usage {
    let disks = file_systems(dirs, devices);
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (id, &(bytes, rate)) in samples {
        // Round the rate down to 16 KiB/s, so that the reports stop changing soon after the writes
        // stop.
        let replica = (id.partition, bytes, rate & !0x3fff);
        topics.entry(id.topic_id).or_default().push(replica);
    }
    let usable = |is_open: bool| {
        let disks = disks.iter().filter(move |disk| disk.is_open == is_open);
        disks.map(|disk| disk.usable_bytes)
    };
    Usage {
        broker_id: own.broker_id,
        broker_epoch: own.epoch,
        total_bytes: disks.iter().map(|disk| disk.total_bytes).sum(),
        usable_bytes: disks.iter().map(|disk| disk.usable_bytes).sum(),
        closed_bytes: usable(false).sum(),
        largest_free_bytes: usable(true).max().unwrap_or(0),
        has_failed_disk: dirs.iter().any(|dir| dir.failed),
        topics: topics.into_iter().collect(),
    }
}

fn is_alike(one: &Usage, other: &Usage) -> bool {
    let step = (one.total_bytes / SPACE_STEPS).max(1);
    let free = |usage: &Usage| {
        [
            usage.usable_bytes,
            usage.closed_bytes,
            usage.largest_free_bytes,
        ]
    };
    let is_near = |(one, other): (u64, u64)| one.abs_diff(other) < step && (one > 0) == (other > 0);
    (one.total_bytes, &one.topics) == (other.total_bytes, &other.topics)
        && one.has_failed_disk == other.has_failed_disk
        && free(one).into_iter().zip(free(other)).all(is_near)
}

#[cfg(test)]
mod tests {
    use ottla_types::PartitionIndex;

    use super::*;

    #[test]
    fn a_shared_file_system_counts_once_and_accepts_replicas_if_any_directory_does() {
        let dir = |failed, cordoned, stalled| LogDirInfo {
            failed,
            cordoned,
            stalled,
            total_bytes: Some(100),
            usable_bytes: Some(40),
            ..LogDirInfo::default()
        };
        let dirs = [
            dir(false, false, false),
            dir(false, true, false),
            dir(false, true, false),
            dir(false, false, true),
            dir(true, false, false),
        ];
        let found = file_systems(&dirs, &[1, 1, 2, 3, 4].map(Some));
        let expected = [true, false, false].map(|is_open| FileSystem {
            total_bytes: 100,
            usable_bytes: 40,
            is_open,
        });
        assert_eq!(found, expected);
    }

    #[test]
    fn the_write_rate_follows_log_growth_and_ignores_deletions() {
        let id = PartitionId {
            topic_id: "AAAAAAAAAAAAAAAAAAAACQ".parse().unwrap(),
            partition: PartitionIndex(0),
        };
        let mut samples = Samples::new();
        for step in 0..1_000 {
            let bytes = 1 + step % 100 * 5_000_000;
            samples = advance(&samples, [(id, bytes)].into_iter(), INTERVAL);
        }
        assert!(
            (990_000..=1_000_000).contains(&samples[&id].1),
            "{samples:?}"
        );
    }
}

//! Tells the controller which replicas a failed, absent, full or stalled disk affects
//! (docs/internals/storage.md#several-disks), and which offline replicas have an open log again
//! (docs/internals/replication.md#unknown-logs).
//!
//! Each report is the difference between the local state and the metadata image, so a lost or
//! outdated report is simply sent again. A condition that affects all disks is reported in the
//! heartbeat instead.

mod rebuilds;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use tracing::{error, info, warn};

use ottla_metadata::{
    Command, DiskFault, Image, PartitionRecord, ReplicaCondition, ReportedReplicas,
};
use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

use crate::{
    disk::{Disk, Disks},
    handle::Shared,
    mailbox::{Input, Member},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a report waits for the shards to catch up. A shard may be blocked on the very disk that
/// must be reported.
const SHARDS_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the replicas are compared with the metadata while no disk or registration changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Waits for the log directory to fail, then notifies the controller and the shards.
pub(crate) async fn watch_failure(shared: Arc<Shared>, disk: Arc<Disk>) {
    disk.failed.notified().await;
    let directory_id = disk.opened.directory_id;
    let path = disk.log_dir.path().display();
    error!(%directory_id, %path, "log directory failed");
    if shared.any_disk(|disk| !disk.log_dir.failed()) {
        drop_disk(&shared, &disk, false);
    } else {
        shared
            .controller_client
            .report_offline_directory(directory_id);
    }
    shared
        .router
        .post_all(|| Input::DirectoryFailed { disk: disk.number });
}

/// Removes a failed disk from the broker's future registrations. If `now` is set, the broker
/// registers again immediately.
pub(crate) fn drop_disk(shared: &Shared, disk: &Disk, now: bool) {
    shared
        .controller_client
        .drop_directory(disk.opened.directory_id, now);
    disk.is_dropped.store(true, SeqCst);
    on_disk_changed(shared);
}

/// Reports a change of a disk's condition. The whole broker is affected only if all disks are.
pub(crate) fn on_disk_changed(shared: &Shared) {
    let _in_order = shared.disk_reports.lock();
    let has_good_disk =
        shared.any_disk(|disk| !disk.is_dropped.load(SeqCst) && !disk.is_degraded());
    shared.controller_client.set_no_space(!has_good_disk);
    shared.disk_changed.notify_one();
}

/// Keeps the disk faults that the metadata records for this broker's replicas in line with the
/// state of the disks.
pub(crate) async fn run(shared: Arc<Shared>, disks: Arc<Disks>) {
    let clock = &shared.clock;
    let controller_client = &shared.controller_client;
    let has_several = disks.len() > 1;
    let mut left_out = 0;
    loop {
        controller_client.fed().await;
        let is_faulty = has_faults(
            &controller_client.metadata().load(),
            shared.config.broker_id,
        );
        if !has_several && !is_faulty {
            // With a single disk, only a fault from before or during startup can end in this process.
            return;
        }
        let index = controller_client.metadata().load().index;
        if !report(&shared, &disks, &mut left_out).await {
            clock.sleep(RETRY_DELAY).await;
            if shared.router.has_blocked_shard() {
                let deadline = clock.instant() + SHARDS_TIMEOUT;
                let _ = clock
                    .timeout_at(deadline, shared.disk_changed.notified())
                    .await;
            }
            continue;
        }
        let has_disk_problem = is_faulty
            || disks
                .iter()
                .any(|disk| disk.is_degraded() || disk.is_dropped.load(SeqCst));
        let epoch = controller_client.broker_epoch();
        let has_changed = |image: &Image| {
            image.index > index && (has_disk_problem || controller_client.broker_epoch() != epoch)
        };
        let changed = async {
            controller_client.metadata().until(has_changed).await;
            // Limit the rate of reports, because each one visits every partition.
            clock.sleep(RETRY_DELAY).await;
        };
        tokio::select! {
            biased;
            () = shared.disk_changed.notified() => {}
            () = changed => {}
            () = clock.sleep(IDLE_INTERVAL) => {}
        }
    }
}

/// Returns whether the metadata has a disk fault for a replica of this broker. A soft-deleted topic
/// counts too, because an undelete brings its faults back.
fn has_faults(image: &Image, broker_id: BrokerId) -> bool {
    let live = image.partitions_of(broker_id).map(|(_, record)| record);
    let topics = image.soft_deleted_topics.values();
    let soft_deleted = topics.flat_map(|topic| topic.partitions.values());
    live.chain(soft_deleted)
        .any(|record| record.disk_fault(broker_id).is_some())
}

/// Reports the replica conditions that the metadata does not show yet. Returns true if there was
/// nothing to report. `left_out` tracks the number of offline replicas for which no disk has space.
async fn report(shared: &Shared, disks: &Disks, left_out: &mut usize) -> bool {
    let controller_client = &shared.controller_client;
    let broker_id = shared.config.broker_id;
    // Read the disks' state before the image, so that the image has every replica that was placed
    // on a disk before that disk failed.
    let dropped = Vec::from_iter(disks.iter().map(|disk| disk.is_dropped.load(SeqCst)));
    let image = controller_client.metadata().load_full();
    let own = image.broker(broker_id);
    let Some(own) = own.filter(|own| Some(own.epoch) == controller_client.broker_epoch()) else {
        return false;
    };
    if disks.iter().all(|disk| disk.log_dir.failed()) {
        return true;
    }
    let is_unreported = |disk: &&Arc<Disk>| {
        dropped[disk.number] && own.directory_ids.contains(&disk.opened.directory_id)
    };
    let failure = disks.iter().find(is_unreported);
    let failure = failure.map(|disk| ReplicaCondition::Failed(disk.opened.directory_id));
    let deadline = shared.clock.instant() + SHARDS_TIMEOUT;
    // Wait twice, because a shard responds before the end of its round, when new partitions get
    // their disks.
    let shards = async {
        shared.wait_for_shards().await;
        shared.wait_for_shards().await;
    };
    let shards = shared.clock.timeout_at(deadline, shards);
    let mut is_settled =
        failure.is_none() && !shared.router.has_blocked_shard() && shards.await.is_ok();
    let mut reports: BTreeMap<_, ReportedReplicas> = failure
        .map(|condition| (condition, BTreeMap::new()))
        .into_iter()
        .collect();
    let hosted = shared.registry.all();
    for (id, record) in image.partitions_of(broker_id) {
        let disk = hosted.get(&id).map(|handle| &*disks[handle.disk()]);
        // A log that cannot be used is neither found nor lost, as long as its disk works.
        let is_unknown = || {
            let disk = shared.unopened_logs.disk_of(id);
            disk.is_some_and(|disk| !disks[disk].log_dir.failed())
        };
        let condition = match (failure, disk) {
            (Some(_), _) => failure.filter(|_| disk.is_none_or(|disk| disk.log_dir.failed())),
            (None, _) if record.is_offline_on(broker_id) && is_unknown() => None,
            (None, Some(disk)) => condition(shared, record, disk, &dropped),
            (None, None) => unopened_condition(shared, disks, id, record),
        };
        // A log that a shard has yet to adopt must not count as lost.
        let is_certain = |condition: &ReplicaCondition| {
            *condition != ReplicaCondition::Lost
                || is_settled
                || shared.router.of(id).has_no_disk(id)
        };
        if let Some(condition) = condition.filter(is_certain) {
            let partitions = reports.entry(condition).or_default().entry(id.topic_id);
            partitions
                .or_default()
                .push((id.partition, record.partition_epoch()));
        }
    }
    if controller_client.broker_epoch() != Some(own.epoch) {
        // A log that was opened meanwhile may be damaged, and the controller must learn that first.
        return false;
    }
    if let Some(mut lost) = reports.remove(&ReplicaCondition::Lost) {
        match rebuilds::admit(shared, disks, &image, &mut lost).await {
            Some(replicas) => {
                if replicas > std::mem::replace(left_out, replicas) {
                    warn!(
                        replicas,
                        "no log directory has room to rebuild offline replicas"
                    );
                }
                reports.extend((!lost.is_empty()).then_some((ReplicaCondition::Lost, lost)));
            }
            None => is_settled = false,
        }
    }
    let is_done = is_settled && reports.is_empty();
    for (condition, replicas) in reports {
        send_report(shared, own.epoch, condition, replicas).await;
    }
    is_done
}

/// Reports that `replicas` have `condition`, and waits until the local metadata shows the result.
/// A failure is only logged, because the next comparison with the metadata repeats the report.
async fn send_report(
    shared: &Shared,
    broker_epoch: BrokerEpoch,
    condition: ReplicaCondition,
    replicas: ReportedReplicas,
) {
    let controller_client = &shared.controller_client;
    let count: usize = replicas.values().map(Vec::len).sum();
    let command = Command::ReportReplicas {
        broker_id: shared.config.broker_id,
        broker_epoch,
        condition,
        replicas,
    };
    let deadline = shared.clock.instant() + REQUEST_TIMEOUT;
    match controller_client.execute(command, deadline).await {
        Ok((index, _)) => {
            info!(
                ?condition,
                replicas = count,
                "reported replicas to the controller"
            );
            let applied = controller_client
                .metadata()
                .until(|image| image.index >= index);
            let _ = shared.clock.timeout_at(deadline, applied).await;
        }
        Err(error) => warn!(%error, ?condition, "report replicas to the controller"),
    }
}

/// Returns the condition to report for a replica whose log is not open, for example because opening
/// it hangs on a stalled disk.
fn unopened_condition(
    shared: &Shared,
    disks: &Disks,
    id: PartitionId,
    record: &PartitionRecord,
) -> Option<ReplicaCondition> {
    let broker_id = shared.config.broker_id;
    if record.may_rebuild_on(broker_id) {
        return record.leader().map(|_| ReplicaCondition::Lost);
    }
    let Member::Disk(disk) = shared.router.of(id).owner(id) else {
        return None;
    };
    let disk = Some(&disks[disk]).filter(|disk| !disk.log_dir.failed())?;
    match record.disk_fault(broker_id) {
        Some(DiskFault::Offline { .. }) => None,
        Some(DiskFault::Full) => (!disk.is_degraded()).then_some(ReplicaCondition::Writable),
        None => disk.is_degraded().then_some(ReplicaCondition::Full),
    }
}

/// Returns what to report about a replica that is open on `disk`.
fn condition(
    shared: &Shared,
    record: &PartitionRecord,
    disk: &Disk,
    dropped: &[bool],
) -> Option<ReplicaCondition> {
    let fault = record.disk_fault(shared.config.broker_id);
    let id = disk.opened.directory_id;
    match fault {
        // Already reported. The shard drops the replica when it sees the fault in the metadata.
        Some(DiskFault::Offline { .. }) if disk.log_dir.failed() => None,
        Some(DiskFault::Full) | None if disk.log_dir.failed() => {
            dropped[disk.number].then_some(ReplicaCondition::Failed(id))
        }
        Some(DiskFault::Offline { directories, .. }) if directories.contains(&id) => {
            Some(ReplicaCondition::Found(id))
        }
        // This log is not on the disk that the metadata waits for, so it is outdated. Report it as
        // lost once there is a leader to re-replicate it from.
        Some(DiskFault::Offline { .. }) => record.leader().map(|_| ReplicaCondition::Lost),
        Some(DiskFault::Full) => (!disk.is_degraded()).then_some(ReplicaCondition::Writable),
        None => (disk.is_degraded() && dropped.len() > 1).then_some(ReplicaCondition::Full),
    }
}

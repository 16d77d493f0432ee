//! Metrics of the broker role.

use std::{fmt, time::Duration};

use ottla_broker::{BrokerState, LogDirInfo, MetricsSnapshot};
use ottla_coordinator_runtime::{groups::GroupMetrics, transactions::TransactionMetrics};
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::{gauge_family, metrics};

pub(super) fn encode(encoder: &mut DescriptorEncoder, stats: &MetricsSnapshot) -> fmt::Result {
    replication(encoder, stats)?;
    traffic(encoder, stats)?;
    storage(encoder, stats)?;
    clock(encoder, stats)?;
    gauge_family(
        encoder,
        "kafka_server_delayedoperationpurgatory_purgatorysize",
        "Requests waiting for data, by operation.",
        [([("delayedoperation", "Fetch")], stats.fetch_purgatory_size)],
    )
}

pub(super) fn health(
    encoder: &mut DescriptorEncoder,
    state: BrokerState,
    log_dirs: &[LogDirInfo],
) -> fmt::Result {
    let paths = Vec::from_iter(log_dirs.iter().map(|dir| dir.path.to_string_lossy()));
    let mut family = |name, help, value: fn(&LogDirInfo) -> Option<u64>| {
        let all = paths.iter().zip(log_dirs);
        let series = all.filter_map(|(path, dir)| Some(([("path", &**path)], value(dir)?)));
        gauge_family(encoder, name, help, series)
    };
    family(
        "ottla_log_dir_size_bytes",
        "Size of the log directory's file system.",
        |dir| dir.total_bytes,
    )?;
    family(
        "ottla_log_dir_free_bytes",
        "Free space for the log directory.",
        |dir| dir.usable_bytes,
    )?;
    family(
        "ottla_log_dir_offline",
        "1 if the log directory has failed.",
        |dir| Some(dir.failed.into()),
    )?;
    family(
        "ottla_log_dir_journal_volume_degraded",
        "1 while the log directory's journal volume is full or has failed.",
        |dir| Some(dir.journal_volume_problem.is_some().into()),
    )?;
    family(
        "ottla_log_dir_degraded",
        "1 while the log directory is full, stalled or demoted.",
        |dir| Some(dir.is_degraded().into()),
    )?;
    let state: u64 = match state {
        BrokerState::Starting => 1,
        BrokerState::Recovering => 2,
        BrokerState::Running => 3,
        BrokerState::PendingControlledShutdown => 6,
        BrokerState::ShuttingDown => 7,
    };
    metrics! { encoder;
        gauge "kafka_server_kafkaserver_brokerstate" = state,
            "1 starting, 2 recovering, 3 running, 6 transferring leadership, 7 shutting down.";
    }
}

/// Encodes the gauges of ISR sizes, which are correct only with current metadata.
pub(super) fn isr_sizes(encoder: &mut DescriptorEncoder, stats: &MetricsSnapshot) -> fmt::Result {
    metrics! { encoder;
        gauge "kafka_server_replicamanager_underreplicatedpartitions"
            = stats.under_replicated_partitions,
            "Partitions led by this broker whose ISR is smaller than the replica set.";
        gauge "kafka_server_replicamanager_underminisrpartitioncount"
            = stats.under_min_isr_partitions,
            "Partitions led by this broker whose ISR is smaller than min.insync.replicas.";
        gauge "kafka_server_replicamanager_atminisrpartitioncount" = stats.at_min_isr_partitions,
            "Partitions led by this broker whose ISR size equals min.insync.replicas.";
    }
}

fn replication(encoder: &mut DescriptorEncoder, stats: &MetricsSnapshot) -> fmt::Result {
    let counters = &stats.counters;
    metrics! { encoder;
        gauge "kafka_server_replicamanager_reassigningpartitions" = stats.reassigning_partitions,
            "Partitions led by this broker that are being reassigned.";
        gauge "kafka_server_replicamanager_offlinereplicacount" = stats.offline_replicas,
            "Replicas on this broker that are offline after a log failure.";
        gauge "kafka_server_replicamanager_straypartitionscount" = stats.stray_partitions,
            "Partition directories neither assigned to this broker nor known to be deleted (guarantee no-unrequested-deletion).";
        gauge "ottla_broker_possible_loss_strays" = stats.possible_losses,
            "Strays with records that a leader lacked and that may have been acknowledged (guarantee safe-truncation).";
        gauge "ottla_broker_retained_bytes" = stats.soft_deleted_bytes,
            "Size of this broker's logs of deleted topics that can still be undeleted (guarantee complete-undelete).";
        gauge "kafka_server_replicamanager_leadercount" = stats.leader_count,
            "Partitions led by this broker.";
        gauge "kafka_server_replicamanager_partitioncount" = stats.partition_count,
            "Replicas hosted on this broker.";
        counter "kafka_server_replicamanager_isrshrinks_total" = counters.isr_shrinks,
            "Replicas removed from the ISR of partitions led by this broker.";
        counter "kafka_server_replicamanager_isrexpands_total" = counters.isr_expands,
            "Replicas added to the ISR of partitions led by this broker.";
        counter "kafka_server_replicamanager_failedisrupdates_total" = counters.failed_isr_updates,
            "ISR changes that the controller rejected or did not respond to.";
        gauge "kafka_server_brokermetadatametrics_lastappliedrecordoffset" = stats.metadata_index,
            "Index of the last metadata log entry applied by this broker.";
        gauge "ottla_broker_metadata_lag_entries" = stats.metadata_lag,
            "Metadata log entries applied by the controller but not yet by this broker.";
        counter "kafka_server_brokermetadatametrics_metadataloaderror_total"
            = stats.controller_client.metadata_errors,
            "Failures of the metadata stream from the controller.";
        gauge "ottla_broker_fenced" = u64::from(stats.fenced),
            "1 while this broker is fenced or not registered.";
        counter "ottla_broker_became_leader_total" = counters.became_leader,
            "Times this broker became the leader of a partition.";
        counter "ottla_broker_truncations_total" = counters.truncations,
            "Truncations as a follower.";
        counter "ottla_broker_truncations_below_high_watermark_total"
            = counters.truncations_below_high_watermark,
            "Truncations below the replica's own high watermark.";
        counter "ottla_broker_truncations_refused_total" = counters.truncations_refused,
            "Truncations rejected because the leader lacked committed records (guarantee safe-truncation).";
        counter "ottla_broker_forgotten_producer_batches_total" = counters.forgotten_producer_batches,
            "Batches refused because the partition had dropped their producer's state (guarantee idempotent-writes).";
        counter "ottla_broker_unverified_batches_total" = counters.unverified_batches,
            "First batches that may repeat a deleted one, because the partition's producer snapshots were lost (guarantee crash-recovery).";
        counter "ottla_broker_stale_directories_total" = counters.stale_directories,
            "Log directories detected at startup as restored from an older copy (guarantee stale-disks-detected).";
        counter "ottla_broker_replica_subscriptions_refused_total"
            = counters.replica_subscriptions_refused,
            "Follower subscriptions that were rejected or had a diverging log.";
        counter "ottla_broker_replica_frames_dropped_total" = counters.replica_frames_dropped,
            "Replication frames dropped as stale, duplicate or out of order.";
        counter "ottla_broker_registrations_total" = stats.controller_client.registrations,
            "Times this broker registered.";
    }
}

fn traffic(encoder: &mut DescriptorEncoder, stats: &MetricsSnapshot) -> fmt::Result {
    let counters = &stats.counters;
    metrics! { encoder;
        counter "ottla_broker_records_in_total" = counters.messages_in,
            "Records appended from producers.";
        counter "ottla_broker_bytes_in_total" = counters.bytes_in,
            "Bytes appended from producers.";
        counter "ottla_broker_bytes_out_total" = counters.bytes_out,
            "Record bytes returned to consumers.";
        counter "ottla_broker_follower_bytes_out_total" = counters.follower_bytes_out,
            "Record bytes returned to consumers as a follower.";
        counter "ottla_broker_fetch_redirects_total" = counters.fetch_redirects,
            "Fetched partitions redirected to a follower in the consumer's rack.";
        counter "kafka_server_brokertopicmetrics_replicationbytesin_total"
            = counters.replication_bytes_in,
            "Bytes appended as a follower.";
        counter "kafka_server_brokertopicmetrics_replicationbytesout_total"
            = counters.replication_bytes_out,
            "Bytes sent to followers.";
        counter "ottla_broker_throttled_replication_bytes_total"
            = counters.throttled_replication_bytes,
            "Bytes read for followers under a replication throttle.";
        counter "ottla_broker_failed_produces_total" = counters.failed_produce_requests,
            "Produced batches that failed.";
        counter "ottla_broker_failed_fetches_total" = counters.failed_fetch_requests,
            "Partition-level errors in fetch responses.";
        counter "kafka_server_brokertopicmetrics_producemessageconversions_total" = 0_u64,
            "Always 0: as in Kafka 4, old message formats are rejected instead of converted.";
        counter "kafka_server_brokertopicmetrics_fetchmessageconversions_total" = 0_u64,
            "Always 0: batches are served as they are stored.";
        counter "ottla_broker_batches_in_total" = counters.batches_in,
            "Record batches appended from producers.";
        gauge "ottla_broker_admission_bytes" = stats.admission_bytes,
            "Bytes of produce requests queued for appending.";
        counter "ottla_broker_throttled_produces_total" = counters.throttled_produces,
            "Produce requests rejected because the append queue was full.";
        counter "ottla_broker_no_space_rejections_total" = counters.no_space_rejections,
            "Produce requests rejected because of low disk space.";
    }
}

fn storage(encoder: &mut DescriptorEncoder, stats: &MetricsSnapshot) -> fmt::Result {
    let counters = &stats.counters;
    metrics! { encoder;
        gauge "kafka_log_logmanager_size_bytes" = stats.log_bytes,
            "Total size of the logs on this broker.";
        gauge "kafka_log_logmanager_offlinelogdirectorycount" = stats.offline_log_directories,
            "Log directories that failed.";
        counter "ottla_log_dir_moved_bytes_total" = counters.moved_bytes,
            "Bytes copied between this broker's log directories.";
        counter "ottla_log_dir_moves_total" = counters.completed_moves,
            "Replicas moved between this broker's log directories.";
        counter "ottla_log_dir_abandoned_moves_total" = counters.abandoned_moves,
            "Moves between log directories that this broker gave up.";
        counter "kafka_log_logflushstats_logflush_total" = counters.log_flushes,
            "Flushes to disk.";
        counter "kafka_log_logflushstats_logflushtime_seconds_total"
            = seconds(counters.log_flush_micros),
            "Time spent in flushes.";
        gauge "ottla_journal_size_bytes" = stats.journal.size_bytes,
            "Disk space of the write-ahead journal.";
        counter "ottla_journal_writes_total" = stats.journal.writes,
            "Blocks written to the journal.";
        counter "ottla_journal_written_bytes_total" = stats.journal.written_bytes,
            "Bytes written to the journal, including padding.";
        counter "ottla_journal_overflows_total" = stats.journal.overflows,
            "Journal syncs that found the journal full and synced the segment files instead.";
        counter "ottla_journal_in_place_bytes_total" = stats.journal.in_place_bytes,
            "Bytes of small appends that a saturated volume has written once, without the journal.";
        counter "ottla_broker_corrupt_batches_total" = counters.corrupt_batches,
            "Corrupt batches detected in transit or on disk.";
        gauge "ottla_broker_last_stable_offset_lag_max" = stats.last_stable_offset_lag,
            "Most offsets that open transactions hold back in a partition led by this broker.";
        gauge "ottla_broker_damaged_replicas" = stats.damaged_replicas,
            "Replicas on this broker that are damaged and not yet repaired (guarantee corruption-detected).";
        counter "ottla_broker_damaged_replicas_found_total" = counters.damaged_replicas_found,
            "Replicas found to be damaged while online (guarantee corruption-detected).";
        counter "ottla_broker_damaged_replicas_healed_total" = counters.damaged_replicas_healed,
            "Damaged replicas that were re-replicated and rejoined the ISR (guarantee corruption-detected).";
        counter "ottla_cleaner_passes_total" = counters.cleaner_passes,
            "Compaction passes completed.";
        counter "ottla_cleaner_seconds_total" = seconds(counters.cleaner_micros),
            "Duration of the completed compaction passes.";
        counter "ottla_cleaner_read_bytes_total" = counters.cleaner_read_bytes,
            "Bytes read by the log cleaner.";
        counter "ottla_cleaner_written_bytes_total" = counters.cleaner_written_bytes,
            "Bytes written by the log cleaner.";
        counter "ottla_cleaner_removed_records_total" = counters.cleaner_removed_records,
            "Records removed by completed compaction passes.";
        counter "ottla_cleaner_refills_total" = counters.cleaner_rereplications,
            "Compacted replicas that were discarded and copied again from their leader.";
        gauge "kafka_log_logcleanermanager_uncleanable_partitions_count"
            = stats.cleaner.uncleanable_partitions,
            "Compacted replicas that are damaged, or whose last pass failed.";
        gauge "kafka_log_logcleanermanager_max_dirty_percent" = stats.cleaner.max_dirty_percent,
            "Highest dirty ratio of a compacted log, in percent.";
        gauge "kafka_log_logcleaner_max_compaction_delay_secs"
            = stats.cleaner.max_compaction_delay_ms / 1_000,
            "Longest time by which a log exceeds max.compaction.lag.ms.";
        gauge "ottla_broker_retention_held" = i64::from(stats.holds_retention),
            "1 while retention and compaction are on hold, because the metadata went back in time.";
        counter "ottla_broker_scrubbed_bytes_total" = counters.scrubbed_bytes,
            "Log bytes read by the scrubber.";
        counter "ottla_broker_scrubs_total" = counters.scrubs,
            "Completed scrub passes over all logs on this broker.";
    }
}

fn clock(encoder: &mut DescriptorEncoder, stats: &MetricsSnapshot) -> fmt::Result {
    let counters = &stats.counters;
    metrics! { encoder;
        gauge "ottla_broker_clock_skew_seconds" = stats.time.skew_ms / 1_000,
            "How far the wall clock is ahead of the cluster's; negative if it is behind (guarantee no-early-expiry).";
        gauge "ottla_broker_clock_expiry_lag_seconds" = stats.time.expiry_lag_ms() / 1_000,
            "How far the agreed time, by which data expires, trails the current time (guarantee no-early-expiry).";
        counter "ottla_broker_clock_jumps_total" = counters.clock_jumps,
            "Wall clock jumps of more than ten minutes.";
    }
}

pub(super) fn groups(encoder: &mut DescriptorEncoder, groups: &GroupMetrics) -> fmt::Result {
    metrics! { encoder;
        gauge "kafka_coordinator_group_groupmetadatamanager_numgroups" = groups.groups,
            "Classic groups coordinated by this broker.";
        gauge "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance"
            = groups.preparing_rebalance,
            "Groups in state PreparingRebalance.";
        gauge "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance"
            = groups.completing_rebalance,
            "Groups in state CompletingRebalance.";
        gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsstable" = groups.stable,
            "Groups in state Stable.";
        gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsdead" = groups.dead,
            "Groups in state Dead.";
        gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsempty" = groups.empty,
            "Groups in state Empty.";
        gauge "kafka_coordinator_group_groupmetadatamanager_numoffsets" = groups.offsets,
            "Committed offsets of the groups coordinated by this broker.";
    }
}

pub(super) fn transactions(
    encoder: &mut DescriptorEncoder,
    stats: &TransactionMetrics,
) -> fmt::Result {
    metrics! { encoder;
        gauge "ottla_transactions_ids" = stats.transactional_ids,
            "Transactional ids coordinated by this broker.";
        gauge "ottla_transactions_open" = stats.open,
            "Ongoing or completing transactions coordinated by this broker.";
        gauge "ottla_transactions_oldest_open_seconds"
            = Duration::from_millis(stats.oldest_open_ms).as_secs_f64(),
            "Age of the oldest ongoing or completing transaction coordinated by this broker.";
        gauge "ottla_transactions_pending_markers" = stats.pending_markers,
            "Commit and abort markers that partition leaders have not yet acknowledged.";
    }
}

fn seconds(micros: u64) -> f64 {
    Duration::from_micros(micros).as_secs_f64()
}

//! Metrics of tiered storage and of the backup. A broker without a bucket has none.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use ottla_bucket::Operation;
use ottla_remote::{Remote, Status};
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::{counter_family, metrics};

#[derive(Debug, Default)]
pub(crate) struct RemoteMetrics {
    pub(super) status: Status,
    pub(super) backup_age: Option<Duration>,
    /// The requests to the object store, indexed by [`Operation`] like `errors`.
    pub(super) requests: [u64; Operation::ALL.len()],
    pub(super) errors: [u64; Operation::ALL.len()],
    pub(super) written_bytes: u64,
    pub(super) read_bytes: u64,
    pub(super) cache_bytes: usize,
}

impl RemoteMetrics {
    pub(crate) fn of(remote: &Remote) -> RemoteMetrics {
        let traffic = remote.bucket().traffic();
        let load = |counter: &AtomicU64| counter.load(Relaxed);
        RemoteMetrics {
            status: remote.status(),
            backup_age: remote.backup_age(),
            requests: traffic.requests.each_ref().map(load),
            errors: traffic.errors.each_ref().map(load),
            written_bytes: load(&traffic.written_bytes),
            read_bytes: load(&traffic.read_bytes),
            cache_bytes: remote.bucket().cached_bytes(),
        }
    }
}

pub(super) fn encode(encoder: &mut DescriptorEncoder, stats: &RemoteMetrics) -> fmt::Result {
    counter_family(
        encoder,
        "ottla_remote_requests_total",
        "Requests to the object store, by operation.",
        Operation::ALL
            .map(|(operation, name)| ([("operation", name)], stats.requests[operation as usize])),
    )?;
    counter_family(
        encoder,
        "ottla_remote_errors_total",
        "Requests that the object store failed or did not answer, by operation.",
        Operation::ALL
            .map(|(operation, name)| ([("operation", name)], stats.errors[operation as usize])),
    )?;
    metrics! { encoder;
        gauge "ottla_remote_up" = i64::from(stats.status.problems.is_empty()),
            "1 if this broker has no problem with the bucket, the backup or a restore.";
        gauge "ottla_remote_size_bytes" = stats.status.size_bytes,
            "Size of the logs in the bucket of the partitions that this broker leads.";
        gauge "ottla_remote_segments" = stats.status.segments,
            "Segments in the bucket of the partitions that this broker leads.";
        gauge "ottla_remote_copy_lag_records" = stats.status.copy_lag_records,
            "Committed records that this broker has yet to upload in a segment.";
        counter "ottla_remote_written_bytes_total" = stats.written_bytes,
            "Bytes uploaded to the bucket.";
        counter "ottla_remote_read_bytes_total" = stats.read_bytes,
            "Bytes downloaded from the bucket.";
        gauge "ottla_remote_cache_bytes" = stats.cache_bytes,
            "Memory of the cache of downloads.";
    }?;
    let Some(backup) = stats.status.backup else {
        return Ok(());
    };
    let age = stats.backup_age;
    metrics! { encoder;
        gauge "ottla_backup_age_seconds" = age.map_or(f64::INFINITY, |age| age.as_secs_f64()),
            "Age of the newest complete restore point; infinite while this broker knows of none.";
        gauge "ottla_backup_incomplete_partitions" = backup.incomplete_partitions,
            "Partitions that the last restore point has only as of an earlier one.";
        gauge "ottla_backup_erasure_conflicts" = backup.erasure_conflicts,
            "Topics that must erase records sooner than restore points expire.";
    }
}

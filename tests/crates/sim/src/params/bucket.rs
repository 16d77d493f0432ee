//! The parameters of the object store, of tiering and of backups.

use super::{MS, Micros};
use crate::{
    mix::{Feature, Mix},
    rng::Rng,
};

/// The bucket settings of one run.
#[derive(Clone, Copy, Debug)]
pub struct BucketParams {
    /// The longest time that a healthy request takes in each direction.
    pub delay: Micros,
    /// Faulty requests per thousand.
    pub faults: u64,
    pub cache_bytes: usize,
    pub segment_bytes: u64,
    pub local_retention_bytes: u64,
    /// The interval of retention, compaction and garbage collection in the bucket.
    pub maintenance_ms: u64,
    pub upload_ms: u64,
    /// The interval between restore points; zero in runs without backups.
    pub backup_ms: u64,
    pub backup_retention_ms: u64,
}

impl BucketParams {
    pub(super) fn draw(rng: &mut Rng, mix: &Mix) -> BucketParams {
        BucketParams {
            delay: MS << rng.below(5),
            faults: [0, 10, 40, 100][rng.index(4)],
            cache_bytes: 512 << (10 + rng.below(5)),
            segment_bytes: 2_048 << rng.below(3),
            local_retention_bytes: 1 + rng.below(2) * rng.below(8_192),
            maintenance_ms: rng.between(200, 1_500),
            upload_ms: rng.between(50, 500),
            backup_ms: if mix.has(Feature::Backups) {
                rng.between(200, 1_500)
            } else {
                0
            },
            backup_retention_ms: rng.between(1, 5_000),
        }
    }

    /// Returns the brokers' static configs.
    pub(crate) fn configs(&self) -> Vec<String> {
        vec![
            "ottla.remote.storage.url=s3://sim".to_owned(),
            format!("remote.log.manager.task.interval.ms={}", self.upload_ms),
            format!("ottla.backup.interval.ms={}", self.backup_ms),
            format!("ottla.backup.retention.ms={}", self.backup_retention_ms),
        ]
    }
}

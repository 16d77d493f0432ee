//! The parameters of the object store, of tiering and of backups.

use super::{Fault, FaultKind, MS, Micros, Params, SECOND};
use crate::rng::Rng;

/// The bucket settings of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BucketParams {
    /// The longest time that a healthy request takes in each direction.
    pub(crate) delay: Micros,
    /// Faulty requests per thousand.
    pub(crate) faults: u64,
    pub(crate) cache_bytes: usize,
    pub(crate) segment_bytes: u64,
    pub(crate) local_retention_bytes: u64,
    /// The interval of retention, of remote compaction and of the collector.
    pub(crate) maintenance_ms: u64,
    upload_ms: u64,
    /// Zero in runs without backups.
    pub(crate) backup_ms: u64,
    backup_retention_ms: u64,
}

impl BucketParams {
    /// Derives the settings with a separate random number generator, so other runs are unaffected.
    pub(crate) fn of(seed: u64, has_transactions: bool) -> Option<BucketParams> {
        let mut rng = Rng::new(seed ^ 0x6275_636b_07ac);
        rng.chance(200).then(|| BucketParams {
            delay: MS << rng.below(5),
            faults: [0, 10, 40, 100][rng.index(4)],
            cache_bytes: 512 << (10 + rng.below(5)),
            segment_bytes: 2_048 << rng.below(3),
            local_retention_bytes: 1 + rng.below(2) * rng.below(8_192),
            maintenance_ms: rng.between(200, 1_500),
            upload_ms: rng.between(50, 500),
            backup_ms: match rng.chance(if has_transactions { 800 } else { 400 }) {
                true => rng.between(200, 1_500),
                false => 0,
            },
            backup_retention_ms: rng.between(1, 5_000),
        })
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

/// Adds outages of the store to half of the plans that have one.
pub(super) fn add_outages(params: &Params, plan: &mut Vec<Fault>) {
    let mut rng = Rng::new(params.seed ^ 0x6f75_7461_6765);
    if params.bucket.is_none() || rng.chance(500) {
        return;
    }
    plan.extend((0..rng.between(1, 3)).map(|_| Fault {
        at: rng.between(SECOND / 2, params.faults_until),
        kind: FaultKind::CutBucket,
        lasts: rng.between(100, 5_000) * MS,
        choice: rng.draw(),
    }));
}

//! Records that the metadata went back in time, which puts retention and compaction on hold.
//!
//! # Invariant (guarantee `no-unrequested-deletion`)
//! The command that records a rollback also removes every stored release of the hold, so only a later
//! release counts.

use super::MetadataDelta;
use crate::decision::Decision;
use crate::{ConfigResource, Outcome, Record, Rollback, RollbackCause};

/// The dynamic config whose value `false` releases the hold.
const RETENTION_HOLD: &str = "ottla.restore.retention.hold";

impl MetadataDelta<'_> {
    /// Records a broker's finding that the metadata continued at `fork_index` without changes that it
    /// had seen. All brokers report the same event, some perhaps after its release.
    pub(super) fn report_rollback(&mut self, index: u64, fork_index: u64) -> Outcome {
        if !self.image.has_rollback_since(fork_index) {
            self.record_rollback(index, RollbackCause::RestoredControllers);
        }
        Outcome::Done
    }

    pub(super) fn record_rollback(&mut self, index: u64, cause: RollbackCause) {
        if !Decision::RecordRollback.applies_at(self.image.level()) {
            return;
        }
        self.emit(Record::Rollback(Rollback { cause, index }));
        let releases = self.image.all_configs().filter(|(resource, configs)| {
            matches!(
                resource,
                ConfigResource::ClusterDefault | ConfigResource::Broker(_)
            ) && configs.contains_key(RETENTION_HOLD)
        });
        for resource in Vec::from_iter(releases.map(|(resource, _)| resource.clone())) {
            self.emit(Record::Config {
                resource,
                key: RETENTION_HOLD.to_owned(),
                value: None,
            });
        }
    }
}

//! The last error of each replica that cannot open, write or replicate its log, for health checks.

use std::{collections::BTreeMap, fmt::Display};

use parking_lot::Mutex;

use ottla_types::{MonotonicMs, Offset, PartitionId};

/// How long a running replica's error affects health checks, unless its log end offset changes
/// first.
const LIFETIME_MS: u64 = 10_000;

/// Why a replica has made no progress.
#[derive(Clone)]
pub(crate) struct ReplicaError {
    /// Completes a sentence that starts with "broker 1", such as "cannot open the log: permission
    /// denied".
    pub(crate) reason: String,
    at: MonotonicMs,
    /// The log end offset when the error occurred. The error counts as resolved once that offset
    /// changes.
    pub(crate) log_end_offset: Offset,
}

impl ReplicaError {
    pub(crate) fn is_recent(&self, now: MonotonicMs) -> bool {
        now.ms_since(self.at) <= LIFETIME_MS
    }
}

/// The errors of one broker's replicas. Shards write it only after an error.
#[derive(Default)]
pub(crate) struct ReplicaErrors(Mutex<BTreeMap<PartitionId, ReplicaError>>);

impl ReplicaErrors {
    pub(crate) fn record(
        &self,
        id: PartitionId,
        at: MonotonicMs,
        log_end_offset: Offset,
        reason: impl Display,
    ) {
        let error = ReplicaError {
            reason: reason.to_string(),
            at,
            log_end_offset,
        };
        self.0.lock().insert(id, error);
    }

    /// Forgets the error of a replica that was opened or removed.
    pub(crate) fn clear(&self, id: PartitionId) {
        self.0.lock().remove(&id);
    }

    pub(crate) fn has_recent(&self, now: MonotonicMs) -> bool {
        self.0.lock().values().any(|error| error.is_recent(now))
    }

    /// Extends the lifetime of all recent errors, because their cause is known to persist.
    pub(crate) fn renew(&self, now: MonotonicMs) {
        for error in self
            .0
            .lock()
            .values_mut()
            .filter(|error| error.is_recent(now))
        {
            error.at = now;
        }
    }

    pub(crate) fn all(&self) -> BTreeMap<PartitionId, ReplicaError> {
        self.0.lock().clone()
    }
}

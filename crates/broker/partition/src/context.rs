//! Read-only access to the rest of a partition, for the components that update their own state.

use ottla_replication::Replica;
use ottla_types::{LeaderEpoch, Offset};

use crate::{env::Env, log::LocalLog, metadata::Metadata};

/// Read access to the broker's services, and to the replica's log, role and metadata.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) env: &'a dyn Env,
    pub(crate) log: &'a LocalLog,
    pub(crate) replica: &'a Replica,
    pub(crate) metadata: &'a Metadata,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        env: &'a dyn Env,
        log: &'a LocalLog,
        replica: &'a Replica,
        metadata: &'a Metadata,
    ) -> Context<'a> {
        Context {
            env,
            log,
            replica,
            metadata,
        }
    }

    /// Returns the latest known leader epoch, or zero before the first metadata.
    pub(crate) fn leader_epoch(self) -> LeaderEpoch {
        self.replica.leader_epoch().unwrap_or_default()
    }

    /// Returns the log start offset that clients see.
    pub(crate) fn first_offset(self) -> Offset {
        let local = self.replica.offsets().log_start_offset;
        self.metadata.policy.first_offset.given(local)
    }

    /// Records why the replica makes no progress, for health checks. `reason` completes a sentence
    /// that starts with "broker 1", for example "cannot open the log".
    pub(crate) fn record_error(self, reason: impl std::fmt::Display) {
        let log_end_offset = self.replica.offsets().log_end_offset;
        self.env
            .record_error(self.log.id(), log_end_offset, &reason);
    }
}

//! What the parts of a partition may read while they change their own state.

use ottla_replication::Replica;
use ottla_types::{LeaderEpoch, Offset};

use super::{log::LocalLog, metadata::Metadata};
use crate::env::Env;

/// Read access to the broker's services, and to the replica's log, role and metadata.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) env: &'a Env,
    pub(super) log: &'a LocalLog,
    pub(super) replica: &'a Replica,
    pub(super) metadata: &'a Metadata,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        env: &'a Env,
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
    pub(super) fn leader_epoch(self) -> LeaderEpoch {
        self.replica.leader_epoch().unwrap_or_default()
    }

    /// Returns the log start offset that clients see.
    pub(super) fn first_offset(self) -> Offset {
        let local = self.replica.marks().log_start_offset;
        let remote = self.metadata.remote.get();
        remote.map_or(local, |remote| remote.first_offset(local))
    }

    /// Returns whether the high watermark is saved soon after it moves. Only another replica can
    /// make a log give up records, and without fsync any power loss may lose some (ADR 63).
    pub(super) fn saves_high_watermark(self) -> bool {
        self.metadata.replication_factor > 1 && self.metadata.leader_flushes
    }

    /// Tells health checks why the replica makes no progress, in a clause that follows "broker 1".
    pub(super) fn record_error(self, reason: impl std::fmt::Display) {
        let log_end_offset = self.replica.marks().log_end_offset;
        let now = self.env.clock.now();
        self.env
            .replica_errors
            .record(self.log.id(), now, log_end_offset, reason);
    }
}

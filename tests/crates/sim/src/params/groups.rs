//! The parameters of the group workload.

use ottla_coordinator_runtime::groups::GroupsConfig;

use super::{MS, Micros};
use crate::{
    mix::{Feature, Mix},
    rng::Rng,
};

/// The consumer group settings of one run.
#[derive(Clone, Debug)]
pub struct GroupParams {
    pub partitions: i32,
    pub groups: usize,
    pub members: usize,
    pub session_ms: u64,
    pub rebalance_ms: u64,
    /// Mean interval between a member's offset commits.
    pub commit_every: Micros,
    /// Probability, per thousand timer ticks, that a member crashes, pauses or leaves.
    pub fault_chance: u64,
    pub initial_delay_ms: u64,
    pub commit_timeout_ms: u64,
    pub retention_ms: u64,
    pub checkpoint_ms: u64,
    /// Number of members of the KIP-848 group.
    pub consumers: usize,
}

/// The timeouts after which a coordinator may evict a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberTimeouts {
    /// The session timeout, measured from the member's last request.
    pub(crate) session_ms: u64,
    /// The time a member has to rejoin after a rebalance starts.
    pub(crate) rebalance_ms: u64,
}

impl GroupParams {
    pub(super) fn draw(rng: &mut Rng, mix: &Mix) -> GroupParams {
        GroupParams {
            partitions: 1 + i32::try_from(rng.below(3)).unwrap_or(0),
            groups: rng.index(2) + 1,
            members: rng.index(4) + 1,
            session_ms: rng.between(400, 3_000),
            rebalance_ms: rng.between(500, 4_000),
            commit_every: rng.between(20, 300) * MS,
            fault_chance: rng.below(8),
            initial_delay_ms: rng.below(2) * rng.below(600),
            commit_timeout_ms: rng.between(500, 5_000),
            // A copy job would process its input again if its offset expired.
            retention_ms: if !mix.has(Feature::Transactions) && rng.chance(300) {
                rng.between(500, 4_000)
            } else {
                24 * 3_600_000
            },
            checkpoint_ms: rng.between(200, 5_000),
            consumers: [0, 0, 2, 3][rng.index(4)],
        }
    }

    /// Returns the minimum times before a coordinator may expire a member, allowing for clock
    /// drift.
    pub(crate) fn timeouts(&self) -> MemberTimeouts {
        let at_least = |ms: u64| (ms - ms / 50).saturating_sub(5);
        MemberTimeouts {
            session_ms: at_least(self.session_ms),
            rebalance_ms: at_least(self.rebalance_ms),
        }
    }

    pub(crate) fn config(&self) -> GroupsConfig {
        GroupsConfig {
            session_timeout_min_ms: 1,
            initial_rebalance_delay_ms: self.initial_delay_ms,
            offsets_retention_ms: self.retention_ms,
            offsets_retention_check_interval_ms: 300,
            offsets_commit_timeout_ms: self.commit_timeout_ms,
            offsets_topic_partitions: self.partitions,
            // Small, so that one request's records sometimes span several batches.
            offsets_batch_bytes_max: 2_000,
            checkpoint_interval_ms: self.checkpoint_ms,
            checkpoint_records_min: 10,
            ..GroupsConfig::default()
        }
    }
}

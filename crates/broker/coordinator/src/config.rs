//! Limits and timeouts for consumer groups.

use serde::{Deserialize, Serialize};

/// A server-side assignor for consumer groups (KIP-848).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Assignor {
    /// Balances the number of partitions and moves as few as possible.
    #[default]
    Uniform,
    /// Gives each member the same range of every topic.
    Range,
}

impl Assignor {
    pub(crate) const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// Returns the assignor's name in `group.consumer.assignors`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Returns the assignors in a comma-separated list, skipping unknown names.
    pub fn parse_list(list: &str) -> impl Iterator<Item = Assignor> {
        list.split(',').filter_map(|name| {
            Assignor::ALL
                .into_iter()
                .find(|known| known.as_str() == name.trim())
        })
    }
}

/// The settings of consumer groups that no group config overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerRules {
    /// The first of `group.consumer.assignors`.
    pub assignor: Assignor,
    /// `group.consumer.max.size`.
    pub size_max: usize,
    /// Whether `group.consumer.migration.policy` lets a classic group with members be converted.
    pub upgrade: bool,
    /// Whether `group.consumer.migration.policy` lets a consumer group with members become a
    /// classic group.
    pub downgrade: bool,
}

/// The broker settings for groups and offsets, with Kafka's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRules {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
    /// `group.max.size`.
    pub group_size_max: usize,
    /// Maximum size of a group metadata record, which must fit in one batch of the offsets topic.
    pub group_bytes_max: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: u64,
    /// The settings of consumer groups (KIP-848).
    pub consumer: ConsumerRules,
}

impl Default for GroupRules {
    fn default() -> GroupRules {
        GroupRules {
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            group_size_max: 2_147_483_647,
            group_bytes_max: 1_048_588,
            offset_metadata_bytes_max: 4_096,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            consumer: ConsumerRules {
                assignor: Assignor::Uniform,
                size_max: 2_147_483_647,
                upgrade: true,
                downgrade: true,
            },
        }
    }
}

/// How long a new member's JoinGroup may wait before the member is removed. The session timeout
/// does not apply yet, because the client cannot send heartbeats while it waits.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: u64 = 5 * 60_000;

/// Maximum number of pending member ids (KIP-394) of one group, which bounds the time to scan them.
pub(crate) const PENDING_IDS_MAX: usize = 1_000;

/// Upper bound on how long a pending member id (KIP-394) stays valid, regardless of the session
/// timeout. Clients rejoin with the id immediately or not at all.
pub(crate) const PENDING_ID_TIMEOUT_MS: u64 = 60_000;

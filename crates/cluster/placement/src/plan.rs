//! Plans the reassignment of existing partitions. The goals, in order of priority, are: replication
//! factor, racks, disk space, bytes, replica counts, preferred leaders, and the leaders' write
//! load.
//!
//! # Invariants
//! * An optional step improves one goal and worsens no goal of higher priority. So planning
//!   terminates, and a plan that was carried out leaves nothing to plan.
//! * Only a broker that is [`BrokerState::Open`] and has disk space receives a replica.

mod layout;
mod leaders;
mod load_balancing;
mod rules;

use ottla_types::BrokerId;

use self::layout::Layout;
use crate::Site;

/// A broker as the planner sees it: where it is, whether it accepts replicas, and how much space it
/// has.
#[derive(Clone, Copy, Debug)]
pub struct Broker<'a> {
    pub site: Site<'a>,
    pub state: BrokerState,
    /// The broker's disk space; `None` if unknown, in which case every replica fits.
    pub disk: Option<Disk>,
}

/// Whether a broker may receive replicas, and whether it may keep those that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    Open,
    /// The broker keeps its replicas, but receives no new ones.
    Closed,
    /// All replicas must move off the broker. A broker that has replicas but is not in the
    /// planner's input is treated the same way.
    Leaving,
}

/// The capacity and usage of all of one broker's disks together.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    pub total_bytes: u64,
    /// The space that is used by anything but the listed partitions.
    pub other_bytes: u64,
    /// The free space on those of the broker's disks that accept no replica.
    pub closed_bytes: u64,
    /// The largest free space on any single disk that accepts replicas. A replica cannot span
    /// disks.
    pub largest_free_bytes: u64,
}

/// A partition as the planner sees it: its replicas, its load, and the limits on moving it.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The replicas, preferred leader first. During a reassignment, the target replicas.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are not in sync. They are dropped first if the partition has too many
    /// replicas.
    pub lagging: Vec<BrokerId>,
    /// The brokers that stay in the cluster but must not hold this partition, for example because
    /// its disk there has failed. Their replicas are replaced.
    pub unfit: Vec<BrokerId>,
    pub replication_factor: usize,
    /// The size of one replica.
    pub bytes: u64,
    /// The rate at which producers write to the partition.
    pub bytes_per_second: u64,
    pub mobility: Mobility,
    /// Whether the partition is ignored when bytes, replica counts and leader counts are compared.
    /// It still counts towards disk space. Its `mobility` must not be [`Mobility::Free`].
    pub is_ballast: bool,
    /// Whether the partition may not be moved to balance bytes or replica counts. It may still be
    /// moved for racks and disk space.
    pub keeps_brokers: bool,
    /// Whether the partition's preferred leader may not be changed to balance leaders or their
    /// load.
    pub keeps_leader: bool,
}

/// The reasons for which the planner may move a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mobility {
    #[default]
    Free,
    /// The partition moves only off a leaving or unfit broker, or to reach its replication factor.
    IfRequired,
    /// The partition never moves, and only counts towards the load of its brokers.
    Fixed,
}

/// How far the planner balances the load of the brokers, beyond the required moves.
#[derive(Clone, Copy, Debug)]
pub struct Goals {
    /// Whether to plan optional (load balancing) moves in addition to the required moves.
    pub optional: bool,
    /// The accepted difference in load between two brokers, as a percentage of the mean.
    pub tolerance_percent: u64,
    /// Replicas leave a disk that is fuller than this.
    pub disk_percent_max: u64,
}

/// The most important goal that a move serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Leaving(BrokerId),
    Unfit(BrokerId),
    ReplicationFactor,
    Racks,
    DiskSpace,
    Bytes,
    Replicas,
    Leaders,
    Load,
}

impl Reason {
    pub fn is_optional(self) -> bool {
        self > Reason::ReplicationFactor
    }
}

/// The new replicas of one partition, with the preferred leader first, and the goal that they
/// serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition's position in the input.
    pub partition: usize,
    pub replicas: Vec<BrokerId>,
    pub reason: Reason,
}

/// Why a partition cannot get a replica that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Every broker that accepts replicas already has a replica of this partition.
    NoBroker,
    NoSpace,
}

/// The moves that the planner proposes, and the partitions that it could not place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves in the order in which they were chosen, at most one for each partition.
    pub moves: Vec<Move>,
    /// The partitions, by position, that still need a replica after the moves.
    pub blocked: Vec<(usize, Obstacle)>,
}

/// Plans the moves of `partitions` among `brokers`, which must be distinct.
pub fn plan(brokers: &[Broker<'_>], partitions: &[Partition], goals: Goals) -> Plan {
    let mut layout = Layout::new(brokers, partitions, goals);
    let blocked = layout.place_required();
    if goals.optional {
        layout.index();
        // Repeat until nothing moves, because a step for a low-priority goal can free the disk
        // space that a higher goal needs.
        while layout.spread_over_racks() | layout.relieve_disks() | layout.balance_replicas() {}
        layout.balance_leaders();
    }
    Plan {
        moves: layout.into_moves(),
        blocked,
    }
}

#[cfg(test)]
mod tests;

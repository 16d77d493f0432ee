//! Plans the reassignment of existing partitions. Each goal yields to those before it: replication
//! factor, racks, disk space, bytes, replicas, preferred leaders, and the leaders' write load.
//!
//! # Invariants
//! * An optional step improves one goal and worsens no earlier one, so planning ends, and a plan
//!   that was carried out leaves nothing to plan.
//! * Only an open broker with space receives a replica.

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
    /// `None` if unknown, in which case every replica fits.
    pub disk: Option<Disk>,
}

/// Whether a broker may receive replicas, and whether it may keep those that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    Open,
    /// Keeps its replicas, but receives none.
    Closed,
    /// Must lose all its replicas. This also applies to a broker that is not listed.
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
    /// The most free space on any one of the others. A replica cannot span disks.
    pub largest_free_bytes: u64,
}

/// A partition as the planner sees it: its replicas, its load, and the limits on moving it.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The preferred leader first. During a reassignment, its target.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are not in sync. They are the first to go if there are too many.
    pub lagging: Vec<BrokerId>,
    /// The brokers that stay, but must not hold this partition. Their replicas are replaced.
    pub unfit: Vec<BrokerId>,
    pub replication_factor: usize,
    /// The size of one replica.
    pub bytes: u64,
    /// The rate at which it is written.
    pub bytes_per_second: u64,
    pub mobility: Mobility,
    /// Whether it counts only towards disk space, and not towards bytes, replicas or leaders.
    /// It must not be free.
    pub is_ballast: bool,
    /// Whether it may not be copied to level bytes or replicas. Racks and disk space still move it.
    pub keeps_brokers: bool,
    /// Whether its replicas may not be reordered to level leaders or their load.
    pub keeps_leader: bool,
}

/// The reasons for which the planner may move a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mobility {
    #[default]
    Free,
    /// Moves only off a leaving or unfit broker, or to reach its replication factor.
    IfRequired,
    /// Only counts towards the load of its brokers.
    Fixed,
}

/// How far the planner levels the brokers, beyond the moves that are required.
#[derive(Clone, Copy, Debug)]
pub struct Goals {
    /// Whether to plan more than the required moves.
    pub optional: bool,
    /// The difference between two brokers that is accepted, relative to the mean.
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
    /// Every open broker already has one.
    NoBroker,
    NoSpace,
}

/// The moves that the planner proposes, and the partitions that it could not place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one for each partition, in the order in which they were chosen.
    pub moves: Vec<Move>,
    /// The partitions, by position, that still need a replica after the moves.
    pub blocked: Vec<(usize, Obstacle)>,
}

/// Plans moves among the distinct `brokers`.
pub fn plan(brokers: &[Broker<'_>], partitions: &[Partition], goals: Goals) -> Plan {
    let mut layout = Layout::new(brokers, partitions, goals);
    let blocked = layout.place_required();
    if goals.optional {
        layout.index();
        // A step towards a later goal can make room for an earlier one.
        while layout.spread_over_racks() | layout.relieve_disks() | layout.level_replicas() {}
        layout.level_leaders();
    }
    Plan {
        moves: layout.into_moves(),
        blocked,
    }
}

#[cfg(test)]
mod tests;

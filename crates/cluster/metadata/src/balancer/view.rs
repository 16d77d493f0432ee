//! The metadata that one round of the balancer works on.

use std::time::Duration;

use ottla_placement::Partition;
use ottla_types::{BrokerId, PartitionId};

use super::BalancerSettings;
use crate::partition::Electable;
use crate::{Image, PartitionRecord, PlannedMove};

/// The metadata that one round works on.
pub(super) struct View<'a> {
    pub(super) image: &'a Image,
    pub(super) records: Vec<(PartitionId, &'a PartitionRecord)>,
    /// The planner's input for each of `records`.
    pub(super) partitions: Vec<Partition>,
    pub(super) electable: Electable,
    pub(super) now: Duration,
    pub(super) settings: BalancerSettings,
}

impl View<'_> {
    /// Returns the move of the partition at index `at`, or `None` if applying it would be skipped
    /// as invalid or unsafe.
    pub(super) fn checked(
        &self,
        at: usize,
        replicas: Option<Vec<BrokerId>>,
    ) -> Option<PlannedMove> {
        let (id, record) = self.records[at];
        let step = PlannedMove {
            id,
            partition_epoch: record.partition_epoch(),
            replicas,
        };
        self.image.after_move(&step, &self.electable).map(|_| step)
    }
}

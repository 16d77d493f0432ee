//! The inputs and the work queue that all partitions of one runtime share.

use std::sync::Arc;

use ottla_broker::{ReplicaRole, ReplicaStatus};
use ottla_coordinator::{Now, StateBudget};
use ottla_metadata::Image;
use ottla_types::{BrokerId, LeaderEpoch, PartitionId};

use crate::{
    config::RuntimeConfig,
    machine::{Context, StateMachine},
    work::{Ticket, Work},
};

pub(crate) struct Env<S: StateMachine> {
    pub(crate) broker_id: BrokerId,
    pub(crate) config: RuntimeConfig,
    /// The internal topic's current `max.message.bytes`, which limits new state.
    pub(crate) batch_bytes_max: usize,
    /// The highest `max.message.bytes` so far, which limits writes. State that was accepted under a
    /// higher limit must still be writable after the limit is lowered.
    pub(crate) write_bytes_max: usize,
    pub(crate) machine_config: S::Config,
    pub(crate) budget: StateBudget,
    /// Returns the last published state of a local replica, without blocking.
    pub(crate) replica_status: Box<dyn Fn(PartitionId) -> Option<ReplicaStatus> + Send>,
    pub(crate) image: Arc<Image>,
    pub(crate) now: Now,
    /// The number of the runtime's current step.
    pub(crate) step: u64,
    /// The last number used for a ticket or a reply token.
    pub(crate) last_number: u64,
    /// The work that the current step returns to the driver.
    pub(crate) work: Vec<Work<S>>,
}

impl<S: StateMachine> Env<S> {
    pub(crate) fn context(&self) -> Context<'_> {
        Context {
            now: self.now,
            image: &self.image,
        }
    }

    pub(crate) fn ticket(&mut self, partition: PartitionId) -> Ticket {
        self.last_number += 1;
        Ticket {
            partition,
            number: self.last_number,
        }
    }

    /// Returns the leader epoch if the metadata and the local replica agree that this broker leads.
    pub(crate) fn leader_epoch(
        &self,
        id: PartitionId,
        status: &ReplicaStatus,
    ) -> Option<LeaderEpoch> {
        let record = self.image.partition(id)?;
        let leads = record.leader() == Some(self.broker_id)
            && status.role == ReplicaRole::Leader
            && status.leader_epoch == record.leader_epoch();
        leads.then_some(record.leader_epoch())
    }
}

//! Applies ISR changes from leaders, as a compare-and-set on the partition epoch (KIP-497,
//! KIP-903).

use std::collections::BTreeSet;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

use super::MetadataDelta;
use crate::elections::electable;
use crate::partition::{Electable, Event, ReplicaEvent};
use crate::{AlterPartition, AlterPartitionError, CommandError, Outcome, PartitionRecord, Record};

impl MetadataDelta<'_> {
    pub(super) fn alter_partitions(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        proposals: &[AlterPartition],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        if self
            .image
            .broker(broker_id)
            .is_none_or(|broker| broker.epoch != broker_epoch)
        {
            return Outcome::Refused(CommandError::StaleBrokerEpoch);
        }
        let electable = electable(self.image, live);
        let result = |proposal: &AlterPartition| {
            (
                proposal.id,
                self.alter_partition(broker_id, proposal, live, &electable),
            )
        };
        Outcome::AlteredPartitions(proposals.iter().map(result).collect())
    }

    fn alter_partition(
        &mut self,
        sender: BrokerId,
        proposal: &AlterPartition,
        live: &BTreeSet<BrokerId>,
        electable: &Electable,
    ) -> Result<PartitionRecord, AlterPartitionError> {
        let PartitionId {
            topic_id,
            partition,
        } = proposal.id;
        let topic = self.image.topics.get(&topic_id);
        let topic = topic.ok_or(AlterPartitionError::UnknownPartition)?;
        let before = topic.partitions.get(&partition);
        let before = before.ok_or(AlterPartitionError::UnknownPartition)?;
        check_epochs(sender, proposal, before)?;
        check_shape(sender, proposal, before)?;
        self.check_members(proposal, before, live)?;

        let isr = Vec::from_iter(proposal.isr.iter().map(|&(member, _)| member));
        let event = ReplicaEvent::ProposedIsr {
            isr: &isr,
            is_recovered: proposal.recovered,
        };
        let cx = self.image.context(&topic.name, electable);
        let state = before.after(Event::Replica(sender, event, cx));
        let state = state.expect("a proposal always moves the partition epoch");
        self.emit(Record::Partition {
            id: proposal.id,
            state: state.clone(),
        });
        Ok(state)
    }

    /// Checks that each proposed ISR member is in service, and has not registered again since the
    /// leader saw that member in sync (guarantee `isr-completeness`).
    fn check_members(
        &self,
        proposal: &AlterPartition,
        before: &PartitionRecord,
        live: &BTreeSet<BrokerId>,
    ) -> Result<(), AlterPartitionError> {
        for &(member, seen) in &proposal.isr {
            let joins = !before.isr().contains(&member);
            let eligible = self.image.broker(member).is_some_and(|broker| {
                let same_epoch = match seen {
                    Some(epoch) => epoch == broker.epoch,
                    // A joining member needs a broker epoch: its disk may have been wiped since the
                    // leader saw it in sync.
                    None => !joins,
                };
                // Do not add a broker without a heartbeat stream to the ISR; it is about to be
                // fenced.
                let reachable = !joins || live.is_empty() || live.contains(&member);
                (same_epoch || active(Mutant::IncarnationNotChecked))
                    && reachable
                    && broker.in_service()
            });
            if !eligible || before.is_offline_on(member) {
                return Err(AlterPartitionError::IneligibleReplica(member));
            }
        }
        Ok(())
    }
}

fn check_epochs(
    sender: BrokerId,
    proposal: &AlterPartition,
    current: &PartitionRecord,
) -> Result<(), AlterPartitionError> {
    if proposal.leader_epoch > current.leader_epoch() {
        return Err(AlterPartitionError::ControllerBehind);
    }
    if proposal.leader_epoch < current.leader_epoch() {
        return Err(AlterPartitionError::FencedLeaderEpoch {
            current: current.leader_epoch(),
        });
    }
    if current.leader() != Some(sender) {
        let reason = format!("broker {sender} is not the leader");
        return Err(AlterPartitionError::Invalid(reason));
    }
    if proposal.partition_epoch < current.partition_epoch() {
        return Err(AlterPartitionError::InvalidUpdateVersion {
            current: current.partition_epoch(),
        });
    }
    if proposal.partition_epoch > current.partition_epoch() {
        return Err(AlterPartitionError::ControllerBehind);
    }
    Ok(())
}

fn check_shape(
    sender: BrokerId,
    proposal: &AlterPartition,
    current: &PartitionRecord,
) -> Result<(), AlterPartitionError> {
    let invalid = |reason: &str| Err(AlterPartitionError::Invalid(reason.to_owned()));
    let members: BTreeSet<_> = proposal.isr.iter().map(|&(member, _)| member).collect();
    if members.is_empty() {
        return invalid("the ISR is empty");
    }
    if members.len() < proposal.isr.len() {
        return invalid("the ISR names a broker twice");
    }
    if !members
        .iter()
        .all(|member| current.replicas().contains(member))
    {
        return invalid("the ISR names a broker that is not a replica");
    }
    if !members.contains(&sender) {
        return invalid("the ISR does not include the leader");
    }
    if current.recovering() && !proposal.recovered && members.len() > 1 {
        return invalid("a recovering leader cannot have in-sync followers");
    }
    Ok(())
}

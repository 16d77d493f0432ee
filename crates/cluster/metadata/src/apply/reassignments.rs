//! Starts and cancels partition reassignments (KIP-455). A later ISR change normally completes
//! them.

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId};

use super::{MetadataDelta, Occurrences};
use crate::elections::electable;
use crate::partition::{Electable, Event, MoveEvent};
use crate::{CommandError, Outcome, PartitionRecord, Reassignment, Record};

const REASSIGNMENTS_MAX: usize = 10_000;

impl MetadataDelta<'_> {
    pub(super) fn reassign(
        &mut self,
        reassignments: &[Reassignment],
        factor_may_change: bool,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let electable = electable(self.image, live);
        let key = |one: &Reassignment| (one.topic.clone(), one.partition);
        let named = Occurrences::count(reassignments.iter().map(key));
        let too_many = reassignments.len() > REASSIGNMENTS_MAX;
        let result = |one: &Reassignment| {
            let topic = &one.topic;
            let partition = one.partition;
            named.once(&key(one), &format_args!("partition {topic}-{partition}"))?;
            if too_many {
                let reason = format!("the request moves more than {REASSIGNMENTS_MAX} partitions");
                return Err(CommandError::PolicyViolation(reason));
            }
            self.reassign_one(one, factor_may_change, &electable)
        };
        Outcome::Reassigned(reassignments.iter().map(result).collect())
    }

    fn reassign_one(
        &mut self,
        request: &Reassignment,
        factor_may_change: bool,
        electable: &Electable,
    ) -> Result<(), CommandError> {
        let topic = self.image.topic(&request.topic);
        let topic = topic.ok_or(CommandError::UnknownTopicOrPartition)?;
        let before = topic.partitions.get(&request.partition);
        let before = before.ok_or(CommandError::UnknownTopicOrPartition)?;
        let id = PartitionId {
            topic_id: topic.topic_id,
            partition: request.partition,
        };
        let target = request.replicas.as_deref();
        if let Some(target) = target {
            self.image.check_target(before, target)?;
            if !factor_may_change {
                check_factor(before, target)?;
            }
        } else if !before.is_reassigning() {
            return Err(CommandError::NoReassignmentInProgress);
        }
        let pins = &|factor| self.image.is_below_wanted_replicas(&request.topic, factor);
        let cx = self.image.context(&request.topic, electable);
        match before.after(Event::Move(MoveEvent::Requested { target, pins }, cx)) {
            Some(state) => self.emit(Record::Partition { id, state }),
            // A cancellation that is accepted always changes the partition, so this one was
            // refused.
            None if target.is_none() => {
                return Err(CommandError::InvalidReplicaAssignment(
                    "the original replicas may lack records: cancelling requires an unclean election"
                        .to_owned(),
                ));
            }
            None => {}
        }
        Ok(())
    }
}

fn check_factor(before: &PartitionRecord, target: &[BrokerId]) -> Result<(), CommandError> {
    let now = before.target_replicas().len();
    let then = target.len();
    if now == then {
        return Ok(());
    }
    let reason = format!("the replication factor would change from {now} to {then}");
    Err(CommandError::InvalidReplicationFactor(reason))
}

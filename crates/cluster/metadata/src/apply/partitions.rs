//! Creates partitions: their initial state, manual assignments, and CreatePartitions.

use std::collections::BTreeSet;

use ottla_placement::Striping;
use ottla_types::{BrokerId, PartitionId, PartitionIndex, TopicId};

use super::{MetadataDelta, Occurrences};
use crate::decision::Decision;
use crate::elections::startable;
use crate::internal::protection_message;
use crate::partition::{Electable, PlacedBy};
use crate::{
    BrokerRecord, CommandError, CreatePartitions, Image, Outcome, PartitionRecord, Record,
};

pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// Rejects a request that would create too many partitions in total.
pub(super) fn check_partition_total(
    counts: impl Iterator<Item = usize>,
) -> Result<(), CommandError> {
    let total = counts.fold(0usize, usize::saturating_add);
    if total > PARTITIONS_PER_REQUEST_MAX {
        let reason = format!(
            "the request creates {total} partitions, {PARTITIONS_PER_REQUEST_MAX} are allowed"
        );
        return Err(CommandError::PolicyViolation(reason));
    }
    Ok(())
}

/// Validates the manual replica assignments of one topic, which must share a replication factor.
pub(super) struct Assignments<'a> {
    image: &'a Image,
    startable: &'a Electable,
    leaders: BTreeSet<BrokerId>,
    replication_factor: Option<usize>,
}

impl<'a> Assignments<'a> {
    pub(super) fn new(
        image: &'a Image,
        startable: &'a Electable,
        replication_factor: Option<usize>,
    ) -> Assignments<'a> {
        Assignments {
            image,
            startable,
            leaders: image.first_leaders(startable),
            replication_factor,
        }
    }

    pub(super) fn check(&mut self, replicas: &[BrokerId]) -> Result<Vec<BrokerId>, CommandError> {
        let invalid = |reason: String| Err(CommandError::InvalidReplicaAssignment(reason));
        if replicas.is_empty() {
            return invalid("an assignment has no replicas".to_owned());
        }
        let distinct: BTreeSet<_> = replicas.iter().collect();
        if distinct.len() < replicas.len() {
            return invalid("an assignment names a broker twice".to_owned());
        }
        if let Some(unknown) = replicas
            .iter()
            .find(|id| !self.image.brokers.contains_key(id))
        {
            return invalid(format!(
                "an assignment names broker {unknown}, which is not registered"
            ));
        }
        let mut brokers = replicas.iter().filter_map(|id| self.image.broker(*id));
        if let Some(refusal) = brokers.find_map(BrokerRecord::refusal_by_name) {
            return invalid(refusal);
        }
        let factor = *self.replication_factor.get_or_insert(replicas.len());
        if factor != replicas.len() {
            let given = replicas.len();
            return invalid(format!(
                "an assignment has {given} replicas, another {factor}"
            ));
        }
        if !replicas
            .iter()
            .any(|replica| self.startable.brokers.contains(replica))
        {
            return invalid("all brokers of an assignment are fenced or shutting down".to_owned());
        }
        if !replicas.iter().any(|id| self.leaders.contains(id)) {
            return invalid("all running brokers of an assignment are in maintenance".to_owned());
        }
        Ok(replicas.to_vec())
    }
}

impl MetadataDelta<'_> {
    pub(super) fn create_partitions(
        &mut self,
        topics: &[CreatePartitions],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let named = Occurrences::count(topics.iter().map(|topic| topic.name.as_str()));
        let added = topics.iter().map(|topic| {
            let present = self
                .image
                .topic(&topic.name)
                .map_or(0, |topic| topic.partitions.len());
            usize::try_from(topic.count)
                .unwrap_or(0)
                .saturating_sub(present)
        });
        let total = check_partition_total(added);
        let add = |topic: &CreatePartitions| {
            named.once(
                &topic.name.as_str(),
                &format_args!("topic {:?}", topic.name),
            )?;
            total.clone()?;
            let id = self.image.topic_ids.get(&topic.name);
            if id.is_some_and(|id| self.image.mirrored.contains_key(id)) {
                let reason = "a mirrored topic gets its partitions from its source".to_owned();
                return Err(CommandError::PolicyViolation(reason));
            }
            self.add_partitions(topic, live)
        };
        Outcome::CreatedPartitions(topics.iter().map(add).collect())
    }

    pub(super) fn add_partitions(
        &mut self,
        request: &CreatePartitions,
        live: &BTreeSet<BrokerId>,
    ) -> Result<(), CommandError> {
        let topic = self.image.topic(&request.name);
        let topic = topic.ok_or(CommandError::UnknownTopicOrPartition)?;
        // Coordinators hash their keys to partitions, so more partitions would hide stored state.
        if self.image.is_protected(&request.name) {
            let message = protection_message(&request.name, "adding partitions");
            return Err(CommandError::InvalidPartitions(message));
        }
        let topic_id = topic.topic_id;
        let owner = topic.owner.clone();
        let present = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let first = topic.partitions.values().next();
        let replicas = first.map_or(1, |first| first.final_replication_factor());
        let placed_by = if !request.assignments.is_empty() {
            PlacedBy::Client
        } else if first.is_some_and(|first| first.awaits_brokers()) {
            PlacedBy::ControllerWithTooFewBrokers
        } else {
            PlacedBy::Controller
        };
        if request.count <= present {
            return Err(CommandError::InvalidPartitions(format!(
                "topic {:?} has {present} partitions; the new count {} must be higher",
                request.name, request.count
            )));
        }
        let added = usize::try_from(request.count - present).unwrap_or(0);
        let startable = startable(self.image, live);
        let placed = if request.assignments.is_empty() {
            let leaders = self.image.first_leaders(&startable);
            let placement = self.image.striping(&leaders, replicas);
            check_capacity(self.image, &placement, replicas)?;
            // Offset the round-robin placement by the number of existing partitions.
            let seed = request
                .seed
                .wrapping_add(u64::try_from(present).unwrap_or(0));
            placement.place(seed, added, replicas)
        } else if request.assignments.len() == added {
            let mut assignments = Assignments::new(self.image, &startable, Some(replicas));
            let checked = request
                .assignments
                .iter()
                .map(|replicas| assignments.check(replicas));
            checked.collect::<Result<Vec<_>, _>>()?
        } else {
            let given = request.assignments.len();
            let reason = format!("{added} partitions are added, {given} are assigned");
            return Err(CommandError::InvalidReplicaAssignment(reason));
        };
        self.admit_partitions(&owner, added)?;
        self.emit_new_partitions(topic_id, present, placed, placed_by, &startable);
        Ok(())
    }

    /// Emits the initial records of new partitions, numbered from `first`.
    pub(super) fn emit_new_partitions(
        &mut self,
        topic_id: TopicId,
        first: i32,
        placed: Vec<Vec<BrokerId>>,
        placed_by: PlacedBy,
        startable: &Electable,
    ) {
        let level = self.image.level();
        let placed_by = match placed_by {
            _ if !Decision::RecordPlacement.applies_at(level) => PlacedBy::Client,
            PlacedBy::ControllerWithTooFewBrokers
                if !Decision::RecordTooFewBrokers.applies_at(level) =>
            {
                PlacedBy::Controller
            }
            placed_by => placed_by,
        };
        for (partition, replicas) in (first..).zip(placed) {
            let id = PartitionId {
                topic_id,
                partition: PartitionIndex(partition),
            };
            let name = self.image.topic_name(topic_id).unwrap_or_default();
            let is_pinned = self.image.is_below_wanted_replicas(name, replicas.len());
            let state = PartitionRecord::new(replicas, startable, placed_by, is_pinned);
            self.emit(Record::Partition { id, state });
        }
    }
}

/// Rejects a placement that has too few brokers or no broker that can lead.
pub(super) fn check_capacity(
    image: &Image,
    placement: &Striping<'_>,
    replicas: usize,
) -> Result<(), CommandError> {
    let available = placement.capacity();
    if replicas > available {
        let mut reason = format!(
            "replication factor {replicas} is larger than the number of brokers: {available}"
        );
        let refusals = image.brokers.values().filter_map(|broker| broker.refusal());
        reason.extend(refusals.map(|refusal| format!("; {refusal}")));
        return Err(CommandError::InvalidReplicationFactor(reason));
    }
    if !placement.can_lead() {
        let reason = "all brokers are fenced".to_owned();
        return Err(CommandError::InvalidReplicationFactor(reason));
    }
    Ok(())
}

//! Applies the balancer's commands: stores what operators ask for (broker flags, replication
//! factors), and starts the planned replica moves (docs/internals/metadata.md#the-balancer).
//!
//! # Invariants
//! * A move applies only to the partition epoch for which it was planned.
//! * A decommissioning or cordoned broker gets no new replica. Undeleting a topic does bring back
//!   the replicas that such a broker had.
//! * The directories of a decommissioned broker never register again (guarantee
//!   `safe-reassignment`).

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId, TopicId};

use super::MetadataDelta;
use crate::elections::electable;
use crate::partition::{Event, MoveEvent, PlacementEvent, ReplicaEvent};
use crate::{
    BalanceCommand, BrokerFlag, BrokerRecord, CommandError, ConfigResource, Outcome,
    PartitionRecord, PlannedMove, Record, Registration,
};

/// The maximum number of partitions that the error for a refused decommission lists.
const NAMED_MAX: usize = 10;

impl MetadataDelta<'_> {
    pub(super) fn balance(
        &mut self,
        command: &BalanceCommand,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let result = match *command {
            BalanceCommand::SetFlag {
                broker_id,
                flag,
                is_set,
            } => self.request_flag(broker_id, flag, is_set, live),
            BalanceCommand::ForceDecommission(broker_id) => {
                self.lower_stranded(broker_id);
                self.request_flag(broker_id, BrokerFlag::Decommissioning, true, live)
            }
            BalanceCommand::SetReplicationFactor {
                topic_id,
                factor,
                validate_only,
            } => self.set_replication_factor(topic_id, factor, validate_only),
            BalanceCommand::Adopt(ref topics) => {
                for topic_id in BTreeSet::from_iter(topics) {
                    self.update_topic(*topic_id, PlacementEvent::Adopted);
                }
                Ok(())
            }
            BalanceCommand::Move(ref moves) => {
                self.start_moves(moves, live);
                Ok(())
            }
            BalanceCommand::Remove(broker_id) => {
                let broker = self.image.broker(broker_id);
                if broker
                    .is_some_and(|broker| broker.has(BrokerFlag::Decommissioning) && broker.fenced)
                {
                    return self.unregister_broker(broker_id, live);
                }
                Ok(())
            }
        };
        result.map_or_else(Outcome::Refused, |()| Outcome::Done)
    }

    pub(super) fn request_flag(
        &mut self,
        broker_id: BrokerId,
        flag: BrokerFlag,
        is_set: bool,
        live: &BTreeSet<BrokerId>,
    ) -> Result<(), CommandError> {
        let Some(broker) = self.image.broker(broker_id) else {
            let was_removed = self
                .image
                .decommissioned
                .values()
                .any(|(id, _)| *id == broker_id);
            return match (flag, is_set, was_removed) {
                (BrokerFlag::Decommissioning, true, true) => Ok(()),
                _ => Err(CommandError::BrokerNotRegistered(broker_id)),
            };
        };
        match flag {
            _ if broker.has(flag) == is_set => return Ok(()),
            BrokerFlag::Lost if is_set && !broker.may_be_lost() => return Ok(()),
            BrokerFlag::Decommissioning if is_set => self.check_dispensable(broker_id)?,
            _ => {}
        }
        self.set_flag(broker_id, flag, is_set, live);
        Ok(())
    }

    fn set_flag(
        &mut self,
        broker_id: BrokerId,
        flag: BrokerFlag,
        is_set: bool,
        live: &BTreeSet<BrokerId>,
    ) {
        let Some(mut broker) = self.image.broker(broker_id).cloned() else {
            return;
        };
        broker.flags.retain(|other| *other != flag);
        broker.flags.extend(is_set.then_some(flag));
        self.emit(Record::Broker(broker));
        let electable = electable(self.image, live);
        let changed = match (flag, is_set) {
            (BrokerFlag::Maintenance, _) => self.changed_partitions(
                &electable,
                |record| record.isr().contains(&broker_id),
                |_, _, record, cx| {
                    record.after(Event::Replica(broker_id, ReplicaEvent::FitnessChanged, cx))
                },
            ),
            (BrokerFlag::Decommissioning, false) => self.changed_partitions(
                &electable,
                |record| record.balancing() && record.removing_replicas().contains(&broker_id),
                |_, _, record, cx| record.after(Event::Move(MoveEvent::Planned(None), cx)),
            ),
            _ => Vec::new(),
        };
        self.emit_partitions(changed);
    }

    /// Refuses to decommission a broker if fewer brokers would remain than some partition's
    /// replication factor.
    fn check_dispensable(&self, broker_id: BrokerId) -> Result<(), CommandError> {
        let (others, mut stranded) = self.image.stranded_without(broker_id);
        let describe = |(id, record): (PartitionId, &PartitionRecord)| {
            let topic = self.image.topic_name(id.topic_id).unwrap_or_default();
            let factor = record.final_replication_factor();
            format!("{topic}-{} needs {factor}", id.partition)
        };
        let mut named = Vec::from_iter(stranded.by_ref().take(NAMED_MAX).map(describe));
        if others == 0 {
            named.insert(0, "the cluster needs one".to_owned());
        } else if named.is_empty() {
            return Ok(());
        }
        let more = stranded.count();
        named.extend((more > 0).then(|| format!("and {more} more")));
        Err(CommandError::InvalidReplicationFactor(format!(
            "without broker {broker_id}, {others} brokers would remain, but {}: add a broker, \
             or lower the replication factor, as `ottla broker decommission --force` does",
            named.join(", ")
        )))
    }

    /// Lowers the replication factor of each partition that needs more brokers than remain without
    /// `broker_id`. Changes nothing if no broker would remain, because that decommission is refused
    /// anyway.
    fn lower_stranded(&mut self, broker_id: BrokerId) {
        let (others, stranded) = self.image.stranded_without(broker_id);
        let lower = |(id, before): (PartitionId, &PartitionRecord)| {
            let event = PlacementEvent::FactorSet {
                factor: others.try_into().ok().filter(|factor| *factor > 0)?,
                is_pinned: before.replicas_pinned(),
            };
            Some((id, before.after(Event::Placement(event))?))
        };
        let changed = stranded.filter_map(lower).collect();
        self.emit_partitions(changed);
    }

    fn set_replication_factor(
        &mut self,
        topic_id: TopicId,
        factor: u16,
        validate_only: bool,
    ) -> Result<(), CommandError> {
        let name = self.image.topic_name(topic_id);
        let name = name.ok_or(CommandError::UnknownTopicOrPartition)?;
        let brokers = self.image.staying_brokers();
        if !(1..=brokers).contains(&factor.into()) {
            return Err(CommandError::InvalidReplicationFactor(format!(
                "replication factor {factor} is not between 1 and the number of brokers: {brokers}"
            )));
        }
        let is_pinned = self.image.is_below_wanted_replicas(name, factor.into());
        if !validate_only {
            self.update_topic(topic_id, PlacementEvent::FactorSet { factor, is_pinned });
        }
        Ok(())
    }

    fn update_topic(&mut self, topic_id: TopicId, event: PlacementEvent) {
        let topic = self.image.topics.get(&topic_id);
        let partitions = topic.iter().flat_map(|topic| &topic.partitions);
        let changed = partitions.filter_map(|(&partition, before)| {
            let id = PartitionId {
                topic_id,
                partition,
            };
            Some((id, before.after(Event::Placement(event))?))
        });
        self.emit_partitions(changed.collect());
    }

    fn start_moves(&mut self, moves: &[PlannedMove], live: &BTreeSet<BrokerId>) {
        let electable = electable(self.image, live);
        for step in moves {
            if let Some(state) = self.image.after_move(step, &electable) {
                self.emit(Record::Partition { id: step.id, state });
            }
        }
    }

    /// Refuses a registration that includes a log directory of a decommissioned broker. A directory
    /// that was failed or absent during the decommission is not listed by id, and is recognized by
    /// the old broker epoch stored in it.
    pub(super) fn check_not_retired(
        &self,
        registration: &Registration,
    ) -> Result<(), CommandError> {
        for (retired, &(id, epoch)) in self.image.decommissioned.iter() {
            if registration.directories().any(|(directory, recorded)| {
                directory == *retired
                    || (id == registration.broker_id
                        && recorded.is_some_and(|recorded| recorded <= epoch))
            }) {
                return Err(CommandError::PolicyViolation(format!(
                    "broker {id} was decommissioned, and a log directory that it used until then is \
                     out of date: replace each such directory with an empty one"
                )));
            }
        }
        Ok(())
    }

    /// Bans the log directories of a decommissioned broker from registering again. Also drops the
    /// broker's dynamic configs, which a new broker with the same id must not inherit.
    pub(super) fn retire(&mut self, broker: BrokerRecord) {
        let broker_id = broker.broker_id;
        self.emit(Record::Decommissioned {
            broker_id,
            broker_epoch: broker.epoch,
            directory_ids: broker.directory_ids,
        });
        let resource = ConfigResource::Broker(broker_id);
        let configs = self.image.configs_of(&resource).into_iter();
        for key in Vec::from_iter(configs.flat_map(|configs| configs.keys().cloned())) {
            self.emit(Record::Config {
                resource: resource.clone(),
                key,
                value: None,
            });
        }
    }
}

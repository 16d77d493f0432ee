//! What a partition's transitions need from the image: the electable brokers, and valid targets of
//! moves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_types::BrokerId;

use crate::partition::{Context, Electable, Event, MoveEvent};
use crate::{BrokerRecord, CommandError, Image, PartitionRecord, PlannedMove};

/// Returns the brokers that may be elected: in service, with a live heartbeat stream (guarantee
/// `fast-failover`).
pub(crate) fn electable(image: &Image, live: &BTreeSet<BrokerId>) -> Electable {
    let is_live = |broker: &&BrokerRecord| live.contains(&broker.broker_id);
    let disconnected = in_service(&image.brokers).filter(|broker| !is_live(broker));
    Electable {
        disconnected: disconnected.map(|broker| broker.broker_id).collect(),
        ..Electable::of(in_service(&image.brokers).filter(is_live))
    }
}

/// Returns the brokers that may be in a new partition's ISR. Like [`electable`], but falls back to
/// all brokers in service if no heartbeat stream is open.
pub(crate) fn startable(image: &Image, live: &BTreeSet<BrokerId>) -> Electable {
    if live.is_empty() {
        Electable::of(in_service(&image.brokers))
    } else {
        electable(image, live)
    }
}

fn in_service(
    brokers: &BTreeMap<BrokerId, Arc<BrokerRecord>>,
) -> impl Iterator<Item = &BrokerRecord> {
    let brokers = brokers.values().map(AsRef::as_ref);
    brokers.filter(|broker: &&BrokerRecord| broker.in_service())
}

impl Image {
    pub(crate) fn context<'a>(&self, topic: &str, electable: &'a Electable) -> Context<'a> {
        let rules = self.topic_rules(topic);
        Context { rules, electable }
    }

    /// Returns a partition's state after a move of the balancer, or `None` if the move is outdated,
    /// invalid or unsafe.
    pub(crate) fn after_move(
        &self,
        step: &PlannedMove,
        electable: &Electable,
    ) -> Option<PartitionRecord> {
        let before = self.partition(step.id);
        let before = before.filter(|record| record.partition_epoch() == step.partition_epoch)?;
        let target = step.replicas.as_deref();
        if target.is_some_and(|target| self.check_target(before, target).is_err()) {
            return None;
        }
        let cx = self.context(self.topic_name(step.id.topic_id)?, electable);
        before.after(Event::Move(MoveEvent::Planned(target), cx))
    }

    /// Validates a target replica list. Fenced brokers are allowed; the reassignment waits for
    /// them.
    pub(crate) fn check_target(
        &self,
        before: &PartitionRecord,
        target: &[BrokerId],
    ) -> Result<(), CommandError> {
        let invalid = CommandError::InvalidReplicaAssignment;
        if target.is_empty() {
            return Err(invalid("the list of replicas is empty".to_owned()));
        }
        for (at, id) in target.iter().enumerate() {
            let broker = self.broker(*id);
            let broker = broker.ok_or_else(|| invalid(format!("broker {id} is not registered")))?;
            if target[..at].contains(id) {
                return Err(invalid(format!("broker {id} is named more than once")));
            }
            if let Some(refusal) = broker
                .refusal_by_name()
                .filter(|_| !before.replicas().contains(id))
            {
                return Err(invalid(refusal));
            }
        }
        Ok(())
    }
}

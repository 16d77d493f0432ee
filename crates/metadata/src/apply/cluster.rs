//! Cluster bootstrap, producer id allocation, and advancing counters after a restore.

use std::collections::BTreeMap;

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, ProducerId};
use uuid::Uuid;

use super::{Draft, imports::LAST_EPOCH_MAX};
use crate::{CommandError, Outcome, Record};

/// The number of producer ids in one allocated block (C-11).
pub const PRODUCER_ID_BLOCK: i32 = 1000;

impl Draft<'_> {
    pub(super) fn bootstrap(
        &mut self,
        cluster_id: &str,
        features: &BTreeMap<String, i16>,
        formation_id: Uuid,
    ) -> Outcome {
        if let Some(expected) = self
            .image
            .cluster_id
            .clone()
            .filter(|ours| ours != cluster_id)
        {
            return Outcome::Refused(CommandError::InconsistentClusterId { expected });
        }
        if cluster_id.is_empty() {
            let reason = "the cluster id is empty".to_owned();
            return Outcome::Refused(CommandError::InvalidRequest(reason));
        }
        if let Some((name, level)) = features.iter().find(|&(_, &level)| level < 0) {
            let reason = format!("feature {name} cannot have level {level}");
            return Outcome::Refused(CommandError::InvalidRequest(reason));
        }
        if self.image.cluster_id.is_none() {
            self.emit(Record::Cluster {
                cluster_id: cluster_id.to_owned(),
                formation_id,
            });
        }
        for (name, &level) in features {
            if !self.image.features.contains_key(name) {
                self.emit(Record::Feature {
                    name: name.clone(),
                    level,
                });
            }
        }
        Outcome::Done
    }

    pub(super) fn advance_counters(
        &mut self,
        producer_id: Option<ProducerId>,
        leader_epochs: &[(PartitionId, LeaderEpoch)],
    ) -> Outcome {
        if let Some(used) = producer_id.filter(|used| *used >= self.image.next_producer_id) {
            // Skip a whole block: later ids may belong to producers that have not written to this
            // broker.
            let next = ProducerId(used.get().saturating_add(i64::from(PRODUCER_ID_BLOCK)));
            self.emit(Record::ProducerIds { next });
        }
        for &(id, used) in leader_epochs {
            if let Some(record) = self.image.partition(id)
                && record.leader_epoch < used
                && used.get() <= LAST_EPOCH_MAX
            {
                let mut state = record.clone();
                state.leader_epoch = used.next();
                state.partition_epoch = state.partition_epoch.next();
                self.emit(Record::Partition { id, state });
            }
        }
        Outcome::Done
    }

    pub(super) fn allocate_producer_ids(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
    ) -> Outcome {
        if self
            .image
            .broker(broker_id)
            .is_none_or(|broker| broker.epoch != broker_epoch)
        {
            return Outcome::Refused(CommandError::StaleBrokerEpoch);
        }
        let first = self.image.next_producer_id;
        let Some(next) = first.get().checked_add(i64::from(PRODUCER_ID_BLOCK)) else {
            let reason = "producer ids are exhausted".to_owned();
            return Outcome::Refused(CommandError::PolicyViolation(reason));
        };
        self.emit(Record::ProducerIds {
            next: ProducerId(next),
        });
        Outcome::ProducerIds {
            first,
            count: PRODUCER_ID_BLOCK,
        }
    }
}

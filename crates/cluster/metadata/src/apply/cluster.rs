//! Cluster bootstrap, feature levels and controller activation.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{BrokerId, Level};
use uuid::Uuid;

use super::MetadataDelta;
use crate::decision::Decision;
use crate::{CommandError, Outcome, Record};

impl MetadataDelta<'_> {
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
        if let Err(error) = check_not_negative(features) {
            return Outcome::Refused(error);
        }
        if self.image.cluster_id.is_none() {
            self.emit(Record::Cluster {
                cluster_id: cluster_id.to_owned(),
                formation_id,
            });
            self.set_features(features);
        }
        Outcome::Done
    }

    pub(super) fn update_features(&mut self, levels: &BTreeMap<String, i16>) -> Outcome {
        let own = levels.get(Level::FEATURE);
        let checked = own.map_or(Ok(()), |&own| {
            self.image.check_upgrade(Level(own), Vec::new())
        });
        if let Err(error) = checked.and(check_not_negative(levels)) {
            return Outcome::Refused(error);
        }
        self.set_features(levels);
        Outcome::Done
    }

    pub(super) fn migrate(&mut self, level: Level, live: &BTreeSet<BrokerId>) -> Outcome {
        if level > self.image.level() {
            self.set_features(&BTreeMap::from([(Level::FEATURE.to_owned(), level.0)]));
            let brokers = self.image.brokers.values();
            let older = brokers.filter(|broker| broker.supported_levels.check(level).is_err());
            for (id, epoch) in Vec::from_iter(older.map(|broker| (broker.broker_id, broker.epoch)))
            {
                self.fence_broker(id, epoch, live);
            }
        }
        Outcome::Done
    }

    fn set_features(&mut self, levels: &BTreeMap<String, i16>) {
        for (name, &level) in levels {
            if self.image.features.get(name).copied().unwrap_or(0) != level {
                let name = name.clone();
                self.emit(Record::Feature { name, level });
            }
        }
    }

    pub(super) fn activate(&mut self, index: u64, activation: Uuid) -> Outcome {
        // Skip producer ids also in a new cluster: Kafka's producer ids start at zero, and a mirror
        // may later copy records with those ids into this cluster (guarantee `ids-never-reused`).
        let is_used = !self.image.history.is_empty() || self.image.next_producer_id.get() > 0;
        if is_used || Decision::SkipFirstProducerIds.applies_at(self.image.level()) {
            self.skip_producer_ids(activation);
        }
        let history = self.image.history.with(activation, index);
        self.emit(Record::History(history));
        Outcome::Done
    }
}

fn check_not_negative(levels: &BTreeMap<String, i16>) -> Result<(), CommandError> {
    let negative = levels.iter().find(|&(_, &level)| level < 0);
    negative.map_or(Ok(()), |(name, level)| {
        let reason = format!("feature {name} cannot have level {level}");
        Err(CommandError::InvalidRequest(reason))
    })
}

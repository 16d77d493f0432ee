//! Cluster bootstrap and controller activation.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::Draft;
use crate::{CommandError, Outcome, Record};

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

    pub(super) fn activate(&mut self, index: u64, activation: Uuid) -> Outcome {
        // A new cluster's producer ids start at zero, as in Kafka.
        if !self.image.history.is_empty() || self.image.next_producer_id.get() > 0 {
            self.skip_producer_ids(activation);
        }
        let history = self.image.history.with(activation, index);
        self.emit(Record::History(history));
        Outcome::Done
    }
}

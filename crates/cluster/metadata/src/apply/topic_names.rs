//! Reserved topic names, and names that collide in metrics.

use std::collections::BTreeMap;

use crate::{CommandError, Image, MIRROR_TOPIC_PREFIX};

/// The name of Kafka's metadata log, which no topic may have.
pub(super) const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Rejects a topic name that starts with the prefix reserved for a mirror's copies of its source's
/// offsets and transaction topics.
pub(super) fn check_not_of_mirror(name: &str) -> Result<(), CommandError> {
    if name.get(..MIRROR_TOPIC_PREFIX.len()).and_then(in_metrics) == in_metrics(MIRROR_TOPIC_PREFIX)
    {
        Err(CommandError::InvalidTopic(format!(
            "names like {name:?} are reserved for mirrors"
        )))
    } else {
        Ok(())
    }
}

/// Detects topic names that collide in metric names, where `.` becomes `_`.
#[derive(Default)]
pub(super) struct MetricNames {
    /// Existing topic names by their metric name, built on first use.
    taken: Option<BTreeMap<String, String>>,
}

impl MetricNames {
    /// Rejects a new topic name that collides with an existing one.
    pub(super) fn check(&mut self, image: &Image, name: &str) -> Result<(), CommandError> {
        let Some(own) = in_metrics(name) else {
            return Ok(());
        };
        let taken = self.taken.get_or_insert_with(|| {
            let names = image.topic_ids.keys();
            names
                .filter_map(|name| Some((in_metrics(name)?, name.clone())))
                .collect()
        });
        match taken.get(&own) {
            Some(other) => Err(CommandError::InvalidTopic(format!(
                "topic {name:?} collides with {other:?}: '.' and '_' are the same in metric names"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn add(&mut self, name: &str) {
        if let (Some(taken), Some(own)) = (&mut self.taken, in_metrics(name)) {
            taken.insert(own, name.to_owned());
        }
    }
}

/// Returns a topic's name as metrics spell it, or `None` if it has no `.` or `_` and cannot
/// collide.
fn in_metrics(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

//! Notices clients that cannot reach every broker, because some lack their listener. Such a listener is
//! harmless while nobody uses it, as in a rolling restart that adds or removes it.

use std::{collections::BTreeMap, time::Duration};

use ottla_metadata::Image;
use ottla_types::BrokerId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::translate::endpoints::endpoint;

/// A client that misses a leader asks for metadata far more often than this.
const IN_USE_FOR: Duration = Duration::from_secs(60);

/// When a client last asked for metadata, for each of this node's listeners that a live broker lacked.
#[derive(Default)]
pub struct ListenerGaps(Mutex<BTreeMap<String, Instant>>);

impl ListenerGaps {
    pub(crate) fn on_metadata_request(&self, image: &Image, listener: &str) {
        if brokers_without(image, listener).next().is_some() {
            self.0.lock().insert(listener.to_owned(), Instant::now());
        }
    }

    /// Returns the live brokers that lack a listener which is in use, each with that listener's name.
    pub fn unreachable_brokers(&self, image: &Image) -> BTreeMap<BrokerId, String> {
        let requests = self.0.lock();
        let in_use = requests.iter().filter(|(_, at)| at.elapsed() < IN_USE_FOR);
        in_use
            .flat_map(|(listener, _)| {
                brokers_without(image, listener).map(|id| (id, listener.clone()))
            })
            .collect()
    }
}

fn brokers_without(image: &Image, listener: &str) -> impl Iterator<Item = BrokerId> {
    let lacking = image
        .live_brokers()
        .filter(move |broker| endpoint(broker, listener).is_none());
    lacking.map(|broker| broker.broker_id)
}

//! Detects that clients cannot reach every broker, because some brokers lack the listener that
//! those clients use. Such a listener is harmless while no client uses it, as during a rolling
//! restart that adds or removes it.

use std::{collections::BTreeMap, time::Duration};

use ottla_metadata::Image;
use ottla_types::BrokerId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::translate::endpoints::endpoint;

/// How long a listener counts as in use after a Metadata request. A client that cannot reach a
/// leader requests metadata far more often.
const IN_USE_FOR: Duration = Duration::from_secs(60);

/// The time of the last Metadata request on each of this node's listeners that some live broker
/// lacked at that time.
#[derive(Default)]
pub struct ListenerGaps(Mutex<BTreeMap<String, Instant>>);

impl ListenerGaps {
    pub(crate) fn on_metadata_request(&self, image: &Image, listener: &str) {
        if brokers_without(image, listener).next().is_some() {
            self.0.lock().insert(listener.to_owned(), Instant::now());
        }
    }

    /// Returns the live brokers that lack a listener which clients are using, with the listener's
    /// name.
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

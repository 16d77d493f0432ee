//! Combines the subscriptions that match a client.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use uuid::Uuid;

use ottla_config::Subscription;
use ottla_types::TopicId;

use crate::telemetry::identity::Identity;

pub(crate) type Configs = BTreeMap<String, String>;

/// The prefix that requests every metric.
const ALL: &str = "*";
/// How often a client without a matching subscription checks for new subscriptions.
const DEFAULT_INTERVAL_MS: i32 = 300_000;

/// The metrics that a client instance should push, and how often.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    pub instance_id: Uuid,
    /// A checksum of the instance id, metrics and interval. It is the same on every broker, and
    /// changes when a subscription change affects this client.
    pub subscription_id: i32,
    /// Prefixes of metric names.
    pub metrics: BTreeSet<String>,
    pub interval_ms: i32,
}

impl Offer {
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.metrics
            .iter()
            .any(|prefix| prefix == ALL || name.starts_with(prefix))
    }
}

/// A cache of the parsed subscriptions, each with the configs that it was parsed from.
#[derive(Default)]
pub(crate) struct Subscriptions(Mutex<Vec<(Arc<Configs>, Option<Subscription>)>>);

impl Subscriptions {
    pub(crate) fn offer<'a>(
        &self,
        current: impl Iterator<Item = &'a Arc<Configs>>,
        instance_id: Uuid,
        identity: &Identity,
        [software, version]: [&str; 2],
    ) -> Offer {
        let mut compiled = self.0.lock();
        let mut before = std::mem::take(&mut *compiled);
        compiled.extend(current.map(|configs| {
            match before.iter().position(|entry| entry.0 == *configs) {
                Some(at) => before.remove(at),
                None => (Arc::clone(configs), Subscription::parse(configs)),
            }
        }));
        // Match the instance id in Kafka's base64 form, which is also the form of topic ids.
        let id = TopicId::new(instance_id)
            .map(|id| id.to_string())
            .unwrap_or_default();
        let address = identity.address.ip().to_string();
        let port = identity.address.port().to_string();
        let client = [&id, &identity.client_id, software, version, &address, &port];
        let all = compiled.iter().filter_map(|entry| entry.1.as_ref());
        let matching = Vec::from_iter(all.filter(|subscription| subscription.matches(&client)));
        let mut metrics = BTreeSet::from_iter(
            matching
                .iter()
                .flat_map(|subscription| subscription.metrics.clone()),
        );
        if metrics.contains(ALL) {
            metrics.retain(|prefix| prefix == ALL);
        }
        let intervals = matching.iter().map(|subscription| subscription.interval_ms);
        let interval_ms = intervals.fold(DEFAULT_INTERVAL_MS, i32::min);
        let content = format!("{id} {metrics:?} {interval_ms}");
        // Use id 0 if no subscription matches. With any other id, librdkafka logs its instance id
        // although it has nothing to push.
        let subscription_id = if matching.is_empty() {
            0
        } else {
            crc32c::crc32c(content.as_bytes()).cast_signed()
        };
        Offer {
            instance_id,
            subscription_id,
            metrics,
            interval_ms,
        }
    }
}

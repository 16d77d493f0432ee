//! Chooses the brokers that a Metadata response lists.

use ottla_broker::KAFKA_BROKER_SESSION;
use ottla_metadata::{BrokerRecord, Image};
use ottla_types::BrokerId;
use ottla_wire::{CLIENT_SOFTWARE_NAME, messages::MetadataRequest};

use crate::{context::RequestContext, translate::endpoints::endpoint};

/// Returns whether a Metadata response still lists a fenced broker. Clients treat a missing broker
/// as removed. Ottla fences sooner than Kafka, so it lists the broker until Kafka's session timeout
/// would have expired (docs/internals/replication.md#no-worse-than-kafka).
///
/// Admin clients (recognized by naming no topic) and Ottla's own client send requests to every
/// listed broker, so they get only live brokers.
pub(super) fn is_still_listed(
    cx: &RequestContext,
    request: &MetadataRequest,
    broker: BrokerId,
) -> bool {
    let [software, _] = cx.peer.client.software();
    let names_topics = request
        .topics
        .as_ref()
        .is_some_and(|topics| !topics.is_empty());
    let fenced_at = cx.shared.metadata.fenced_at(broker);
    names_topics
        && software != CLIENT_SOFTWARE_NAME
        && fenced_at.is_some_and(|at| at.elapsed() < KAFKA_BROKER_SESSION)
}

/// Returns the brokers on `listener` that are live, or fenced but still listed. If all brokers are
/// fenced, this broker is included, so that the client has an address to retry.
pub(super) fn advertised_brokers<'a>(
    image: &'a Image,
    own: BrokerId,
    listener: &str,
    is_still_listed: impl Fn(BrokerId) -> bool,
) -> Vec<&'a BrokerRecord> {
    let registered = image.brokers.values().map(|broker| &**broker);
    let mut brokers: Vec<_> = registered
        .filter(|broker| endpoint(broker, listener).is_some())
        .collect();
    let are_all_fenced = brokers.iter().all(|broker| broker.fenced);
    brokers.retain(|broker| {
        !broker.fenced
            || is_still_listed(broker.broker_id)
            || (are_all_fenced && broker.broker_id == own)
    });
    brokers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_broker_is_listed_when_all_are_fenced() {
        use crate::translate::testing::image_of_brokers;
        let ids = |image: &Image| -> Vec<i32> {
            let shown = advertised_brokers(image, BrokerId(2), "CLIENTS", |_| false);
            shown.iter().map(|broker| broker.broker_id.get()).collect()
        };
        assert_eq!(ids(&image_of_brokers(3, &[2])), [1, 3]);
        assert_eq!(ids(&image_of_brokers(3, &[1, 2, 3])), [2]);
        assert!(ids(&Image::default()).is_empty());
    }
}

//! Looks up the advertised broker addresses for the listener that a client connected to.

use ottla_metadata::{BrokerRecord, Endpoint, Image};
use ottla_types::BrokerId;

pub fn endpoint<'a>(broker: &'a BrokerRecord, listener: &str) -> Option<&'a Endpoint> {
    broker
        .endpoints
        .iter()
        .find(|endpoint| endpoint.listener == listener)
}

/// Returns a broker and its endpoint on `listener`, or `None` if the broker is fenced or lacks one.
pub fn live_endpoint<'a>(
    image: &'a Image,
    broker_id: BrokerId,
    listener: &str,
) -> Option<(&'a BrokerRecord, &'a Endpoint)> {
    let broker = image
        .brokers
        .get(&broker_id)
        .filter(|broker| !broker.fenced)?;
    Some((broker, endpoint(broker, listener)?))
}

/// Returns the broker id to advertise as the controller, or -1 if no broker is available.
///
/// Every broker forwards admin requests, so the responding broker names itself: the client is known
/// to reach it. A broker that is fenced, demoted or shutting down names a random live broker.
pub fn controller_id(image: &Image, local_id: BrokerId, listener: &str) -> i32 {
    let available = || {
        let live = image.live_brokers();
        live.filter(|broker| !broker.in_controlled_shutdown && endpoint(broker, listener).is_some())
    };
    let are_all_demoted = available().all(|broker| broker.demotion().is_some());
    let candidates: Vec<i32> = available()
        .filter(|broker| are_all_demoted || broker.demotion().is_none())
        .map(|broker| broker.broker_id.get())
        .collect();
    if candidates.contains(&local_id.get()) {
        return local_id.get();
    }
    let at = rand::random_range(0..candidates.len().max(1));
    candidates.get(at).copied().unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::translate::testing::image_of_brokers;

    #[test]
    fn only_live_brokers_on_the_clients_listener_are_advertised() {
        let image = image_of_brokers(3, &[2]);
        assert!(live_endpoint(&image, BrokerId(1), "CLIENTS").is_some());
        assert!(live_endpoint(&image, BrokerId(1), "OTHER").is_none());
        assert!(live_endpoint(&image, BrokerId(2), "CLIENTS").is_none());
    }

    #[test]
    fn a_demoted_broker_is_advertised_as_controller_only_if_all_brokers_are_demoted() {
        let mut image = image_of_brokers(2, &[]);
        let named_after_demoting = |id| {
            let broker = Arc::make_mut(image.brokers.get_mut(&BrokerId(id)).unwrap());
            broker.demotions.push(ottla_metadata::Demotion {
                directory: None,
                cause: ottla_types::DemotionCause::SlowDisk,
                evidence: String::new(),
                healthy_period_ms: 0,
            });
            controller_id(&image, BrokerId(1), "CLIENTS")
        };
        assert_eq!([1, 2].map(named_after_demoting), [2, 1]);
    }

    #[test]
    fn a_broker_advertises_itself_as_controller_unless_shutting_down() {
        let mut image = image_of_brokers(3, &[2]);
        for _ in 0..20 {
            assert_eq!(controller_id(&image, BrokerId(1), "CLIENTS"), 1);
            assert_eq!(controller_id(&image, BrokerId(3), "CLIENTS"), 3);
            assert!([1, 3].contains(&controller_id(&image, BrokerId(2), "CLIENTS")));
        }
        assert_eq!(controller_id(&image, BrokerId(1), "OTHER"), -1);
        let stopping = image.brokers.get_mut(&BrokerId(1)).unwrap();
        Arc::make_mut(stopping).in_controlled_shutdown = true;
        for _ in 0..20 {
            assert_eq!(controller_id(&image, BrokerId(1), "CLIENTS"), 3);
        }
    }
}

//! Tests of what the balancer's status tells an operator.

use super::*;

#[test]
fn the_coming_repair_of_a_broker_that_is_down_is_announced() {
    let outlook = |status: Status| status.brokers.last().unwrap().outlook.clone();
    let mut site = Site::new(4, 8);
    assert_eq!(outlook(site.settle(MINUTE)), None);
    site.world.fence(4);
    let text = outlook(site.settle(MINUTE)).unwrap();
    assert!(
        text.contains("(6) will be rebuilt") && text.contains("within 14 min"),
        "{text}"
    );
    assert!(text.contains("decommission 4"), "{text}");
    site.flag(4, Maintenance, true);
    assert_eq!(outlook(site.settle(MINUTE)), None);

    let mut site = Site::new(3, 1);
    site.world.fence(3);
    assert!(
        outlook(site.settle(MINUTE))
            .unwrap()
            .contains("cannot be rebuilt")
    );
}

#[test]
fn the_remaining_load_balancing_delay_is_shown_only_in_the_cluster_status() {
    let mut site = Site::new(3, 8);
    site.world.start(4);
    assert!(
        site.settle(MINUTE)
            .waiting
            .unwrap()
            .contains("within 4 min")
    );
    let image = site.world.state.image();
    let live = &site.world.live;
    let survey = site.balancer.round(image, live, site.now, true).survey;
    for scope in [Scope::Topic(topic_id(1)), Scope::Broker(BrokerId(1))] {
        assert_eq!(survey.status(scope).waiting, None);
    }
}

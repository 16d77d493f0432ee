//! Tests of when the active controller resigns instead of fencing.

use super::*;
use crate::detector::Reading;

/// Returns the sessions of a controller on node 1, with open streams of `brokers` brokers.
fn on_node_1(brokers: i32, resigned_at: Option<Instant>, now: Instant) -> Sessions {
    let mut sessions = Sessions::new(LIMITS, now);
    let node_id = BrokerId(1);
    sessions.set_node(ControllerNode {
        node_id,
        resigned_at,
    });
    let records = (1..=brokers).map(|id| broker(id, 5, false));
    sessions.sync(&image(records), 10, now);
    (1..=brokers).for_each(|id| sessions.opened(BrokerId(id), epoch(5), false, now));
    sessions
}

/// Delivers a heartbeat of a broker that has waited long for the `unanswering` ones.
fn hear(sessions: &mut Sessions, id: i32, unanswering: &[i32], now: Instant) {
    let recent = None;
    let waiting_ms = 1_300;
    let link = |peer: &i32| (BrokerId(*peer), Reading { recent, waiting_ms });
    let probes = Probes {
        links: unanswering.iter().map(link).collect(),
        ..Probes::default()
    };
    sessions.report(BrokerId(id), epoch(5), probes);
    sessions.beat(BrokerId(id), epoch(5), beat(10, true, false), now);
}

#[test]
fn a_controller_that_most_brokers_cannot_reach_resigns_before_it_fences() {
    let now = start();
    let mut sessions = on_node_1(3, None, now);
    let later = now + ms(1_300);
    hear(&mut sessions, 1, &[], later);
    assert!(sessions.resignation(later).unwrap().ends_with("2, 3"));
    assert!(fences(&sessions.due(later)).is_empty());
    hear(&mut sessions, 2, &[], later);
    assert_eq!(sessions.resignation(later), None, "one of two is not most");
    hear(&mut sessions, 1, &[2], later);
    assert!(
        sessions.resignation(later).is_some(),
        "either direction counts"
    );
}

#[test]
fn a_controller_whose_port_resets_broker_connections_resigns() {
    let now = start();
    let mut sessions = on_node_1(3, None, now);
    for id in [2, 3] {
        sessions.closed(BrokerId(id), epoch(5), now);
    }
    assert_eq!(
        sessions.resignation(now + ms(200)),
        None,
        "their hosts may be gone"
    );
    for id in [2, 3] {
        accepts(&mut sessions, id, 5, now);
    }
    assert!(sessions.resignation(now + ms(200)).is_some());
}

#[test]
fn a_controller_that_has_lost_two_brokers_which_others_reach_resigns() {
    let now = start();
    let later = now + ms(1_300);
    let mut sessions = on_node_1(5, None, now);
    for id in [1, 4, 5] {
        hear(&mut sessions, id, &[], later);
    }
    assert_eq!(sessions.resignation(later), None, "nobody vouches for them");
    let probes = Probes {
        links: [2, 3].map(|id| (BrokerId(id), Reading::default())).into(),
        ..Probes::default()
    };
    sessions.report(BrokerId(4), epoch(5), probes);
    assert!(sessions.resignation(later).unwrap().ends_with("2, 3"));
}

#[test]
fn brokers_that_are_dead_or_silent_for_others_too_are_fenced() {
    let now = start();
    let later = now + ms(1_300);
    let mut sessions = on_node_1(5, None, now);
    hear(&mut sessions, 2, &[3, 4, 5], later);
    assert_eq!(sessions.resignation(later), None);
    let mut sessions = on_node_1(3, None, now);
    for id in [2, 3] {
        sessions.closed(BrokerId(id), epoch(5), now);
        refuses(&mut sessions, id, 5, now);
    }
    assert_eq!(sessions.resignation(later), None);
}

#[test]
fn a_controller_that_has_just_resigned_fences_brokers_and_may_resign_again_later() {
    let now = start();
    let mut sessions = on_node_1(3, Some(now), now);
    let expired = now + LIMITS.session;
    hear(&mut sessions, 1, &[], expired);
    assert_eq!(sessions.resignation(expired), None);
    assert_eq!(fences(&sessions.due(expired)).len(), 2);
    let records = (1..=3).map(|id| broker(id, 5, id > 1));
    sessions.sync(&image(records), 11, expired);
    assert!(sessions.resignation(now + LIMITS.session * 6).is_some());
}

#[test]
fn a_controller_keeps_its_role_if_nobody_reaches_the_brokers_that_it_has_lost() {
    let now = start();
    let later = now + ms(1_300);
    let mut sessions = on_node_1(6, None, now);
    for id in 1..=6 {
        hear(
            &mut sessions,
            id,
            if id <= 3 { &[4, 5, 6] } else { &[] },
            later,
        );
    }
    assert_eq!(
        sessions.resignation(later),
        None,
        "their addresses are wrong"
    );

    let mut sessions = on_node_1(2, None, now);
    hear(&mut sessions, 1, &[2], later);
    assert_eq!(sessions.resignation(later), None, "one against one");

    let mut sessions = on_node_1(4, None, now);
    let expired = now + LIMITS.session;
    hear(&mut sessions, 1, &[3, 4], expired);
    hear(&mut sessions, 2, &[3, 4], expired);
    assert_eq!(fences(&sessions.due(expired)).len(), 2);
    let records = (1..=4).map(|id| broker(id, 5, id > 2));
    sessions.sync(&image(records), 11, expired);
    hear(&mut sessions, 2, &[], expired);
    assert_eq!(
        sessions.resignation(expired),
        None,
        "they were fenced as dead"
    );
}

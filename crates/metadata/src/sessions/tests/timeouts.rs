//! Tests of the adaptive timeout, and of the controller's own pauses (ADR 44).

use super::*;

const ID: BrokerId = BrokerId(1);

fn one(limits: Limits, now: Instant) -> Sessions {
    let mut sessions = Sessions::new(limits, now);
    sessions.sync(&image([broker(1, 5, false)]), 10, now);
    sessions
}

/// Returns a broker's session after heartbeats with these gaps, and the time of the last one.
fn after(limits: Limits, interval: Option<u64>, gaps: &[u64]) -> (Sessions, Instant) {
    let mut now = start();
    let mut sessions = one(limits, now);
    sessions.opened(ID, epoch(5), false, now);
    for gap in gaps {
        now += ms(*gap);
        let beat = Beat {
            interval: interval.map(ms),
            ..beat(10, true, false)
        };
        sessions.beat(ID, epoch(5), beat, now);
    }
    (sessions, now)
}

/// Returns the milliseconds from `since` until the broker is fenced for its silence.
fn timeout((mut sessions, since): (Sessions, Instant)) -> u128 {
    let mut now = since;
    loop {
        now = sessions.next_deadline(now);
        if let [fence] = fences(&sessions.due(now))[..] {
            assert_eq!(fence, (ID, FenceReason::SessionExpired));
            return (now - since).as_millis();
        }
    }
}

const FIXED: Limits = Limits {
    is_adaptive: false,
    ..LIMITS
};

#[test]
fn the_timeout_follows_the_longest_recent_gap() {
    let timeout = |interval, gaps: &[u64]| timeout(after(LIMITS, interval, gaps));
    assert_eq!(timeout(Some(200), &[200, 200]), 800);
    assert_eq!(timeout(Some(10), &[10, 10]), 800);
    assert_eq!(timeout(Some(300), &[10, 10]), 1_200);
    assert_eq!(timeout(Some(200), &[200, 350]), 1_400);
    assert_eq!(timeout(Some(200), &[700, 200, 200]), 2_000);
    assert_eq!(timeout(Some(200), &[&[700][..], &[200; 200]].concat()), 800);
    assert_eq!(timeout(Some(200), &[5_000, 200]), 800, "an outage");
    assert_eq!(timeout(None, &[10, 10]), 2_000, "an older release");
}

#[test]
fn a_configured_session_timeout_is_never_shortened() {
    assert_eq!(timeout(after(FIXED, Some(200), &[200, 200])), 2_000);
}

#[test]
fn a_pause_of_the_controller_is_not_the_brokers_silence() {
    for (limits, expected) in [(LIMITS, 3_800), (FIXED, 5_000)] {
        let (mut sessions, now) = after(limits, Some(200), &[200]);
        sessions.paused(ms(3_000));
        assert_eq!(timeout((sessions, now)), expected);
    }
    let (mut sessions, now) = after(FIXED, None, &[200]);
    sessions.paused(ms(3_000));
    sessions.beat(ID, epoch(5), beat(10, true, false), now + ms(3_000));
    assert_eq!(timeout((sessions, now + ms(3_000))), 2_000);
}

#[test]
fn c9_a_new_controller_waits_less_only_for_a_node_that_is_silent_altogether() {
    for (limits, is_silent, expected) in [
        (LIMITS, true, 500),
        (LIMITS, false, 2_000),
        (FIXED, true, 2_000),
    ] {
        let now = start();
        let mut sessions = one(limits, now);
        sessions.set_node_silent(ID, is_silent);
        assert_eq!(timeout((sessions, now)), expected);
    }
}

#[test]
fn r25_a_broker_that_is_too_late_to_be_elected_is_not_yet_replaced() {
    let (sessions, now) = after(LIMITS, Some(200), &[200]);
    assert!(sessions.live(now + ms(500)).is_empty());
    assert!(sessions.is_in_doubt(ID, now, now + ms(1_249)));
    assert!(!sessions.is_in_doubt(ID, now, now + ms(1_250)));
}

#[test]
fn a_broken_connection_to_the_nodes_controller_counts_as_a_broken_stream() {
    let now = start();
    let mut sessions = one(LIMITS, now);
    let lost = Probe {
        node_lost: true,
        ..probe(Dial::Refused, now)
    };
    sessions.probed(ID, epoch(5), lost, now);
    assert!(sessions.due(now + ms(39)).is_empty());
    let due = sessions.due(now + ms(40));
    assert_eq!(fences(&due), [(ID, FenceReason::Refused)]);
}

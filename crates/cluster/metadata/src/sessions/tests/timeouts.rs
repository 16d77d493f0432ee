//! Tests of the session timeout, and of the controller's own pauses
//! (docs/internals/replication.md#session-timeout).

use super::*;

const ID: BrokerId = BrokerId(1);

fn one(now: Instant) -> Sessions {
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 5, false)]), 10, now);
    sessions
}

/// Returns a broker's session after punctual heartbeats, and the time of the last one.
fn after_heartbeats() -> (Sessions, Instant) {
    let mut now = start();
    let mut sessions = one(now);
    sessions.opened(ID, epoch(5), false, now);
    for _ in 0..10 {
        now += ms(200);
        sessions.beat(ID, epoch(5), beat(10, true, false), now);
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

#[test]
fn every_broker_gets_the_full_session_timeout() {
    assert_eq!(timeout(after_heartbeats()), 2_000);
    let now = start();
    assert_eq!(timeout((one(now), now)), 2_000, "under a new controller");
}

#[test]
fn a_pause_of_the_controller_does_not_count_towards_the_session_timeout() {
    let (mut sessions, now) = after_heartbeats();
    sessions.paused(ms(3_000));
    assert_eq!(timeout((sessions, now)), 5_000);

    let (mut sessions, now) = after_heartbeats();
    sessions.paused(ms(3_000));
    sessions.beat(ID, epoch(5), beat(10, true, false), now + ms(3_000));
    assert_eq!(timeout((sessions, now + ms(3_000))), 2_000);
}

#[test]
fn a_broker_is_not_replaced_before_it_has_missed_several_heartbeats() {
    let (sessions, now) = after_heartbeats();
    assert!(sessions.is_in_doubt(ID, now, now + ms(1_249)));
    assert!(!sessions.is_in_doubt(ID, now, now + ms(1_250)));
}

#[test]
fn a_broken_connection_to_the_nodes_controller_counts_as_a_broken_stream() {
    let now = start();
    let mut sessions = one(now);
    let lost = Probe {
        node_lost: true,
        ..probe(Dial::Refused, now)
    };
    sessions.probed(ID, epoch(5), lost, now);
    assert!(sessions.due(now + ms(39)).is_empty());
    let due = sessions.due(now + ms(40));
    assert_eq!(fences(&due), [(ID, FenceReason::Refused)]);
}

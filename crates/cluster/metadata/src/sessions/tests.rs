//! Tests of when brokers are fenced, unfenced and allowed to shut down.

mod resignations;
mod timeouts;

use std::sync::Arc;

use super::*;
use crate::BrokerRecord;

const LIMITS: Limits = Limits {
    session: Duration::from_millis(2_000),
    grace: Duration::from_millis(250),
    dead: Duration::from_millis(40),
    refused: Duration::from_millis(250),
};

#[allow(clippy::disallowed_methods, reason = "only differences to it are used")]
fn start() -> Instant {
    Instant::now()
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn broker(id: i32, epoch: i64, fenced: bool) -> BrokerRecord {
    BrokerRecord {
        broker_id: BrokerId(id),
        epoch: BrokerEpoch::saturating(epoch),
        incarnation: Uuid::from_u128(u128::try_from(epoch).unwrap()),
        directory_ids: vec![Uuid::from_u128(1)],
        endpoints: Vec::new(),
        replication_address: format!("127.0.0.1:{id}"),
        rack: None,
        supported_levels: ottla_types::Levels::STABLE,
        fenced,
        in_controlled_shutdown: false,
        offline_directories: Vec::new(),
        no_space: false,
        demotions: Vec::new(),
        flags: Default::default(),
        former_directory_ids: Vec::new(),
        default_flush_mode: ottla_types::FlushMode::Fsync,
        directory_epoch: Default::default(),
    }
}

fn probe(answer: Dial, began: Instant) -> Probe {
    Probe {
        answer,
        began,
        node_lost: false,
    }
}

fn refuses(sessions: &mut Sessions, id: i32, broker_epoch: i64, now: Instant) {
    sessions.probed(
        BrokerId(id),
        epoch(broker_epoch),
        probe(Dial::Refused, now),
        now,
    );
}

fn accepts(sessions: &mut Sessions, id: i32, broker_epoch: i64, now: Instant) {
    sessions.probed(
        BrokerId(id),
        epoch(broker_epoch),
        probe(Dial::Accepted, now),
        now,
    );
}

fn image(brokers: impl IntoIterator<Item = BrokerRecord>) -> Image {
    let mut image = Image::default();
    for broker in brokers {
        image.brokers.insert(broker.broker_id, Arc::new(broker));
    }
    image
}

fn epoch(epoch: i64) -> BrokerEpoch {
    BrokerEpoch::saturating(epoch)
}

fn beat(metadata_index: u64, ready: bool, want_shutdown: bool) -> Beat {
    Beat {
        metadata_index,
        ready,
        want_shutdown,
        offline_directories: Vec::new(),
        no_space: false,
    }
}

/// Returns sessions for two unfenced brokers with open heartbeat streams.
fn two(now: Instant) -> Sessions {
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 5, false), broker(2, 6, false)]), 10, now);
    sessions.opened(BrokerId(1), epoch(5), false, now);
    sessions.opened(BrokerId(2), epoch(6), false, now);
    sessions
}

fn fences(due: &[Due]) -> Vec<(BrokerId, FenceReason)> {
    let gone = due.iter().filter_map(|due| match due.action {
        Action::Fence(gone) => Some((due.broker_id, gone)),
        Action::Unfence
        | Action::BeginShutdown
        | Action::FailDirectories
        | Action::SetDemotions
        | Action::ReportSpace { .. } => None,
    });
    gone.collect()
}

#[test]
fn a_broken_stream_fences_the_broker_after_the_grace_period_unless_it_reconnects() {
    let now = start();
    let mut sessions = two(now);
    sessions.closed(BrokerId(1), epoch(5), now);
    assert!(fences(&sessions.due(now + ms(249))).is_empty());
    assert_eq!(sessions.live(now), BTreeSet::from([BrokerId(2)]));
    sessions.opened(BrokerId(1), epoch(5), false, now + ms(100));
    assert!(fences(&sessions.due(now + ms(400))).is_empty());
    sessions.closed(BrokerId(1), epoch(5), now + ms(500));
    let due = sessions.due(now + ms(750));
    assert_eq!(fences(&due), [(BrokerId(1), FenceReason::StreamBroke)]);
    assert!(
        sessions.due(now + ms(751)).is_empty(),
        "one proposal at a time"
    );
    sessions.proposed(due[0], false, now + ms(800));
    assert_eq!(
        fences(&sessions.due(now + ms(1_200))).len(),
        1,
        "not decided: again"
    );
}

#[test]
fn a_broker_with_a_broken_stream_that_refuses_connections_is_fenced_early() {
    let now = start();
    let mut sessions = two(now);
    sessions.closed(BrokerId(1), epoch(5), now);
    refuses(&mut sessions, 1, 5, now + ms(5));
    accepts(&mut sessions, 1, 5, now + ms(25));
    assert!(
        fences(&sessions.due(now + ms(60))).is_empty(),
        "it listens: only its stream was reset"
    );
    refuses(&mut sessions, 1, 5, now + ms(65));
    assert!(fences(&sessions.due(now + ms(104))).is_empty());
    assert_eq!(
        fences(&sessions.due(now + ms(105))),
        [(BrokerId(1), FenceReason::Refused)]
    );
}

#[test]
fn a_silent_broker_is_fenced_only_a_session_timeout_after_the_controller_became_active() {
    let now = start();
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 5, false)]), 10, now);
    assert!(fences(&sessions.due(now + ms(1_999))).is_empty());
    assert_eq!(
        fences(&sessions.due(now + ms(2_000))),
        [(BrokerId(1), FenceReason::SessionExpired)]
    );
    let mut sessions = two(now);
    sessions.beat(
        BrokerId(1),
        epoch(5),
        beat(10, true, false),
        now + ms(1_000),
    );
    let gone = fences(&sessions.due(now + ms(2_500)));
    assert_eq!(
        gone,
        [(BrokerId(2), FenceReason::SessionExpired)],
        "an open but silent stream is silence"
    );
}

#[test]
fn a_broker_that_keeps_refusing_connections_is_fenced_before_the_session_timeout() {
    let now = start();
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 5, false), broker(2, 6, false)]), 10, now);
    assert_eq!(sessions.to_probe().len(), 2);
    refuses(&mut sessions, 1, 5, now + ms(10));
    accepts(&mut sessions, 1, 5, now + ms(100));
    refuses(&mut sessions, 1, 5, now + ms(200));
    assert!(fences(&sessions.due(now + ms(300))).is_empty());
    // Broker 2 has not connected yet, so fencing broker 1 now would leave no leader candidate.
    assert!(fences(&sessions.due(now + ms(460))).is_empty());
    sessions.opened(BrokerId(2), epoch(6), false, now + ms(470));
    assert_eq!(
        fences(&sessions.due(now + ms(480))),
        [(BrokerId(1), FenceReason::Refused)]
    );
    assert_eq!(sessions.live(now + ms(480)), BTreeSet::from([BrokerId(2)]));
}

#[test]
fn nothing_is_proposed_for_a_broker_that_a_migration_has_fenced() {
    let now = start();
    let mut sessions = Sessions::new(LIMITS, now);
    let mut migrated = image([broker(1, 50, true)]);
    let level = ottla_types::Levels::UNSTABLE.max.0;
    migrated.features = [(ottla_types::Level::FEATURE.to_owned(), level)].into();
    sessions.sync(&migrated, 50, now);
    let incarnation = migrated.brokers[&BrokerId(1)].incarnation;
    assert!(!sessions.is_current(BrokerId(1), epoch(50), incarnation));
    sessions.opened(BrokerId(1), epoch(50), false, now);
    sessions.beat(BrokerId(1), epoch(50), beat(50, true, false), now);
    assert!(sessions.due(now).is_empty());
}

#[test]
fn a_ready_broker_is_unfenced_once_its_image_holds_its_registration() {
    let now = start();
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 50, true)]), 50, now);
    sessions.opened(BrokerId(1), epoch(50), false, now);
    sessions.beat(BrokerId(1), epoch(50), beat(49, true, false), now);
    assert!(sessions.due(now).is_empty());
    sessions.beat(BrokerId(1), epoch(50), beat(50, false, false), now);
    assert!(sessions.due(now).is_empty());
    sessions.beat(BrokerId(1), epoch(50), beat(50, true, false), now);
    assert_eq!(sessions.due(now)[0].action, Action::Unfence);
    // The broker was fenced at index 60 and must apply that entry before it is unfenced.
    sessions.sync(&image([broker(1, 50, false)]), 55, now);
    sessions.sync(&image([broker(1, 50, true)]), 60, now);
    let due = Due {
        broker_id: BrokerId(1),
        broker_epoch: epoch(50),
        action: Action::Unfence,
    };
    sessions.proposed(due, true, now);
    assert!(sessions.due(now + ms(1)).is_empty());
    sessions.beat(BrokerId(1), epoch(50), beat(60, true, false), now);
    assert_eq!(sessions.due(now + ms(2))[0].action, Action::Unfence);
}

#[test]
fn messages_of_an_earlier_incarnation_are_ignored() {
    let now = start();
    let mut sessions = two(now);
    sessions.sync(&image([broker(1, 9, true), broker(2, 6, false)]), 20, now);
    assert!(!sessions.is_current(BrokerId(1), epoch(5), Uuid::from_u128(5)));
    assert!(!sessions.is_current(BrokerId(1), epoch(9), Uuid::from_u128(5)));
    assert!(sessions.is_current(BrokerId(1), epoch(9), Uuid::from_u128(9)));
    sessions.beat(BrokerId(1), epoch(5), beat(99, true, false), now);
    sessions.closed(BrokerId(1), epoch(5), now);
    assert!(sessions.due(now + ms(300)).is_empty());
}

#[test]
fn shutdown_completes_once_all_brokers_know_the_new_leaders() {
    let now = start();
    let mut sessions = two(now);
    let id = BrokerId(1);
    sessions.beat(BrokerId(2), epoch(6), beat(10, true, false), now);
    sessions.beat(id, epoch(5), beat(10, true, true), now);
    assert!(!sessions.may_shut_down(id, epoch(5), 3, 10));
    let due = sessions.due(now);
    assert_eq!(due[0].action, Action::BeginShutdown);
    let mut stopping = broker(1, 5, false);
    stopping.in_controlled_shutdown = true;
    sessions.sync(&image([stopping, broker(2, 6, false)]), 12, now);
    sessions.proposed(due[0], true, now);
    assert!(
        !sessions.may_shut_down(id, epoch(5), 1, 12),
        "it still leads one"
    );
    assert_eq!(
        sessions.due(now + ms(400))[0].action,
        Action::BeginShutdown,
        "tried again"
    );
    assert!(
        !sessions.may_shut_down(id, epoch(5), 0, 14),
        "broker 2 is at 10"
    );
    sessions.beat(BrokerId(2), epoch(6), beat(14, true, false), now);
    assert!(sessions.may_shut_down(id, epoch(5), 0, 15));
}

#[test]
fn a_reconnecting_broker_triggers_an_election_if_partitions_have_no_leader() {
    let now = start();
    let mut sessions = two(now);
    sessions.closed(BrokerId(1), epoch(5), now);
    sessions.opened(BrokerId(1), epoch(5), true, now + ms(10));
    assert_eq!(sessions.due(now + ms(11))[0].action, Action::Unfence);
    assert!(sessions.next_deadline(now) > now);
}

#[test]
fn a_broker_that_misses_heartbeats_is_not_elected() {
    let now = start();
    let mut sessions = two(now);
    sessions.beat(BrokerId(1), epoch(5), beat(10, true, false), now + ms(500));
    // Broker 2's stream is open but idle, as after a power loss.
    assert_eq!(
        sessions.live(now + ms(1_300)),
        BTreeSet::from([BrokerId(1)])
    );
    assert!(sessions.has_stream(BrokerId(2)));
    sessions.passed_over(&BTreeSet::from([BrokerId(1)]));
    assert!(
        sessions.due(now + ms(1_300)).is_empty(),
        "an idle broker triggers no election"
    );
    // Broker 2 was only slow and resumes its heartbeats.
    sessions.beat(
        BrokerId(2),
        epoch(6),
        beat(10, true, false),
        now + ms(1_400),
    );
    let due = sessions.due(now + ms(1_400));
    assert_eq!(due[0].broker_id, BrokerId(2));
    assert_eq!(due[0].action, Action::Unfence);
}

#[test]
fn a_broker_on_a_lost_node_is_fenced_once_it_is_unreachable_for_the_grace_period() {
    let now = start();
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 5, false), broker(2, 6, false)]), 10, now);
    sessions.opened(BrokerId(2), epoch(6), false, now);
    let unknown = |node_lost, began| Probe {
        answer: Dial::Unknown,
        began,
        node_lost,
    };
    let id = BrokerId(1);
    // An unreachable address causes early fencing only if the node's controller is lost too
    // (guarantee `fast-failover`).
    sessions.probed(id, epoch(5), unknown(false, now), now + ms(200));
    assert!(fences(&sessions.due(now + ms(800))).is_empty());
    sessions.probed(id, epoch(5), unknown(true, now + ms(800)), now + ms(1_000));
    accepts(&mut sessions, 1, 5, now + ms(1_010));
    sessions.probed(
        id,
        epoch(5),
        unknown(true, now + ms(1_020)),
        now + ms(1_220),
    );
    assert!(fences(&sessions.due(now + ms(1_269))).is_empty());
    assert_eq!(sessions.next_deadline(now + ms(1_269)), now + ms(1_270));
    assert_eq!(
        fences(&sessions.due(now + ms(1_270))),
        [(id, FenceReason::Vanished)]
    );
}

#[test]
fn a_failed_directory_is_proposed_once_and_before_anything_else() {
    let now = start();
    let mut sessions = two(now);
    let id = BrokerId(1);
    let failed = |directory| Beat {
        offline_directories: vec![Uuid::from_u128(directory)],
        ..beat(10, true, true)
    };
    sessions.beat(id, epoch(5), failed(77), now);
    assert_eq!(
        sessions.due(now + ms(500))[0].action,
        Action::BeginShutdown,
        "an unknown directory is ignored"
    );
    let mut sessions = two(now);
    sessions.beat(id, epoch(5), failed(1), now);
    let due = sessions.due(now + ms(500));
    assert_eq!(due[0].action, Action::FailDirectories);
    assert_eq!(sessions.failed_directories(id), [Uuid::from_u128(1)]);
    let mut record = broker(1, 5, false);
    record.offline_directories = vec![Uuid::from_u128(1)];
    sessions.sync(&image([record, broker(2, 6, false)]), 11, now);
    sessions.proposed(due[0], true, now);
    assert!(sessions.failed_directories(id).is_empty());
    assert_eq!(sessions.due(now + ms(500))[0].action, Action::BeginShutdown);
}

#[test]
fn a_fenced_broker_with_a_failed_directory_is_not_unfenced_first() {
    let now = start();
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 50, true)]), 50, now);
    sessions.opened(BrokerId(1), epoch(50), false, now);
    let failed = Beat {
        offline_directories: vec![Uuid::from_u128(1)],
        ..beat(50, true, false)
    };
    sessions.beat(BrokerId(1), epoch(50), failed, now);
    assert_eq!(sessions.due(now)[0].action, Action::FailDirectories);
}

#[test]
fn a_full_disk_is_proposed_only_when_the_reported_state_changes() {
    let now = start();
    let mut sessions = two(now);
    let full = Beat {
        no_space: true,
        ..beat(10, true, false)
    };
    sessions.beat(BrokerId(1), epoch(5), full.clone(), now);
    let due = sessions.due(now + ms(500));
    assert_eq!(due[0].action, Action::ReportSpace { no_space: true });
    let mut record = broker(1, 5, false);
    record.no_space = true;
    sessions.sync(&image([record, broker(2, 6, false)]), 11, now);
    sessions.proposed(due[0], true, now);
    sessions.beat(BrokerId(1), epoch(5), full, now + ms(501));
    assert!(sessions.due(now + ms(502)).is_empty());
    sessions.beat(BrokerId(1), epoch(5), beat(10, true, false), now + ms(503));
    assert_eq!(
        sessions.due(now + ms(504))[0].action,
        Action::ReportSpace { no_space: false }
    );
}

#[test]
fn a_broker_that_connects_during_an_election_triggers_another() {
    let now = start();
    let mut sessions = two(now);
    sessions.passed_over(&BTreeSet::from([BrokerId(1), BrokerId(2)]));
    assert!(sessions.due(now + ms(1)).is_empty());
    sessions.passed_over(&BTreeSet::from([BrokerId(1)]));
    let due = sessions.due(now + ms(2));
    assert_eq!(
        (due[0].broker_id, due[0].action),
        (BrokerId(2), Action::Unfence)
    );
    sessions.proposed(due[0], true, now + ms(3));
    assert!(sessions.due(now + ms(4)).is_empty());
}

#[test]
fn an_index_is_reached_once_all_serving_brokers_report_it() {
    let now = start();
    let mut sessions = two(now);
    assert!(!sessions.have_reached(11, None));
    sessions.beat(BrokerId(1), epoch(5), beat(12, true, false), now);
    sessions.beat(BrokerId(2), epoch(6), beat(10, true, false), now);
    assert!(!sessions.have_reached(11, None));
    assert!(sessions.have_reached(11, Some(BrokerId(2))));
    sessions.closed(BrokerId(2), epoch(6), now);
    assert!(
        sessions.have_reached(11, None),
        "disconnected brokers are ignored"
    );
    sessions.opened(BrokerId(2), epoch(6), false, now);
    sessions.beat(BrokerId(2), epoch(6), beat(11, true, false), now);
    assert!(sessions.have_reached(11, None));
}

#[test]
fn shutdown_after_a_controller_failover_waits_for_other_brokers() {
    let now = start();
    let mut sessions = Sessions::new(LIMITS, now);
    sessions.sync(&image([broker(1, 5, false), broker(2, 6, false)]), 10, now);
    sessions.opened(BrokerId(1), epoch(5), false, now);
    sessions.beat(BrokerId(1), epoch(5), beat(10, true, true), now);
    assert!(sessions.due(now + ms(1)).is_empty(), "2 may still come");
    sessions.opened(BrokerId(2), epoch(6), false, now + ms(2));
    let due = sessions.due(now + ms(2));
    assert_eq!((due.len(), due[0].action), (1, Action::BeginShutdown));
    assert_eq!(sessions.live(now).len(), 2);
}

#[test]
fn a_heartbeat_triggers_a_check_only_if_it_is_late_or_reports_a_change() {
    let now = start();
    let mut sessions = two(now);
    let mut is_news = |index, at| {
        sessions.beat(
            BrokerId(1),
            epoch(5),
            beat(index, true, false),
            now + ms(at),
        )
    };
    assert!(is_news(10, 0));
    assert!(!is_news(10, 200));
    assert!(is_news(11, 400));
    assert!(is_news(11, 1_900), "the broker may be elected again");
}

#[test]
fn a_slow_probe_or_a_silent_broker_needs_attention_before_the_periodic_check() {
    let now = start();
    let mut sessions = two(now);
    let mut formed = image([broker(1, 5, false), broker(2, 6, false)]);
    formed.cluster_id = Some("c".to_owned());
    sessions.sync(&formed, 10, now);
    let mut probes = Probes::default();
    sessions.report(BrokerId(1), epoch(5), probes.clone());
    assert!(!sessions.needs_attention(now));
    assert!(sessions.needs_attention(now + ms(1_300)));
    probes.shards.waiting_ms = 100;
    sessions.report(BrokerId(1), epoch(5), probes);
    assert!(sessions.needs_attention(now));
}

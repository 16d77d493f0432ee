//! Tests of what voter 1 of three concludes from the pings between the voters.

use ottla_metadata::detector::{Recent, Thresholds};

use super::*;

const ME: BrokerId = BrokerId(1);

/// Returns voter 1's links after twelve seconds in which pings to voters 2 and 3 took these times,
/// or failed.
fn pinged(round_trips_ms: [Option<u64>; 2]) -> (Links, Instant) {
    let start = Instant::now();
    let mut links = Links::new(ME, start);
    for second in 0..12 {
        let now = start + Duration::from_secs(second);
        for (voter, ms) in [2, 3].map(BrokerId).into_iter().zip(round_trips_ms) {
            links.on_ping(voter, now);
            match ms {
                Some(ms) => links.on_response(
                    voter,
                    VoterReport::default(),
                    now + Duration::from_millis(ms),
                ),
                None => links.on_failure(voter),
            }
        }
    }
    (links, start + Duration::from_secs(12))
}

fn steady(ms: u64) -> Reading {
    let recent = Some(Recent {
        least_ms: ms,
        median_ms: ms,
        high_ms: ms,
    });
    let waiting_ms = 0;
    Reading { recent, waiting_ms }
}

/// Lets voters 2 and 3 report these readings of their links (to voter 1 and to each other) and
/// disks.
fn report(links: &mut Links, to_me: Reading, between: Reading, disks: [u64; 2], now: Instant) {
    for (voter, other, disk) in [(2, 3, disks[0]), (3, 2, disks[1])] {
        let report = VoterReport {
            has_broker: true,
            links: [(ME, to_me), (BrokerId(other), between)].into(),
            disk: steady(disk),
        };
        links.links.get_mut(&BrokerId(voter)).unwrap().report = Some((report, now));
    }
}

fn penalized(links: &Links, now: Instant) -> Vec<i32> {
    let thresholds = |floor_ms| Thresholds {
        floor_ms,
        hang_ms: 2_000,
    };
    let settings = DetectorSettings {
        disks: thresholds(20),
        links: thresholds(100),
        confirmation: Duration::ZERO,
    };
    let has_penalty = |id: &i32| links.penalty(BrokerId(*id), Some(settings), now).is_some();
    (1..=3).filter(has_penalty).collect()
}

#[test]
fn timeouts_grow_only_if_the_majority_is_slow() {
    let extension_ms = |round_trips_ms| {
        let (links, now) = pinged(round_trips_ms);
        links.extension(now).as_millis()
    };
    assert_eq!(extension_ms([Some(1), Some(600)]), 0);
    assert_eq!(extension_ms([Some(1), None]), 0);
    assert_eq!(extension_ms([None, None]), 0);
    assert_eq!(extension_ms([Some(200), Some(600)]), 450);
    assert_eq!(extension_ms([None, Some(600)]), 1_650);
}

#[test]
fn a_fast_voter_that_falls_silent_no_longer_keeps_the_timeouts_short() {
    let (mut links, now) = pinged([Some(1), Some(600)]);
    links.on_ping(BrokerId(2), now);
    let later = now + Duration::from_secs(1);
    assert_eq!(links.extension(later).as_millis(), 1_650);
}

#[test]
fn a_voter_that_the_others_cannot_reach_has_a_penalty_until_their_reports_expire() {
    let (mut links, now) = pinged([Some(1), Some(1)]);
    let down = Reading {
        waiting_ms: 1_500,
        ..steady(1)
    };
    report(&mut links, down, steady(1), [1, 1], now);
    assert_eq!(penalized(&links, now), [1]);
    assert_eq!(links.report_of(BrokerId(2), now + REPORT_AGE_MAX), None);
    assert_eq!(penalized(&links, now + REPORT_AGE_MAX), [0; 0]);
    report(&mut links, steady(1), down, [1, 1], now);
    assert_eq!(penalized(&links, now), [0; 0]);
    assert_eq!([1, 2].map(|id| links.reach(BrokerId(id), now)), [3, 2]);
}

#[test]
fn a_leader_with_a_dead_link_yields_only_to_a_voter_that_reaches_more_voters() {
    let (mut links, now) = pinged([Some(1), None]);
    for (waiting_ms, has_better_connected_voter) in [(0, true), (5_000, false)] {
        let to_third = Reading {
            waiting_ms,
            ..steady(1)
        };
        report(&mut links, steady(1), to_third, [1, 1], now);
        links.on_failure(BrokerId(3));
        assert_eq!(
            links.has_better_connected_voter(now),
            has_better_connected_voter
        );
    }
}

#[test]
fn a_slow_voter_has_a_penalty_only_if_the_other_voters_are_faster() {
    let (mut links, now) = pinged([Some(600), Some(600)]);
    report(&mut links, steady(600), steady(1), [1, 1], now);
    assert_eq!(penalized(&links, now), [1]);
    report(&mut links, steady(600), steady(600), [1, 1], now);
    assert_eq!(penalized(&links, now), [0; 0]);

    links.on_disk_probe(now - Duration::from_secs(3));
    assert_eq!(penalized(&links, now), [1]);
    report(&mut links, steady(600), steady(600), [2_500, 2_500], now);
    assert_eq!(penalized(&links, now), [0; 0]);
}

//! Tests of when a demoted follower is in the ISR (guarantee `slow-nodes-demoted`).

use super::*;

fn demote(f: &mut Fixture, brokers: &[BrokerId], isr: &[BrokerId]) -> Vec<Effect> {
    let mut assignment = assignment(f.leader.partition_epoch().get() + 1, isr);
    for (broker, registered) in &mut assignment.registered {
        if brokers.contains(broker) {
            registered.fitness = Fitness::Demoted;
        }
    }
    f.run(|leader, now, effects| leader.on_assignment(now, &assignment, effects))
}

#[test]
fn demotions_never_shrink_the_isr_below_two_or_below_min_isr() {
    let all = [ME, B2, B3];
    for (min_insync_replicas, left) in [(1, Some(vec![ME, B3])), (3, None)] {
        let mut f = Fixture::new(FlushMode::Fsync, &all);
        f.leader.on_settings(Settings {
            min_insync_replicas,
            ..settings(FlushMode::Fsync)
        });
        f.log(5, 5);
        f.report(report(B2, 1, 1));
        f.report(report(B3, 2, 2));
        assert_eq!(proposed(&demote(&mut f, &[B2, B3], &all)), left);
    }
}

#[test]
fn a_demoted_follower_neither_joins_the_isr_nor_delays_commits_until_it_is_needed() {
    let mut f = Fixture::new(FlushMode::Fsync, &[ME, B3]);
    demote(&mut f, &[B2], &[ME, B3]);
    assert_eq!(proposed(&f.report(report(B2, 0, 0))), None);
    f.log(5, 5);
    f.report(report(B3, 5, 5));
    assert_eq!(f.leader.high_watermark(), o(5));
    assert_eq!(proposed(&f.report(report(B2, 5, 5))), None);
    f.run(|leader, now, effects| leader.on_disconnected(now, B3, effects));
    assert_eq!(proposed(&demote(&mut f, &[B2], &[ME])), Some(vec![ME, B2]));
}

#[test]
fn a_returning_follower_replaces_a_demoted_one_in_the_isr() {
    let mut f = Fixture::new(FlushMode::Fsync, &[ME, B2]);
    assert_eq!(proposed(&demote(&mut f, &[B2], &[ME, B2])), None);
    assert_eq!(proposed(&f.report(report(B3, 0, 0))), Some(vec![ME, B3]));
}

/// Returns the ISR that the leader proposes while broker 2 acknowledges each append only after 400
/// ms.
fn proposed_under_load(f: &mut Fixture) -> Option<Vec<BrokerId>> {
    (1..10).find_map(|end| {
        f.log(end, end);
        f.report(report(B3, end, end));
        f.tick(200);
        let stored = (end - 2).max(0);
        proposed(&f.report(FollowerReport {
            stalled: true,
            ..report(B2, stored, stored)
        }))
    })
}

#[test]
fn a_demoted_follower_that_the_isr_needs_joins_although_it_always_lags() {
    for (fitness, isr, expected) in [
        (Fitness::Demoted, &[ME][..], Some(vec![ME, B2])),
        (Fitness::Demoted, &[ME, B3], None),
        (Fitness::DemotedButNeeded, &[ME, B3], Some(vec![ME, B2, B3])),
    ] {
        let mut f = Fixture::new(FlushMode::Fsync, isr);
        f.leader.on_settings(Settings {
            min_insync_replicas: 1,
            replica_lag_time_ms_max: 10_000,
            ..settings(FlushMode::Fsync)
        });
        let mut assignment = assignment(2, isr);
        for (broker, registered) in &mut assignment.registered {
            match *broker {
                B2 => registered.fitness = fitness,
                _ => registered.eligible = isr.contains(broker),
            }
        }
        f.run(|leader, now, effects| leader.on_assignment(now, &assignment, effects));
        assert_eq!(proposed_under_load(&mut f), expected, "{fitness:?}");
    }
}

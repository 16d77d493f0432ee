//! Tests of when a demoted follower is in the ISR (P-24).

use super::*;

fn demote(f: &mut Fixture, brokers: &[BrokerId], isr: &[BrokerId]) -> Vec<Effect> {
    let mut assignment = assignment(f.leader.partition_epoch().get() + 1, isr);
    for (broker, registered) in &mut assignment.registered {
        registered.is_demoted = brokers.contains(broker);
    }
    f.run(|leader, now, effects| leader.on_assignment(now, &assignment, effects))
}

#[test]
fn p24_slowness_never_takes_the_isr_below_two_or_below_min_isr() {
    let all = [ME, B2, B3];
    for (min_insync_replicas, left) in [(1, Some(vec![ME, B3])), (3, None)] {
        let mut f = Fixture::new(FlushMode::Ack, &all);
        f.leader.on_settings(Settings {
            min_insync_replicas,
            ..settings(FlushMode::Ack)
        });
        f.log(5, 5);
        f.report(report(B2, 1, 1));
        f.report(report(B3, 2, 2));
        assert_eq!(proposed(&demote(&mut f, &[B2, B3], &all)), left);
    }
}

#[test]
fn p24_a_demoted_follower_neither_joins_nor_delays_until_it_is_needed() {
    let mut f = Fixture::new(FlushMode::Ack, &[ME, B3]);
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
fn p24_a_returning_follower_replaces_a_demoted_one() {
    let mut f = Fixture::new(FlushMode::Ack, &[ME, B2]);
    assert_eq!(proposed(&demote(&mut f, &[B2], &[ME, B2])), None);
    assert_eq!(proposed(&f.report(report(B3, 0, 0))), Some(vec![ME, B3]));
}

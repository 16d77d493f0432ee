//! Tests of which brokers are demoted and when demotions end, on simulated probes and real gauges.

use ottla_types::{DemotionCause, MonotonicMs};
use uuid::Uuid;

use super::*;

const SETTINGS: DetectorSettings = DetectorSettings {
    disks: Thresholds {
        floor_ms: 20,
        hang_ms: 2_000,
    },
    links: Thresholds {
        floor_ms: 100,
        hang_ms: 2_000,
    },
    confirmation: Duration::from_millis(500),
};
const STEP_MS: u64 = 50;
const NEVER: u64 = u64::MAX / 2;

/// What a broker probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Disk(u128),
    Shards,
    Peer(i32),
}

/// Returns how long a broker's probe takes at a time.
type Delay<'a> = &'a mut dyn FnMut(i32, Target, u64) -> u64;

struct Probe {
    gauge: Gauge,
    began_ms: u64,
    /// The probe's duration, chosen when it begins. A probe that a fault blocks ends with the
    /// fault.
    takes_ms: u64,
    next_ms: u64,
}

struct Cluster {
    probes: BTreeMap<(i32, Target), Probe>,
    demotions: BTreeMap<BrokerId, Vec<Demotion>>,
    /// The load of each broker that is not idle.
    disk_loads: BTreeMap<i32, DiskLoad>,
    node_loads: BTreeMap<i32, NodeLoad>,
    /// Registered brokers that are fenced.
    down: usize,
    detector: Detector,
    origin: Instant,
    now_ms: u64,
}

impl Cluster {
    /// Returns a cluster that has been healthy for a while. Broker 1 has the active controller.
    #[allow(clippy::disallowed_methods, reason = "only differences to it are used")]
    fn new(brokers: i32, disks: u128) -> Cluster {
        let mut probes = BTreeMap::new();
        for id in 1..=brokers {
            let peers = (1..=brokers).filter(|peer| *peer != id).map(Target::Peer);
            for target in (0..disks)
                .map(Target::Disk)
                .chain([Target::Shards])
                .chain(peers)
            {
                let is_link = matches!(target, Target::Peer(_));
                let probe = Probe {
                    gauge: Gauge::new(if is_link { 1_000 } else { 400 }),
                    began_ms: 0,
                    takes_ms: 0,
                    next_ms: u64::from(id.unsigned_abs()) * 150,
                };
                probes.insert((id, target), probe);
            }
        }
        let mut cluster = Cluster {
            probes,
            demotions: (1..=brokers).map(|id| (BrokerId(id), Vec::new())).collect(),
            disk_loads: BTreeMap::new(),
            node_loads: BTreeMap::new(),
            down: 0,
            detector: Detector::default(),
            origin: Instant::now(),
            now_ms: 0,
        };
        assert_eq!(cluster.run(20_000, &mut well), None);
        cluster
    }

    /// Runs until the demotions change, and returns after how long; `None` if they never do.
    fn run(&mut self, limit_ms: u64, delay: Delay<'_>) -> Option<u64> {
        let began_ms = self.now_ms;
        while self.now_ms < began_ms + limit_ms {
            self.now_ms += STEP_MS;
            self.probe(delay);
            let verdicts = self.judge();
            if verdicts != self.demotions {
                self.demotions = verdicts;
                return Some(self.now_ms - began_ms);
            }
        }
        None
    }

    fn probe(&mut self, delay: Delay<'_>) {
        let now_ms = self.now_ms;
        for (&(id, target), probe) in &mut self.probes {
            if !probe.gauge.is_waiting() && now_ms >= probe.next_ms {
                probe.gauge.begin(MonotonicMs(now_ms));
                probe.began_ms = now_ms;
                probe.takes_ms = delay(id, target, now_ms);
            } else if probe.takes_ms == NEVER && delay(id, target, now_ms) != NEVER {
                probe.takes_ms = now_ms - probe.began_ms;
            }
            let ends_ms = probe.began_ms + probe.takes_ms;
            if probe.gauge.is_waiting() && now_ms >= ends_ms {
                probe.gauge.end(MonotonicMs(ends_ms));
                probe.next_ms = match target {
                    Target::Peer(_) => ends_ms + 200,
                    Target::Disk(_) | Target::Shards => probe.began_ms + 400,
                };
            }
        }
    }

    fn judge(&mut self) -> BTreeMap<BrokerId, Vec<Demotion>> {
        let mut all = BTreeMap::<BrokerId, Probes>::new();
        for (&(id, target), probe) in &self.probes {
            let probes = all.entry(BrokerId(id)).or_default();
            probes.load = self.node_loads.get(&id).copied().unwrap_or_default();
            let reading = probe.gauge.read(MonotonicMs(self.now_ms));
            match target {
                Target::Disk(number) => probes.disks.push(DiskReading {
                    directory_id: Uuid::from_u128(number),
                    path: format!("/disk{number}"),
                    reading,
                    load: self.disk_loads.get(&id).copied().unwrap_or_default(),
                }),
                Target::Shards => probes.shards = reading,
                Target::Peer(peer) => drop(probes.links.insert(BrokerId(peer), reading)),
            }
        }
        let reports = Vec::from_iter(all.iter().map(|(id, probes)| Report {
            broker_id: *id,
            probes,
            demotions: &self.demotions[id],
        }));
        let census = Census {
            reports: &reports,
            registered: reports.len() + self.down,
            in_service: reports.len(),
            controller: Some(BrokerId(1)),
        };
        let now = self.origin + Duration::from_millis(self.now_ms);
        self.detector.judge(SETTINGS, &census, now)
    }

    fn demoted(&self) -> Vec<(i32, DemotionCause)> {
        let causes = self.demotions.iter().flat_map(|(id, demotions)| {
            demotions.iter().map(|demotion| (id.get(), demotion.cause))
        });
        causes.collect()
    }

    /// Asserts that a fault demotes one broker in time, and that nothing changes while it lasts.
    #[track_caller]
    fn expect(&mut self, id: i32, cause: DemotionCause, within_ms: u64, delay: Delay<'_>) {
        assert!(self.run(within_ms, delay).is_some(), "nobody was demoted");
        assert_eq!(self.run(60_000, delay), None, "{:?}", self.demotions);
        assert_eq!(self.demoted(), [(id, cause)]);
    }
}

fn well(_: i32, _: Target, _: u64) -> u64 {
    1
}

fn slow_disk(of: i32, ms: u64) -> impl FnMut(i32, Target, u64) -> u64 {
    move |id, target, _| match (id == of, target) {
        (true, Target::Disk(0)) => ms,
        _ => 1,
    }
}

/// Returns a fault in which the calls from one broker to another get no response.
fn dead_links(calls: &[(i32, i32)]) -> impl FnMut(i32, Target, u64) -> u64 + '_ {
    |id, target, _| match target {
        Target::Peer(peer) if calls.contains(&(id, peer)) => NEVER,
        _ => 1,
    }
}

#[test]
fn a_slow_or_hung_disk_demotes_its_broker() {
    for (ms, within_ms) in [(50, 4_000), (500, 7_000), (1_900, 5_000)] {
        Cluster::new(3, 1).expect(2, DemotionCause::SlowDisk, within_ms, &mut slow_disk(2, ms));
    }
    Cluster::new(3, 1).expect(2, DemotionCause::HungDisk, 3_000, &mut slow_disk(2, NEVER));
}

#[test]
fn one_slow_disk_of_several_is_demoted_alone() {
    let mut cluster = Cluster::new(3, 2);
    cluster.expect(2, DemotionCause::SlowDisk, 4_000, &mut slow_disk(2, 50));
    let demotion = &cluster.demotions[&BrokerId(2)][0];
    assert_eq!(demotion.directory, Some(Uuid::from_u128(0)));
    assert!(
        demotion.evidence.contains("/disk0 takes 50 ms"),
        "{demotion:?}"
    );
}

#[test]
fn a_process_that_stops_in_every_second_is_demoted() {
    let mut stops = |_, target, now_ms: u64| match target {
        Target::Peer(3) if now_ms % 1_000 >= 700 => 1_000 - now_ms % 1_000,
        _ => 1,
    };
    Cluster::new(3, 1).expect(3, DemotionCause::SlowResponses, 8_500, &mut stops);
}

#[test]
fn a_blocked_shard_demotes_its_broker() {
    let mut blocked = |id, target, _| match (id, target) {
        (1, Target::Shards) => NEVER,
        _ => 1,
    };
    Cluster::new(3, 2).expect(1, DemotionCause::Blocked, 3_000, &mut blocked);
}

#[test]
fn no_broker_is_demoted_if_all_are_slow() {
    for ms in [50, 300, 2_500, 8_000, NEVER] {
        let mut cluster = Cluster::new(3, 1);
        assert_eq!(cluster.run(60_000, &mut |_, _, _| ms), None, "{ms} ms");
        assert_eq!(cluster.run(60_000, &mut well), None, "after {ms} ms");
    }
}

#[test]
fn no_broker_is_demoted_if_half_are_busy_and_the_others_idle() {
    let mut busy = |id, _, _| if id <= 3 { 80 } else { 1 };
    assert_eq!(Cluster::new(6, 1).run(60_000, &mut busy), None);
}

#[test]
fn one_pause_within_the_session_timeout_demotes_nobody() {
    let mut cluster = Cluster::new(3, 1);
    assert_eq!(cluster.run(2_400, &mut slow_disk(2, NEVER)), None);
    assert_eq!(cluster.run(60_000, &mut well), None);
}

#[test]
fn ten_minutes_of_random_hiccups_demote_nobody() {
    // The rates at which independent hiccups are most likely to look like one slow broker.
    for per_thousand in [50, 250] {
        let mut state = per_thousand;
        let mut hiccups = |_, _, _| {
            state = state * 48_271 % 2_147_483_647_u64;
            if state % 1_000 < per_thousand { 150 } else { 1 }
        };
        assert_eq!(Cluster::new(3, 1).run(600_000, &mut hiccups), None);
    }
}

#[test]
fn any_set_of_dead_links_leaves_two_connected_brokers_undemoted() {
    const CALLS: [(i32, i32); 6] = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
    for bits in 1..64 {
        let failed = Vec::from_iter(
            (0..6)
                .filter(|bit| bits >> bit & 1 == 1)
                .map(|bit| CALLS[bit]),
        );
        let is_connected =
            |without: i32| failed.iter().all(|(a, b)| *a == without || *b == without);
        let mut cluster = Cluster::new(3, 1);
        let demoted_after = cluster.run(3_000, &mut dead_links(&failed));
        // If no two brokers are connected, a second broker may be demoted after the first.
        let second = cluster.run(1_000, &mut dead_links(&failed));
        assert_eq!(
            cluster.run(10_000, &mut dead_links(&failed)),
            None,
            "{failed:?}"
        );
        if (1..=3).any(is_connected) {
            assert_eq!(second, None, "{failed:?}");
            assert!(demoted_after.is_some(), "{failed:?}");
            let demoted = cluster.demoted();
            assert!(
                matches!(demoted[..], [(id, _)] if is_connected(id)),
                "{failed:?}: {demoted:?}"
            );
        }
    }
}

#[test]
fn of_two_brokers_the_one_that_cannot_be_called_is_demoted_and_the_controller_is_spared() {
    let cause = DemotionCause::Unreachable;
    Cluster::new(3, 1).expect(2, cause, 3_000, &mut dead_links(&[(3, 2)]));
    Cluster::new(3, 1).expect(2, cause, 3_000, &mut dead_links(&[(1, 2), (2, 1)]));
}

#[test]
fn a_dead_link_is_found_among_slow_ones() {
    let mut cluster = Cluster::new(3, 1);
    assert_eq!(cluster.run(20_000, &mut |_, _, _| 300), None);
    let mut fault = |_, target, _| {
        if target == Target::Peer(2) {
            NEVER
        } else {
            300
        }
    };
    cluster.expect(2, DemotionCause::Unreachable, 3_500, &mut fault);
}

#[test]
fn a_second_dead_link_moves_the_demotion_to_the_broker_with_both() {
    let mut cluster = Cluster::new(3, 1);
    cluster.expect(
        3,
        DemotionCause::Unreachable,
        3_000,
        &mut dead_links(&[(2, 3), (3, 2)]),
    );
    let isolated = [(2, 3), (3, 2), (1, 2), (2, 1)];
    let began_ms = cluster.now_ms;
    while cluster.demoted() != [(2, DemotionCause::Unreachable)] {
        assert!(cluster.run(3_000, &mut dead_links(&isolated)).is_some());
    }
    assert!(cluster.now_ms - began_ms <= 3_000);
}

#[test]
fn the_healthy_period_doubles_with_each_repeated_demotion_and_later_resets() {
    let mut cluster = Cluster::new(3, 1);
    for (well_before_ms, period_ms) in [(0, 5_000), (0, 10_000), (0, 20_000), (200_000, 5_000)] {
        assert_eq!(cluster.run(well_before_ms, &mut well), None);
        assert!(cluster.run(10_000, &mut slow_disk(2, 50)).is_some());
        let returned_ms = cluster.run(60_000, &mut well).unwrap();
        assert!(
            (period_ms..period_ms + 2_500).contains(&returned_ms),
            "{returned_ms}"
        );
    }
}

#[test]
fn latency_spikes_on_all_brokers_do_not_prolong_a_demotion() {
    let mut cluster = Cluster::new(3, 1);
    cluster.expect(2, DemotionCause::SlowDisk, 10_000, &mut slow_disk(2, 200));
    let mut busy = |_, target, now_ms: u64| match target {
        Target::Disk(_) if now_ms % 2_000 < 400 => 150,
        _ => 1,
    };
    assert!(cluster.run(10_000, &mut busy).is_some());
    assert_eq!(cluster.demoted(), []);
}

#[test]
fn a_recovered_brokers_demotion_ends_at_once_if_another_broker_is_down() {
    let mut cluster = Cluster::new(3, 1);
    cluster.expect(2, DemotionCause::SlowDisk, 4_000, &mut slow_disk(2, 50));
    cluster.probes.retain(|(id, _), _| *id != 3);
    cluster.demotions.remove(&BrokerId(3));
    cluster.down = 1;
    assert_eq!(cluster.run(10_000, &mut slow_disk(2, 50)), None);
    assert!(cluster.run(2_500, &mut well).is_some());
    assert_eq!(cluster.demoted(), []);
}

#[test]
fn a_demotion_ends_when_the_other_brokers_become_as_slow() {
    let mut cluster = Cluster::new(3, 1);
    cluster.expect(2, DemotionCause::SlowDisk, 4_000, &mut slow_disk(2, 50));
    assert!(cluster.run(10_000, &mut |_, _, _| 50).is_some());
    assert_eq!(cluster.run(60_000, &mut |_, _, _| 50), None);
    assert_eq!(cluster.demoted(), []);
}

fn writing(mebibytes: u64) -> DiskLoad {
    DiskLoad {
        bytes: Work {
            per_s: mebibytes << 20,
            baseline_per_s: 5 << 20,
        },
        operations: Work::default(),
    }
}

#[test]
fn a_slow_disk_is_not_demoted_while_it_has_more_load_than_every_other() {
    let mut cluster = Cluster::new(3, 1);
    cluster.disk_loads = [(1, writing(20)), (2, writing(25))].into();
    assert_eq!(cluster.run(60_000, &mut slow_disk(2, 500)), None);
    cluster.disk_loads.insert(3, writing(24));
    cluster.expect(2, DemotionCause::SlowDisk, 1_000, &mut slow_disk(2, 500));
    // The extra load of catching up does not end the demotion.
    cluster.disk_loads.insert(2, writing(50));
    assert_eq!(cluster.run(60_000, &mut slow_disk(2, 500)), None);
}

#[test]
fn a_disk_that_slows_down_under_its_usual_load_is_demoted() {
    let mut cluster = Cluster::new(3, 1);
    cluster.disk_loads.insert(2, writing(5));
    cluster.expect(2, DemotionCause::SlowDisk, 4_000, &mut slow_disk(2, 50));
}

#[test]
fn a_slow_disk_with_a_deep_queue_is_spared_only_if_the_others_are_at_their_limit() {
    let is_demoted = |per_s, others_ms| {
        let mut cluster = Cluster::new(3, 1);
        let operations = Work {
            per_s,
            baseline_per_s: 200,
        };
        let load = DiskLoad {
            operations,
            ..DiskLoad::default()
        };
        cluster.disk_loads = [(1, load), (2, load), (3, load)].into();
        let mut latency = |id, target, _| match (id, target) {
            (2, Target::Disk(_)) => 700,
            (_, Target::Disk(_)) => others_ms,
            _ => 1,
        };
        cluster.run(20_000, &mut latency).is_some()
    };
    assert!(!is_demoted(30, 100));
    assert!(is_demoted(5, 100), "it has no queue");
    assert!(
        is_demoted(30, 25),
        "even alone, its operations would take longer"
    );
    assert!(is_demoted(300, 10), "the others are fast");
}

#[test]
fn a_hung_disk_is_demoted_whatever_its_load() {
    let mut cluster = Cluster::new(3, 1);
    cluster.disk_loads.insert(2, writing(25));
    cluster.expect(2, DemotionCause::HungDisk, 3_000, &mut slow_disk(2, NEVER));
    with_busy_cpu(900).expect(
        2,
        DemotionCause::Unreachable,
        3_000,
        &mut dead_links(&[(1, 2), (3, 2)]),
    );
}

fn with_busy_cpu(runnable_ms_per_s: u64) -> Cluster {
    let mut cluster = Cluster::new(3, 1);
    let load = NodeLoad {
        network_bytes: Work::default(),
        cpu_ms_per_s: 250,
        runnable_ms_per_s,
    };
    cluster.node_loads.insert(2, load);
    cluster
}

#[test]
fn a_lack_of_cpu_time_prevents_a_demotion_only_for_the_delay_that_it_causes() {
    let mut late = |id, target, _| match id == 2 || target == Target::Peer(2) {
        true => 150,
        false => 1,
    };
    assert_eq!(with_busy_cpu(900).run(60_000, &mut late), None);
    assert!(with_busy_cpu(200).run(4_000, &mut late).is_some());
    with_busy_cpu(900).expect(2, DemotionCause::SlowDisk, 4_000, &mut slow_disk(2, 50));
}

#[test]
fn one_slow_link_of_a_saturated_broker_demotes_neither_end() {
    let mut one_link = |id, target, _| match (id, target) {
        (2, Target::Peer(3)) => 150,
        _ => 1,
    };
    assert_eq!(with_busy_cpu(900).run(60_000, &mut one_link), None);
}

//! Compares plans with an exhaustive search, and checks their balance on larger clusters.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const RACKS: [Option<&str>; 4] = [None, Some("a"), Some("b"), Some("c")];

fn sites(racks: &[usize]) -> Vec<Site<'static>> {
    let site = |(id, rack): (i32, &usize)| Site {
        broker: BrokerId(id),
        rack: RACKS[*rack],
    };
    (0..).zip(racks).map(site).collect()
}

/// Generates brokers, and partitions whose replicas may be on two brokers that are to be emptied.
fn cluster(
    brokers_max: usize,
    partitions_max: usize,
) -> impl Strategy<Value = (Vec<Site<'static>>, Vec<Partition>)> {
    prop::collection::vec(0..RACKS.len(), 1..=brokers_max).prop_flat_map(move |racks| {
        let ids = Vec::from_iter((0..).take(racks.len() + 2).map(BrokerId));
        let replicas = prop::sample::subsequence(ids, 1..=3).prop_shuffle();
        let partition =
            (replicas, 1..=racks.len().min(4)).prop_map(|(replicas, factor)| Partition {
                replicas,
                replication_factor: factor,
            });
        let partitions = prop::collection::vec(partition, 0..=partitions_max);
        (Just(sites(&racks)), partitions)
    })
}

fn counts<T: Ord>(items: impl Iterator<Item = T>) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts.into_values().collect()
}

/// Returns the sum of the squared counts, which is lowest if they are even.
fn unevenness<T: Ord>(items: impl Iterator<Item = T>) -> usize {
    counts(items).iter().map(|count| count * count).sum()
}

fn rack_unevenness(brokers: &[Site<'_>], replicas: &[BrokerId]) -> usize {
    let used = brokers.iter().filter(|it| replicas.contains(&it.broker));
    unevenness(used.map(|site| site.rack.ok_or(site.broker)))
}

/// Returns the unevenness of the loads, and the number of chosen brokers that are not `current`.
fn score(current: &[&[BrokerId]], chosen: &[&[BrokerId]]) -> (usize, usize) {
    let added = |(old, new): (&&[_], &&[_])| new.iter().filter(|it| !old.contains(*it)).count();
    let changes = current.iter().zip(chosen).map(added).sum();
    (unevenness(chosen.iter().copied().flatten()), changes)
}

/// Returns the best score of all ways to take one of its options for each partition.
fn best_score(current: &[&[BrokerId]], options: &[Vec<Vec<BrokerId>>]) -> (usize, usize) {
    let combination = |mut number: usize| {
        let mut chosen = Vec::new();
        for options in options {
            chosen.push(&options[number % options.len()][..]);
            number /= options.len();
        }
        score(current, &chosen)
    };
    let combinations = options.iter().map(Vec::len).product();
    (0..combinations).map(combination).min().unwrap()
}

/// Returns all sets of `factor` brokers with the best spread over the racks.
fn spread_sets(brokers: &[Site<'_>], factor: usize) -> Vec<Vec<BrokerId>> {
    let set = |mask: usize| {
        let chosen = (0..brokers.len()).filter(|at| mask >> at & 1 == 1);
        Vec::from_iter(chosen.map(|at| brokers[at].broker))
    };
    let sets = (0..1 << brokers.len()).map(set);
    let mut sets = Vec::from_iter(sets.filter(|set| set.len() == factor));
    let best = sets.iter().map(|set| rack_unevenness(brokers, set)).min();
    sets.retain(|set| Some(rack_unevenness(brokers, set)) == best);
    sets
}

fn placed(targets: &[Vec<BrokerId>]) -> Vec<Partition> {
    let partition = |replicas: &Vec<BrokerId>| Partition {
        replicas: replicas.clone(),
        replication_factor: replicas.len(),
    };
    targets.iter().map(partition).collect()
}

fn copies(before: &[Vec<BrokerId>], after: &[Vec<BrokerId>]) -> usize {
    let [before, after] = [before, after].map(|it| Vec::from_iter(it.iter().map(Vec::as_slice)));
    score(&before, &after).1
}

fn unplaced(count: usize, replication_factor: usize) -> Vec<Partition> {
    let partition = Partition {
        replicas: Vec::new(),
        replication_factor,
    };
    vec![partition; count]
}

proptest! {
    #[test]
    fn no_plan_is_more_even_or_moves_less((brokers, partitions) in cluster(5, 5)) {
        let targets = plan(&brokers, &partitions).unwrap();
        let sets = |it: &Partition| spread_sets(&brokers, it.replication_factor);
        let options = Vec::from_iter(partitions.iter().map(sets));
        let current = Vec::from_iter(partitions.iter().map(|it| &it.replicas[..]));
        let chosen = Vec::from_iter(targets.iter().map(Vec::as_slice));
        prop_assert_eq!(score(&current, &chosen), best_score(&current, &options));

        let singly = |replicas: &Vec<BrokerId>| replicas.iter().map(|it| vec![*it]).collect();
        let options = Vec::from_iter(targets.iter().map(singly));
        let current = Vec::from_iter(current.iter().map(|replicas| &replicas[..1]));
        let chosen = Vec::from_iter(chosen.iter().map(|replicas| &replicas[..1]));
        prop_assert_eq!(score(&current, &chosen), best_score(&current, &options));
    }

    #[test]
    fn a_plan_spreads_over_racks_and_is_stable((brokers, partitions) in cluster(9, 60)) {
        let targets = plan(&brokers, &partitions).unwrap();
        for (partition, replicas) in partitions.iter().zip(&targets) {
            let sorted = Vec::from_iter(BTreeSet::from_iter(replicas.clone()));
            prop_assert_eq!(replicas.len(), partition.replication_factor);
            prop_assert!(spread_sets(&brokers, replicas.len()).contains(&sorted), "{replicas:?}");
        }
        prop_assert_eq!(plan(&brokers, &placed(&targets)).unwrap(), targets);
    }
}

#[test]
fn added_brokers_receive_their_share_and_nothing_else_moves() {
    let racks = Vec::from_iter((0..12).map(|broker| 1 + broker % 3));
    let before = plan(&sites(&racks[..9]), &unplaced(3_600, 3)).unwrap();
    let after = plan(&sites(&racks), &placed(&before)).unwrap();
    assert_eq!(counts(after.iter().flatten()), [900; 12]);
    assert_eq!(counts(after.iter().map(|it| it[0])), [300; 12]);
    assert_eq!(copies(&before, &after), 3 * 900);
    for (before, after) in before.chunks(900).zip(after.chunks(900)) {
        let moved = copies(before, after);
        assert!((550..800).contains(&moved), "one topic moves {moved}");
    }
}

#[test]
fn a_replication_factor_above_the_number_of_brokers_is_an_error() {
    let partitions = [unplaced(1, 1), unplaced(1, 2)].concat();
    assert_eq!(plan(&sites(&[0]), &partitions), Err(TooFewBrokers(1)));
    assert_eq!(plan(&[], &partitions), Err(TooFewBrokers(0)));
}

//! What a search has reached: situations, recovery branches, and pairs of features and faults.

use std::collections::{BTreeMap, BTreeSet};

use ottla_sim::{Factor, Mix, Outcome};

/// The coverage points that a search over many seeds must reach, one per line.
const EXPECTED: &str = include_str!("../coverage.txt");

/// The coverage of all runs so far.
#[derive(Default)]
pub(crate) struct Coverage {
    /// The number of seeds that reached each point.
    seeds: BTreeMap<String, u64>,
    /// For each feature or fault, the others that took effect in the same run.
    met: BTreeMap<Factor, BTreeSet<Factor>>,
}

impl Coverage {
    pub(crate) fn add(&mut self, outcome: &Outcome) {
        for point in outcome.reached.keys() {
            *self.seeds.entry(point.clone()).or_default() += 1;
        }
        let factors = Vec::from_iter(
            Factor::all().filter(|factor| outcome.reached.contains_key(factor.name())),
        );
        for factor in &factors {
            self.met.entry(*factor).or_default().extend(&factors);
        }
    }

    /// Returns the expected points that no seed has reached.
    pub(crate) fn missed(&self) -> Vec<&'static str> {
        let listed = EXPECTED
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let expected = listed.chain(Factor::all().map(Factor::name));
        expected
            .filter(|point| !self.seeds.contains_key(*point))
            .collect()
    }

    /// Prints how many seeds reached each point. Returns whether all expected ones were reached.
    pub(crate) fn print_points(&self) -> bool {
        for (point, seeds) in &self.seeds {
            println!("{seeds:>10}  {point}");
        }
        let missed = self.missed();
        for point in &missed {
            println!("     NEVER  {point}");
        }
        missed.is_empty()
    }

    /// Prints a triangle with a row and, in the same order, a column for each factor.
    pub(crate) fn print_pairs(&self) {
        let mut all = String::new();
        for one in Factor::all() {
            let earlier = Factor::all().take_while(|other| *other != one);
            let row = String::from_iter(earlier.map(|other| self.symbol(one, other)));
            println!("{row}\\ {one}");
            all.push_str(&row);
        }
        let [met, missed, excluded] = ['#', '.', 'x'].map(|symbol| all.matches(symbol).count());
        println!("pairs: {met} met (#), {missed} did not (.), {excluded} are excluded (x)");
    }

    fn symbol(&self, one: Factor, other: Factor) -> char {
        if self.met.get(&one).is_some_and(|met| met.contains(&other)) {
            '#'
        } else if Mix::default()
            .with(one)
            .and_then(|mix| mix.with(other))
            .is_some()
        {
            '.'
        } else {
            'x'
        }
    }
}

//! Generates random rounds of faults from a seed. It reads no clock and no cluster state, so a seed
//! always gives the same rounds.
//!
//! # Invariants
//! * Every choice is used once before any is repeated, like cards from a shuffled deck.
//! * A fault that destroys a disk or hits all nodes is alone in its round, unless
//!   [`Schedule::is_harsh`] is set. Even then a round destroys at most one disk.

mod opening;

use std::{fmt, time::Duration};

use ottla_client::BrokerId;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom, seq::SliceRandom};

pub(crate) use self::opening::Opening;
use crate::fault::{Fault, Kind, Loss, Round, Scope, Target};

/// A fault that a seeded schedule may choose, as `--faults` names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub kind: &'static Kind,
    /// The fault's target. `None` picks a random role or node each time.
    pub target: Option<Target>,
}

impl Choice {
    /// Parses `FAULT[:TARGET]`.
    ///
    /// # Errors
    /// The fault is not among `kinds`, or the target is malformed or cannot be hit by that fault.
    pub fn parse(text: &str, kinds: &'static [Kind]) -> Result<Choice, String> {
        let (name, target) = text.split_once(':').unzip();
        let kind = Kind::named(name.unwrap_or(text), kinds)?;
        let target = target.map(|target| kind.target(target)).transpose()?;
        Ok(Choice { kind, target })
    }

    /// Returns each kind on one node, and `kill` and `power` also on all nodes.
    pub fn defaults(kinds: impl Iterator<Item = &'static Kind>) -> Vec<Choice> {
        let mut choices = Vec::new();
        for kind in kinds {
            choices.push(Choice { kind, target: None });
            if kind.scope == Scope::OneOrAll && matches!(kind.name, "kill" | "power") {
                let target = Some(Target::All);
                choices.push(Choice { kind, target });
            }
        }
        choices
    }

    /// Returns the smallest round with this choice, for checking it before a run.
    pub fn example(&self) -> Round {
        let fault = Fault {
            kind: self.kind,
            target: self.target_or(Target::Leader(None, None)),
            duration: Duration::from_secs(self.kind.seconds.0),
            after: Duration::ZERO,
            cue: None,
            latency: self.kind.latency.unwrap_or_default(),
        };
        Round {
            wait: Duration::ZERO,
            faults: vec![fault],
        }
    }

    /// Returns whether a schedule can generate `fault` from this choice.
    pub(crate) fn covers(&self, fault: &Fault) -> bool {
        let is_target = match (&self.target, &fault.target) {
            (None, Target::All) => self.kind.scope == Scope::All,
            (None, target) => !target.is_application() || self.kind.scope == Scope::Application,
            (Some(Target::Application(None)), target) => target.is_application(),
            (Some(own), target) => own == target,
        };
        self.kind == fault.kind && is_target
    }

    fn target_or(&self, drawn: Target) -> Target {
        match self.kind.scope {
            Scope::All => Target::All,
            Scope::Application => Target::Application(None),
            Scope::One | Scope::OneOrAll => self.target.clone().unwrap_or(drawn),
        }
    }

    fn may_overlap(&self, other: &Choice, is_harsh: bool) -> bool {
        let both = [self, other];
        let hits_application = |choice: &&Choice| choice.target_or(Target::All).is_application();
        let of_application = Vec::from_iter(both.into_iter().filter(hits_application));
        // The other faults of the application wait for a request, which a node's fault may delay.
        let is_alone = |choice: &&Choice| {
            !choice.kind.moves_partitions()
                || matches!(choice.target, Some(Target::Application(Some(_))))
        };
        if of_application.len() > 1 || of_application.iter().any(is_alone) {
            return false;
        }
        let wipes = both
            .iter()
            .filter(|choice| choice.kind.loss == Loss::Disk)
            .count();
        let has_all = both
            .iter()
            .any(|choice| choice.target_or(Target::Controller) == Target::All);
        let shares = of_application.is_empty() && self.kind.shares_resource(other.kind);
        if is_harsh {
            wipes < 2 && !(has_all && shares)
        } else {
            wipes == 0 && !has_all && !shares
        }
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            Some(target) => write!(f, "{}:{target}", self.kind.name),
            None => f.write_str(self.kind.name),
        }
    }
}

/// An endless sequence of rounds.
pub(crate) struct Schedule {
    random: StdRng,
    choices: Vec<Choice>,
    deck: Vec<Choice>,
    targets: Vec<Target>,
    hold: Option<Duration>,
    /// Whether up to three faults overlap, also beyond what the cluster promises to survive.
    pub(crate) is_harsh: bool,
}

impl Schedule {
    /// Creates a schedule. If `hold` is set, every fault lasts that long instead of a random time.
    pub(crate) fn new(
        seed: u64,
        choices: Vec<Choice>,
        nodes: &[BrokerId],
        hold: Option<Duration>,
    ) -> Schedule {
        // Clients notice the loss of a leader most, so it is the most frequent target.
        let mut targets = vec![Target::Leader(None, None); 4];
        targets.extend([Target::Controller, Target::Coordinator(None)]);
        targets.extend_from_within(4..);
        targets.extend(nodes.iter().copied().map(Target::Node));
        Schedule {
            random: StdRng::seed_from_u64(seed),
            choices,
            deck: Vec::new(),
            targets,
            hold,
            is_harsh: false,
        }
    }

    /// Draws a duration between two numbers of seconds, in steps of 100 ms.
    fn between(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(100 * self.random.random_range(from * 10..=to * 10))
    }

    fn fault(&mut self, choice: Choice) -> Option<Fault> {
        let drawn = self.targets.choose(&mut self.random)?.clone();
        let (shortest, longest) = choice.kind.seconds;
        let duration = self.between(shortest, longest);
        Some(Fault {
            kind: choice.kind,
            target: choice.target_or(drawn),
            duration: self.hold.unwrap_or(duration),
            after: Duration::ZERO,
            cue: None,
            latency: choice.kind.latency.unwrap_or_default(),
        })
    }
}

impl Iterator for Schedule {
    type Item = Round;

    fn next(&mut self) -> Option<Round> {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.choices);
            self.deck.shuffle(&mut self.random);
        }
        let is_harsh = self.is_harsh;
        let mut dealt = vec![self.deck.pop()?];
        while dealt.len() < 2 + usize::from(is_harsh)
            && self.random.random_bool(0.5)
            && let Some(next) = self.deck.pop_if(|next| {
                dealt
                    .iter()
                    .all(|choice| choice.may_overlap(next, is_harsh))
            })
        {
            dealt.push(next);
        }
        let faults = dealt.into_iter().map(|choice| self.fault(choice));
        let mut faults: Vec<Fault> = faults.collect::<Option<_>>()?;
        // Begin network faults first, because the probe for their effect needs a running node.
        // The application comes last, so that it restarts during the nodes' faults.
        faults.sort_by_key(|fault| (fault.target.is_application(), !fault.kind.affects_network()));
        for fault in &mut faults[1..] {
            fault.after = self.between(0, 2);
        }
        let wait = self.between(1, 3);
        Some(Round { wait, faults })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fault::KINDS, scenario};

    fn rounds(seed: u64, count: usize) -> Vec<Round> {
        let nodes = [1, 2, 3].map(BrokerId);
        let schedule = Schedule::new(seed, Choice::defaults(KINDS.iter()), &nodes, None);
        schedule.take(count).collect()
    }

    #[test]
    fn a_seed_determines_the_schedule_and_its_scenario_repeats_it() {
        assert_eq!(rounds(7, 50), rounds(7, 50));
        assert_ne!(rounds(7, 50), rounds(8, 50));
        let parsed = scenario::parse(&scenario::print(&rounds(7, 500)), KINDS).unwrap();
        let parsed: Vec<Round> = parsed.into_iter().map(|(_, round)| round).collect();
        assert_eq!(parsed, rounds(7, 500));
    }

    #[test]
    fn killing_all_nodes_does_not_count_as_killing_one() {
        let one = Choice::parse("kill", KINDS).unwrap();
        let all = Choice::parse("kill:all", KINDS).unwrap();
        assert!(one.covers(&one.example().faults[0]));
        assert!(all.covers(&all.example().faults[0]));
        assert!(!one.covers(&all.example().faults[0]));
    }

    #[test]
    fn every_fault_choice_is_used_once_before_any_is_repeated() {
        let count = Choice::defaults(KINDS.iter()).len();
        for seed in 0..100 {
            let faults = rounds(seed, count).into_iter().flat_map(|r| r.faults);
            let dealt = faults.map(|fault| (fault.kind.name, fault.target == Target::All));
            let dealt: std::collections::BTreeSet<_> = dealt.take(count).collect();
            assert_eq!(dealt.len(), count, "seed {seed}");
        }
    }

    #[test]
    fn a_wipe_or_an_outage_of_all_nodes_is_the_only_fault_of_its_round() {
        let mut pairs = rounds(1, 2000);
        pairs.retain(|round| round.faults.len() > 1);
        assert!(pairs.len() > 100);
        for fault in pairs.iter().flat_map(|round| &round.faults) {
            assert!(fault.kind.name != "wipe" && fault.target != Target::All);
        }
    }

    #[test]
    fn a_harsh_round_has_up_to_three_faults_and_destroys_at_most_one_disk() {
        let choices = "wipe,wipe,kill,freeze,power:all,delay".split(',');
        let choices = choices.map(|text| Choice::parse(text, KINDS).unwrap());
        let mut schedule = Schedule::new(1, choices.collect(), &[], None);
        schedule.is_harsh = true;
        let rounds = Vec::from_iter(schedule.take(2000));
        let wipes = |round: &Round| round.to_string().matches("wipe").count();
        assert!(
            rounds
                .iter()
                .all(|round| round.faults.len() <= 3 && wipes(round) < 2)
        );
        assert!(
            rounds
                .iter()
                .any(|round| round.faults.len() == 3 && wipes(round) == 1)
        );
        // The parser refuses faults that need the same resource of one node.
        scenario::parse(&scenario::print(&rounds), KINDS).unwrap();
    }

    #[test]
    fn an_instance_is_restarted_during_the_faults_of_nodes_too() {
        let choices = ["kill:app", "freeze:leader"].map(|text| Choice::parse(text, KINDS).unwrap());
        let mut rounds = Schedule::new(1, choices.into(), &[], None).take(20);
        assert!(rounds.any(|round| {
            matches!(&round.faults[..], [_, second] if second.target.is_application())
        }));
    }

    #[test]
    fn a_given_target_and_hold_time_replace_the_random_target_and_duration() {
        let choice = Choice::parse("freeze:leader:orders", KINDS).unwrap();
        let hold = Some(Duration::from_secs(70));
        for round in Schedule::new(1, vec![choice], &[], hold).take(5) {
            assert_eq!(round.to_string(), "freeze leader:orders for 70s");
        }
    }
}

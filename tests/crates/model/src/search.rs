//! Breadth-first state search, so that the first counterexample is a shortest one.

use std::fmt;

use ottla_invariants::Violation;

use crate::{
    interner::Interner,
    moves::Move,
    rules::Rules,
    world::{State, World},
};

/// The result of a state search.
#[derive(Debug)]
pub struct Report {
    /// Number of distinct states visited.
    pub states: usize,
    /// Number of transitions explored.
    pub moves: usize,
    /// Maximum depth of the breadth-first search.
    pub depth: usize,
    /// Numbers of distinct broker states, distinct controller states and state machine executions.
    pub parts: [usize; 3],
    complete: bool,
    /// The shortest path to an invariant violation, if one was found.
    pub counterexample: Option<Counterexample>,
}

impl Report {
    /// Returns whether every state within the bounds was visited without a violation.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.complete
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let states = self.states;
        let moves = self.moves;
        let depth = self.depth;
        let [brokers, controllers, runs] = self.parts;
        write!(
            f,
            "{states} states, {moves} moves, at most {depth} from the start "
        )?;
        write!(
            f,
            "({brokers} brokers, {controllers} controllers, {runs} steps)"
        )?;
        match &self.counterexample {
            Some(found) => write!(f, "\nInvariant violated:\n{found}"),
            None if self.complete => write!(f, ": all invariants hold"),
            None => write!(f, ": state limit reached, no violation so far"),
        }
    }
}

/// A sequence of transitions that violates an invariant.
#[derive(Debug)]
pub struct Counterexample {
    /// The violated invariant.
    pub violation: Violation,
    /// A description of each transition and the state it changed.
    pub steps: Vec<String>,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "{:>3}. {step}", number + 1)?;
        }
        write!(f, "     {}", self.violation)
    }
}

struct Search {
    world: World,
    states: Interner<State>,
    parents: Vec<u32>,
}

/// Explores every state within the bounds, stopping at the first invariant violation.
#[must_use]
pub fn search(rules: Rules) -> Report {
    let (world, first) = World::new(rules);
    let mut search = Search {
        world,
        states: Interner::default(),
        parents: vec![0],
    };
    search.states.intern(first);
    search.run()
}

impl Search {
    fn run(mut self) -> Report {
        let mut moves = Vec::new();
        let mut seen = 0;
        let mut at = 0;
        let mut depth = 0;
        let mut level_ends = 1;
        let states_max = self.world.rules().bounds.states_max;
        while (at as usize) < self.states.len() && self.states.len() < states_max {
            if at as usize == level_ends {
                depth += 1;
                level_ends = self.states.len();
            }
            let from = *self.states.get(at);
            moves.clear();
            let mut broken = self.world.moves(&from, &mut moves).err();
            seen += moves.len();
            for (transition, next) in &moves {
                if !self.states.intern(*next).1 {
                    continue;
                }
                self.parents.push(at);
                if let Err(violation) = self.world.check(next) {
                    broken = Some((*transition, violation));
                    break;
                }
            }
            if let Some((last, violation)) = broken {
                let found = self.explain(at, last, violation);
                return self.report(seen, depth + 1, Some(found));
            }
            at += 1;
        }
        self.report(seen, depth, None)
    }

    fn report(&self, moves: usize, depth: usize, found: Option<Counterexample>) -> Report {
        Report {
            states: self.states.len(),
            moves,
            depth,
            parts: self.world.parts(),
            complete: found.is_none() && self.states.len() < self.world.rules().bounds.states_max,
            counterexample: found,
        }
    }

    /// Builds a counterexample from the path to state `at` and the violating transition `last`.
    fn explain(&mut self, at: u32, last: Move, violation: Violation) -> Counterexample {
        let mut path = vec![at];
        while let Some(place) = path.last().copied().filter(|place| *place != 0) {
            path.push(self.parents[place as usize]);
        }
        path.reverse();
        let mut steps = Vec::new();
        for pair in path.windows(2) {
            let from = *self.states.get(pair[0]);
            let to = *self.states.get(pair[1]);
            let mut moves = Vec::new();
            let _ = self.world.moves(&from, &mut moves);
            let taken = moves.iter().find(|(_, next)| *next == to);
            let transition =
                taken.map_or_else(String::new, |(transition, _)| transition.to_string());
            steps.push(format!("{transition}{}", self.world.difference(&from, &to)));
        }
        steps.push(last.to_string());
        Counterexample { violation, steps }
    }
}

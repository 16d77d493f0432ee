//! A whole cluster in one thread, from one seed: the deterministic simulator.
//!
//! The code under test is the real one: the brokers' shards with their partitions, replica streams
//! and admission ([`ottla_broker::driven`]), the log over a disk in memory that tears, fails and
//! fills up, and the controllers' state machine. Network, processes, clocks, the controllers'
//! quorum and the clients are simulated; chance comes from the seed alone, so that a run can be
//! repeated event by event. After every event `ottla-invariants` looks at all of it.
//!
//! Start at [`run`]; how to use it stands in `docs/internals/simulation.md`.

mod admins;
mod check;
mod clients;
mod compaction;
mod controller;
mod event;
mod follower;
mod groups;
mod healing;
mod late;
mod link;
mod loss;
mod nemesis;
mod net;
mod node;
mod params;
mod restore;
mod rng;
mod rot;
mod shrink;
mod streams;
#[cfg(test)]
mod tests;
mod topics;
mod trace;
mod world;

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use ottla_invariants::Violation;

pub use params::{Fault, Params};
pub use shrink::shrink;

use world::World;

/// What a run came to.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// What did not hold; empty for a good run.
    pub violations: Vec<Violation>,
    /// Stands for everything that happened.
    pub hash: u64,
    /// How many events there were.
    pub steps: u64,
    /// Batches that were acknowledged by all that count.
    pub acked: usize,
    /// How often what was reached.
    pub reached: BTreeMap<&'static str, u64>,
    /// What happened, if it was asked for.
    pub lines: Vec<String>,
}

impl Outcome {
    /// The statement that did not hold, if any.
    #[must_use]
    pub fn failed(&self) -> Option<&Violation> {
        self.violations.first()
    }
}

/// Runs what this seed decides.
#[must_use]
pub fn run(seed: u64, with_lines: bool) -> Outcome {
    let params = Params::of(seed);
    let plan = params.plan();
    run_plan(params, plan, with_lines)
}

/// Runs a cluster of this shape under these faults.
#[must_use]
pub fn run_plan(params: Params, plan: Vec<Fault>, with_lines: bool) -> Outcome {
    let mut world = World::new(params, plan, with_lines);
    // An assertion of the code under test is a finding as any other.
    let ran = catch_unwind(AssertUnwindSafe(|| {
        world.run();
        let found = admins::play(world.params.seed, &mut world.trace);
        world.found(found);
    }));
    if let Err(panic) = ran {
        let said = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|&said| said.to_owned()));
        let what = said.unwrap_or_else(|| "a panic".to_owned());
        world.violated("panic", what);
    }
    Outcome {
        hash: world.trace.hash(),
        steps: world.steps,
        acked: world.clients.promises.acked_count(),
        violations: std::mem::take(&mut world.violations),
        reached: BTreeMap::new(),
        lines: Vec::new(),
    }
    .with_trace(world)
}

impl Outcome {
    fn with_trace(mut self, world: World) -> Outcome {
        (self.lines, self.reached) = world.trace.into_parts();
        self
    }
}

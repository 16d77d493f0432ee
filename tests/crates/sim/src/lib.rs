//! The deterministic simulator: runs a whole cluster in one thread from one seed.
//!
//! The brokers ([`ottla_broker::driven`]), the log and the metadata state machine are production
//! code. The disk, network, processes, clocks, controller quorum and clients are simulated. All
//! randomness comes from the seed, so a run can be replayed exactly. `ottla-invariants` checks the
//! cluster after every event.
//!
//! The modules form five layers, from the bottom up:
//!
//! 1. `models`, `state` and `node`: data that knows nothing of a run.
//! 2. `checks`: one file per subject. They read the cluster, and cannot change it.
//! 3. `world`: all state, and the event queue.
//! 4. `cluster`, `workloads` and `faults`: the actors. They are methods of `World` and may call
//!    each other.
//! 5. `event_loop`, which passes each event to its actor.
//!
//! Above them, `recovery` runs several such clusters, with mirrors and restores between them.
//!
//! Start at [`Scenario`] for a scripted test, and at [`run`] for a random one. See
//! `docs/internals/testing.md#the-simulator` for usage.

mod admins;
mod broker_log;
mod checks;
mod cluster;
mod commands;
mod convergence;
mod coordinator;
mod disks;
mod event;
mod event_loop;
mod faults;
mod late;
mod mix;
mod models;
mod net;
mod node;
mod params;
mod recovery;
mod rng;
mod scenario;
mod shrink;
mod sickness;
mod state;
mod trace;
mod workloads;
mod world;

use std::{
    any::Any,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use ottla_invariants::Violation;

use self::world::World;

pub use disks::Disk;
pub use mix::{Factor, FaultKind, Feature, Mix, Recovery, search_seed};
pub use params::{
    BucketParams, CompactionParams, Fault, GroupParams, HUNG, MS, Micros, Params, SECOND,
    TransactionParams,
};
pub use scenario::{Cluster, Scenario, batch, built_batch, idempotent_batch};
pub use shrink::{script, shrink};

pub use state::transactions::OUTPUT_TOPIC;

/// The result of one simulation run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Violated invariants; empty if the run passed.
    pub violations: Vec<Violation>,
    /// Hash of the event trace, used to check determinism.
    pub hash: u64,
    /// Number of events processed.
    pub steps: u64,
    /// Number of batches acknowledged with acks=all.
    pub acked: usize,
    /// Hit count of each coverage point: a factor that took effect, a situation, or a logged
    /// message.
    pub reached: BTreeMap<String, u64>,
    /// The human-readable trace, if requested.
    pub lines: Vec<String>,
    /// The faults that were injected, each with the broker that it hit. Empty with several
    /// clusters.
    pub faults: Vec<Fault>,
}

impl Outcome {
    /// Returns the first violated invariant, if any.
    #[must_use]
    pub fn failed(&self) -> Option<&Violation> {
        self.violations.first()
    }
}

/// Runs the cluster and fault plan derived from `seed`.
#[must_use]
pub fn run(seed: u64, with_lines: bool) -> Outcome {
    let params = Params::of(seed);
    let plan = params.plan();
    run_plan(params, plan, with_lines)
}

/// Runs a cluster with the given parameters and fault plan. A run with several clusters ignores the
/// plan, and draws the faults of each as it goes.
#[must_use]
pub fn run_plan(params: Params, plan: Vec<Fault>, with_lines: bool) -> Outcome {
    let mut world = World::new(params, with_lines);
    let mut faults = Vec::new();
    // Report a panic in the code under test as a violation.
    let ran = catch_unwind(AssertUnwindSafe(|| {
        if world.params.mix.has_recovery() {
            return recovery::run(&mut world);
        }
        world.form(1);
        world.begin();
        let faults_until = world.params.faults_until;
        for fault in plan.into_iter().filter(|fault| fault.at <= faults_until) {
            world.advance_to(fault.at);
            if world.violations.is_empty() {
                faults.push(world.inject_now(fault));
            }
        }
        world.advance_to(faults_until);
        world.converge();
        world.play_admins();
    }));
    if let Err(panic) = ran {
        world.violated("panic", panic_message(&*panic));
    }
    Outcome {
        hash: world.trace.hash(),
        steps: world.steps,
        acked: world.clients.promises.acked_count(),
        violations: std::mem::take(&mut world.violations),
        reached: BTreeMap::new(),
        lines: Vec::new(),
        faults,
    }
    .with_trace(world)
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let literal = panic.downcast_ref::<&str>().copied();
    formatted.or(literal).unwrap_or("a panic").to_owned()
}

impl Outcome {
    fn with_trace(mut self, world: World) -> Outcome {
        (self.lines, self.reached) = world.trace.into_parts();
        self
    }
}

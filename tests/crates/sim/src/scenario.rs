//! Scripted tests on the simulated cluster, with all of its checks.

mod admin;
mod clients;
mod cluster;
mod disks;
mod faults;

use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_broker::BrokerConfig;
use ottla_mutants::Mutant;

use crate::{
    mix::{Factor, Feature, Mix, Recovery},
    panic_message,
    params::{Origin, Params},
    recovery,
    world::World,
};

pub use self::{
    clients::{batch, built_batch, idempotent_batch},
    cluster::Cluster,
};

/// How much of its trace a failed scenario prints.
const TRACE_LINES: usize = 200;

/// The set-up of a scripted test.
///
/// By default there are three brokers with fsync and `min.insync.replicas=2`, and separate
/// controllers. The topic `t` has one partition with the replicas 1, 2 and 3, segments of 2 KiB,
/// and a consumer. `tests/scenarios/truncation.rs` has examples.
#[must_use = "a scenario does nothing until it is run"]
pub struct Scenario {
    origin: Origin,
    first_seed: u64,
    runs: u64,
    mix: Mix,
    tunings: Vec<fn(&mut Params)>,
    configure: fn(&mut BrokerConfig),
    mutants: Vec<Mutant>,
}

impl Default for Scenario {
    fn default() -> Scenario {
        Scenario {
            origin: Origin::Script,
            first_seed: 0,
            runs: 1,
            mix: Mix::default(),
            tunings: Vec::new(),
            configure: |_| {},
            mutants: Vec::new(),
        }
    }
}

impl Scenario {
    /// Draws the cluster and its clients from a seed, as a search does. The script begins at time
    /// zero.
    pub fn random(seed: u64) -> Scenario {
        Scenario {
            origin: Origin::Seed,
            first_seed: seed,
            ..Scenario::default()
        }
    }

    /// Turns on a feature or a step of a recovery, with what it requires.
    pub fn with(mut self, factor: impl Into<Factor>) -> Scenario {
        self.mix.insert(factor.into());
        self
    }

    /// Adds two idempotent producers, which write to `t` all the time.
    pub fn under_load(self) -> Scenario {
        self.tune(|params| params.producers = 2)
    }

    /// Changes the parameters of the cluster or of its clients.
    pub fn tune(mut self, tuning: fn(&mut Params)) -> Scenario {
        self.tunings.push(tuning);
        self
    }

    /// Changes the configuration of all brokers.
    pub fn configure(self, configure: fn(&mut BrokerConfig)) -> Scenario {
        Scenario { configure, ..self }
    }

    /// Runs the script several times, each with different delays and different writes that survive
    /// a power loss.
    pub fn repeat(self, runs: u64) -> Scenario {
        Scenario { runs, ..self }
    }

    /// Names an injected bug that must make the scenario fail. A build with the feature `mutants`
    /// checks that it does.
    pub fn catches(mut self, mutant: Mutant) -> Scenario {
        self.mutants.push(mutant);
        self
    }

    /// Runs `script` on a healthy cluster. Then ends all faults and starts all brokers: the
    /// replicas must become equal, and must hold every acknowledged record.
    ///
    /// # Panics
    /// A guarantee is violated, or the script panics. The end of the trace is printed first.
    pub fn run(self, script: impl Fn(&mut Cluster)) {
        self.check(&|cluster| {
            cluster.form();
            script(cluster);
            cluster.finish();
        });
    }

    /// Has an operator move applications between clusters, by the [`Recovery`] steps that are on.
    ///
    /// # Panics
    /// As [`Scenario::run`] does.
    pub fn run_recoveries(self) {
        self.check(&|cluster| {
            recovery::run(&mut cluster.world);
            cluster.assert_no_violation();
        });
    }

    /// Runs `script` on a mirror cluster that has lost its source, and has copied records beyond
    /// its last consistent cut. The replica checks do not cover mirrored logs, so the script must
    /// assert what it expects of them.
    ///
    /// # Panics
    ///
    /// As [`Scenario::run`] does.
    pub fn run_on_standby(self, script: impl Fn(&mut Cluster)) {
        self.with(Recovery::ForcedPromotion)
            .run_on(recovery::orphaned_standby, &script);
    }

    /// Like [`Scenario::run_on_standby`], on a cluster whose brokers are about to restore a backup.
    pub fn run_on_restored(self, script: impl Fn(&mut Cluster)) {
        self.with(Recovery::RestoreCluster)
            .run_on(recovery::restoring_cluster, &script);
    }

    fn run_on(self, prepare: fn(&mut World) -> Option<World>, script: &dyn Fn(&mut Cluster)) {
        self.with(Feature::Transactions).check(&|cluster| {
            let prepared = prepare(&mut cluster.world);
            cluster.assert_no_violation();
            cluster.world = prepared.expect("only a violation ends the preparation");
            script(cluster);
        });
    }

    fn check(&self, script: &dyn Fn(&mut Cluster)) {
        // Run alone, because an enabled mutant affects all threads of the process.
        #[cfg(feature = "mutants")]
        let _alone = {
            static RUNNING: std::sync::Mutex<()> = std::sync::Mutex::new(());
            RUNNING.lock()
        };
        let seeds = || (0..self.runs).map(|run| self.first_seed + run);
        for seed in seeds() {
            if let Err(failure) = self.attempt(seed, script, false) {
                // Tracing is slow, so only a second run of a failed seed does it.
                let _ = self.attempt(seed, script, true);
                let run = seed - self.first_seed + 1;
                println!("run {run} of {} failed: {failure}", self.runs);
                // Continue the script's panic without a new message: it has already printed its
                // location.
                std::panic::resume_unwind(Box::new(failure));
            }
        }
        #[cfg(feature = "mutants")]
        for &mutant in &self.mutants {
            ottla_mutants::choose(Some(mutant));
            let failure =
                seeds().find_map(|seed| Some((seed, self.attempt(seed, script, false).err()?)));
            ottla_mutants::choose(None);
            match failure {
                Some((seed, failure)) => {
                    println!("{mutant:?} is caught with seed {seed}: {failure}")
                }
                None => panic!("{mutant:?} survives"),
            }
        }
    }

    /// Runs the script once. Returns the message of its panic, if any.
    fn attempt(
        &self,
        seed: u64,
        script: &dyn Fn(&mut Cluster),
        prints_trace: bool,
    ) -> Result<(), String> {
        let mut params = match self.origin {
            Origin::Seed => Params::with_mix(seed, self.mix.clone()),
            Origin::Script => Params::scripted(seed, self.mix.clone()),
        };
        self.tunings.iter().for_each(|tune| tune(&mut params));
        let mut world = World::new(params, prints_trace);
        for node in &mut world.nodes {
            node.configure = self.configure;
        }
        let mut cluster = Cluster::new(world);
        let result = catch_unwind(AssertUnwindSafe(|| script(&mut cluster)));
        let (lines, _) = cluster.world.trace.into_parts();
        for line in &lines[lines.len().saturating_sub(TRACE_LINES)..] {
            println!("{line}");
        }
        result.map_err(|panic| panic_message(&*panic))
    }
}

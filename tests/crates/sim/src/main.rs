//! `ottla-sim`: replays one seed, or searches for one that fails.

mod coverage;
mod hunt;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use ottla_sim::{Factor, Params, run, run_plan, script, shrink};

#[derive(Parser)]
#[command(about = "Simulate a whole cluster deterministically from a seed")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed; if it fails, minimize the faults and print the trace and a scenario
    Replay {
        /// Seed to run
        seed: u64,
        /// Print the trace even if the run passes
        #[arg(long)]
        trace: bool,
        /// Do not minimize the faults of a failing run
        #[arg(long)]
        no_shrink: bool,
        /// Number of lines to print from the end of the trace
        #[arg(long, default_value_t = 400)]
        lines: usize,
    },
    /// Run new seeds on all cores for a limited time
    Hunt {
        /// Time limit in minutes
        minutes: f64,
        /// First seed (default: derived from the current time)
        #[arg(long)]
        from: Option<u64>,
        /// Stop after this many seeds
        #[arg(long)]
        seeds: Option<u64>,
        /// Run only seeds with all of these features and faults, such as compaction,wipe
        #[arg(long, conflicts_with = "seeds", value_delimiter = ',')]
        with: Vec<Factor>,
        /// Continue after a seed fails
        #[arg(long)]
        keep_going: bool,
        /// Go on beyond --seeds until every expected coverage point is reached, and fail if one
        /// never is
        #[arg(long)]
        demand_coverage: bool,
    },
}

fn main() -> ExitCode {
    let passed = match Arguments::parse().command {
        Command::Replay {
            seed,
            trace,
            no_shrink,
            lines,
        } => replay(seed, trace, no_shrink, lines),
        Command::Hunt {
            minutes,
            from,
            seeds,
            with,
            keep_going,
            demand_coverage,
        } => hunt::hunt(&hunt::Search {
            minutes,
            from,
            seeds,
            with,
            keep_going,
            demand_coverage,
        }),
    };
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn replay(seed: u64, trace: bool, no_shrink: bool, lines: usize) -> bool {
    let params = Params::of(seed);
    println!("{params:?}");
    let mut outcome = run(seed, trace);
    if let Some(violation) = outcome.failed().cloned() {
        outcome = if no_shrink || params.mix.has_recovery() {
            run_plan(params.clone(), params.plan(), true)
        } else {
            println!("fails: {violation}; minimizing the fault plan");
            shrink(&params, violation.id, 300)
        };
    }
    let from = outcome.lines.len().saturating_sub(lines);
    for line in &outcome.lines[from..] {
        println!("{line}");
    }
    for (point, times) in &outcome.reached {
        println!("{times:>8}  {point}");
    }
    println!(
        "seed {seed}: {} events, {} batches acknowledged, trace {:016x}",
        outcome.steps, outcome.acked, outcome.hash
    );
    for violation in &outcome.violations {
        println!("seed {seed} VIOLATES {violation}");
    }
    if outcome.failed().is_some() {
        println!("\n{}", script(&params, &outcome.faults));
    }
    outcome.violations.is_empty()
}

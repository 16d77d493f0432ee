//! Searches for failing seeds on all cores.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use indicatif::{ProgressBar, ProgressStyle};

use ottla_sim::{Factor, FaultKind, Outcome, Params, run, search_seed};

use crate::coverage::Coverage;

/// Options of a seed search.
pub(crate) struct Search {
    pub(crate) minutes: f64,
    pub(crate) from: Option<u64>,
    pub(crate) seeds: Option<u64>,
    pub(crate) with: Vec<Factor>,
    pub(crate) keep_going: bool,
    pub(crate) demand_coverage: bool,
}

#[derive(Default)]
struct Totals {
    seeds: u64,
    steps: u64,
    acked: usize,
    coverage: Coverage,
    failed: Vec<(u64, String)>,
}

impl Totals {
    fn add(&mut self, seed: u64, outcome: &Outcome) {
        self.seeds += 1;
        self.steps += outcome.steps;
        self.acked += outcome.acked;
        self.coverage.add(outcome);
        if let Some(violation) = outcome.failed() {
            self.failed.push((seed, violation.to_string()));
        }
    }
}

/// Runs a seed search. Returns `true` if no seed failed.
#[allow(
    clippy::disallowed_methods,
    reason = "the search itself runs in real time"
)]
pub(crate) fn hunt(search: &Search) -> bool {
    // Silence panic output: each run reports its panics as violations.
    std::panic::set_hook(Box::new(|_| {}));
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let fresh = since_epoch.map_or(0, |since| since.as_secs() << 20);
    let next = AtomicU64::new(search.from.unwrap_or(fresh));
    let stop = AtomicBool::new(false);
    let end = next
        .load(Ordering::Relaxed)
        .saturating_add(search.seeds.unwrap_or(u64::MAX));
    let began = Instant::now();
    let limit = Duration::from_secs_f64(search.minutes.max(0.0) * 60.0);
    let bar = progress(limit);
    let totals = Mutex::new(Totals::default());
    let work = || {
        while !stop.load(Ordering::Relaxed) && began.elapsed() < limit {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            let is_extra = seed >= end;
            let seed = search_seed(seed);
            let params = Params::of(seed);
            // Extra seeds run only to reach rare coverage points. For example, 500 seeds miss a
            // point that one seed in 150 reaches in one of thirty searches.
            if is_extra {
                let missed = totals
                    .lock()
                    .map(|totals| totals.coverage.missed())
                    .unwrap_or_default();
                if !search.demand_coverage || missed.is_empty() {
                    return;
                }
                if !missed.iter().any(|point| may_reach(&params, point)) {
                    continue;
                }
            }
            if !search.with.iter().all(|factor| params.mix.has(*factor)) {
                continue;
            }
            let outcome = run(seed, false);
            let Ok(mut totals) = totals.lock() else {
                return;
            };
            totals.add(seed, &outcome);
            if let Some(violation) = outcome.failed() {
                bar.suspend(|| println!("seed {seed} VIOLATES {violation}"));
                stop.fetch_or(!search.keep_going, Ordering::Relaxed);
            }
            bar.set_position(began.elapsed().as_secs());
            let failed = totals.failed.len();
            bar.set_message(format!("{} seeds, {failed} fail", totals.seeds));
        }
    };
    on_all_cores(work);
    bar.finish_and_clear();
    let Ok(totals) = totals.into_inner() else {
        return false;
    };
    let passed = report(&totals, began.elapsed(), search.demand_coverage);
    let missing = search
        .seeds
        .map_or(0, |seeds| seeds.saturating_sub(totals.seeds));
    if missing > 0 && totals.failed.is_empty() {
        println!("time limit reached with {missing} seeds left to run");
        return false;
    }
    passed
}

fn on_all_cores(work: impl Fn() + Copy + Send) {
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
}

/// Returns whether a seed can reach a coverage point. The rarest points need a particular fault.
fn may_reach(params: &Params, point: &str) -> bool {
    match point {
        "records that a leader lacked were kept as a stray" => {
            params.mix.has(FaultKind::RestoreSnapshot)
        }
        "an undelete was refused" => params.mix.has(FaultKind::Undelete),
        _ => true,
    }
}

fn report(totals: &Totals, took: Duration, demand_coverage: bool) -> bool {
    totals.coverage.print_pairs();
    let is_covered = totals.coverage.print_points();
    println!(
        "{} seeds, {} events, {} batches acknowledged, {:.0} s; {} fail",
        totals.seeds,
        totals.steps,
        totals.acked,
        took.as_secs_f64(),
        totals.failed.len()
    );
    for (seed, violation) in &totals.failed {
        println!("seed {seed} VIOLATES {violation}");
    }
    totals.failed.is_empty() && (is_covered || !demand_coverage)
}

fn progress(limit: Duration) -> ProgressBar {
    let bar = ProgressBar::new(limit.as_secs());
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} s  {msg}");
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

//! Searches for failing seeds on all cores.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use indicatif::{ProgressBar, ProgressStyle};

use ottla_sim::{Outcome, Params, run};

/// Coverage points that a search over many seeds is expected to reach.
const COVERAGE_POINTS: [&str; 79] = [
    "a follower served a consumer",
    "a log was truncated",
    "a truncation removed several epochs",
    "a leader was elected",
    "a leader was elected from outside the isr",
    "an isr change was rejected",
    "a retry was deduplicated across a leader change",
    "a broker caught up from a metadata snapshot",
    "a broker was fenced for refusing connections",
    "a broker was fenced for its broken stream",
    "a broker was fenced for missed heartbeats",
    "the longest log was elected",
    "a power failure lost committed unflushed records",
    "an isr shrank",
    "an isr grew",
    "a partition lost its leader",
    "eligible leader replicas existed",
    "a produce had an unknown outcome",
    "a produce request timed out",
    "an isr proposal had an unknown outcome",
    "a command was committed and its response lost",
    "recovery found damage",
    "records were corrupted",
    "a backup was restored",
    "an absent log directory came back",
    "a copy of a running broker was rejected",
    "a follower reported a stale leader",
    "a corrupt replica was reset",
    "power failed between file operations",
    "records were deleted",
    "a compaction pass completed",
    "a compacted replica was refilled",
    "power failed during a segment swap",
    "replicas were reassigned",
    "a latest offset was confirmed and returned",
    "a topic was deleted",
    "a command took seconds to commit",
    "a message of a broken stream was replayed",
    "a coordinator began to serve",
    "a member contacted the wrong coordinator",
    "a coordinator was loading",
    "a leader checked its leadership with the controller",
    "a heartbeat reached a loading coordinator",
    "a group request timed out",
    "a member had expired",
    "a member had to rejoin",
    "a member resumed from a committed offset",
    "an old generation was rejected",
    "a static member was fenced",
    "an offset was committed",
    "an offset expired",
    "a group was removed",
    "an admin request was retried",
    "a version 1 transaction committed",
    "a version 2 transaction committed",
    "a transaction was aborted",
    "a transaction was left to time out",
    "a transactional producer was fenced",
    "a transactional id expired",
    "a share record was redelivered",
    "a dead letter was written",
    "a producer epoch was exhausted",
    "a write failed its verification",
    "a partition rejected a late transactional write",
    "a consumer skipped an aborted transaction",
    "an offset was unstable",
    "the store was unreachable",
    "the store was slow",
    "the store returned an error",
    "the store dropped a write that it had accepted",
    "the reply to a write was lost",
    "a write took effect after its error",
    "a segment was uploaded",
    "a fetch waited for the bucket",
    "a remote log was trimmed",
    "a remote log was compacted",
    "objects were deleted",
    "a restore point was incomplete",
    "a restore point had a transaction in progress",
];

/// Options of a seed search.
pub(crate) struct Search {
    pub(crate) minutes: f64,
    pub(crate) from: Option<u64>,
    pub(crate) seeds: Option<u64>,
    pub(crate) compacted: bool,
    pub(crate) transactional: bool,
    pub(crate) bucket: bool,
    pub(crate) keep_going: bool,
    pub(crate) demand_coverage: bool,
}

#[derive(Default)]
struct Totals {
    seeds: u64,
    steps: u64,
    acked: usize,
    reached: BTreeMap<&'static str, u64>,
    failed: Vec<(u64, String)>,
}

impl Totals {
    fn add(&mut self, seed: u64, outcome: &Outcome) {
        self.seeds += 1;
        self.steps += outcome.steps;
        self.acked += outcome.acked;
        for (point, times) in &outcome.reached {
            *self.reached.entry(point).or_default() += times;
        }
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
    let (next, stop) = (
        AtomicU64::new(search.from.unwrap_or(fresh)),
        AtomicBool::new(false),
    );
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
            if seed >= end {
                return;
            }
            let params = Params::of(seed);
            if (search.compacted && !params.is_compacted())
                || (search.transactional && !params.is_transactional())
                || (search.bucket && !params.has_bucket())
            {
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
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    bar.finish_and_clear();
    let Ok(totals) = totals.into_inner() else {
        return false;
    };
    let passed = report(&totals, began.elapsed(), search.demand_coverage);
    let missing = search.seeds.map_or(0, |seeds| seeds - totals.seeds);
    if missing > 0 && totals.failed.is_empty() {
        println!("time limit reached with {missing} seeds left to run");
        return false;
    }
    passed
}

fn report(totals: &Totals, took: Duration, demand_coverage: bool) -> bool {
    for (point, times) in &totals.reached {
        println!("{times:>10}  {point}");
    }
    let missed: Vec<_> = COVERAGE_POINTS
        .iter()
        .filter(|point| !totals.reached.contains_key(*point))
        .collect();
    for point in &missed {
        println!("     NEVER  {point}");
    }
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
    totals.failed.is_empty() && (missed.is_empty() || !demand_coverage)
}

fn progress(limit: Duration) -> ProgressBar {
    let bar = ProgressBar::new(limit.as_secs());
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} s  {msg}");
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Runs the seeds listed in a file. Returns `true` if none fails.
pub(crate) fn known(file: &Path) -> bool {
    std::panic::set_hook(Box::new(|_| {}));
    let text = match std::fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) => {
            eprintln!("read {}: {error}", file.display());
            return false;
        }
    };
    let mut passed = true;
    let mut count = 0;
    for line in text.lines() {
        let seed = line.split('#').next().unwrap_or_default().trim();
        if seed.is_empty() {
            continue;
        }
        let Ok(seed) = seed.parse::<u64>() else {
            eprintln!("invalid seed: {line}");
            return false;
        };
        count += 1;
        if let Some(violation) = run(seed, false).failed() {
            println!("seed {seed} VIOLATES {violation}");
            passed = false;
        }
    }
    println!("{count} known seeds");
    passed
}

//! Runs random schedules against three replicas, a controller and a network that drops, delays,
//! duplicates and reorders messages. The invariants must hold after every step, and the replicas
//! must converge once the faults stop.
//!
//! Checked: R-2 (log matching), R-3 and R-4 (the whole ISR stores every committed record), R-5
//! (leader completeness), R-6, R-7, R-12 (the maximal ISR covers the committed ISR), R-17 and R-19.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod model {
    mod checks;
    pub(crate) mod cluster;
    pub(crate) mod controller;
    mod deletions;
    pub(crate) mod node;
    mod receive;
}

use model::cluster::{Cluster, Rng};
use ottla_types::FlushMode;
use proptest::prelude::*;

fn run(seed: u64, steps: usize, mode: FlushMode) {
    let mut cluster = Cluster::new(mode, Rng::new(seed));
    for _ in 0..steps {
        cluster.step();
        cluster.check();
    }
    cluster.heal();
    cluster.check_converged();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, max_shrink_iters: 64, ..ProptestConfig::default() })]

    #[test]
    fn promises_hold_under_random_schedules_in_mode_ack(seed: u64, steps in 50usize..2500) {
        run(seed, steps, FlushMode::Ack);
    }

    #[test]
    fn promises_hold_under_random_schedules_in_mode_page(seed: u64, steps in 50usize..2500) {
        run(seed, steps, FlushMode::Page);
    }
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let history = |seed| {
        let mut cluster = Cluster::new(FlushMode::Ack, Rng::new(seed));
        for _ in 0..300 {
            cluster.step();
        }
        cluster.fingerprint()
    };
    assert_eq!(history(7), history(7));
}

#[test]
fn schedules_cover_commits_elections_and_reassignments() {
    let mut committed = 0;
    let mut elections = 0;
    let mut moves = 0;
    for seed in 0..60 {
        let mut cluster = Cluster::new(FlushMode::Ack, Rng::new(seed));
        for _ in 0..3_000 {
            cluster.step();
            cluster.check();
        }
        committed += cluster.committed.len();
        elections += cluster.controller.elections;
        moves += cluster.moves;
    }
    assert!(
        committed > 500,
        "only {committed} records committed: the schedules test nothing"
    );
    assert!(elections > 100, "only {elections} elections");
    assert!(moves > 100, "only {moves} replicas dropped");
}

/// Regression: a duplicated subscription rewound the leader's session to offsets that had since
/// been deleted, which made the follower discard its log.
#[test]
fn r4_a_duplicate_subscription_is_ignored() {
    run(6_921_115_581_117_148_006, 583, FlushMode::Page);
}

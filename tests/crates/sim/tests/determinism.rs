//! Checks that a seed produces the same run every time, within and across processes.

use std::process::Command;

use ottla_sim::run;

/// The seeds to repeat. The last one has several clusters.
const SEEDS: [u64; 5] = [1, 2, 3, 4, 1_000_000_000_000_000_057];

#[test]
fn replaying_the_faults_of_a_run_gives_the_same_trace() {
    let drawn = run(SEEDS[0], false);
    let params = ottla_sim::Params::of(SEEDS[0]);
    let script = ottla_sim::script(&params, &drawn.faults);
    assert!(!drawn.faults.is_empty());
    assert_eq!(
        script.matches("cluster.inject(").count(),
        drawn.faults.len()
    );
    assert_eq!(
        ottla_sim::run_plan(params, drawn.faults, false).hash,
        drawn.hash
    );
}

#[test]
fn running_a_seed_twice_in_one_process_gives_the_same_trace() {
    for seed in SEEDS {
        let one = run(seed, true);
        let two = run(seed, true);
        let apart = one.lines.iter().zip(&two.lines).find(|(a, b)| a != b);
        assert_eq!(apart, None, "seed {seed}");
        assert_eq!((one.hash, one.steps), (two.hash, two.steps), "seed {seed}");
        assert!(one.steps > 1_000, "seed {seed} does nothing");
    }
}

#[test]
fn running_a_seed_in_two_processes_gives_the_same_trace() {
    let traced = |seed: u64| {
        let output = Command::new(env!("CARGO_BIN_EXE_ottla-sim"))
            .args(["replay", "--no-shrink", &seed.to_string()])
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    for seed in SEEDS {
        let here = run(seed, false).hash;
        let there = traced(seed);
        assert!(
            there.contains(&format!("{here:016x}")),
            "seed {seed}: {there}"
        );
    }
}

//! Runs every fuzz target on its seeds, on mutated seeds and on the saved regression inputs.

use std::{fs, path::Path};

use ottla_fuzz::{
    TARGETS, Target,
    mutate::{Rng, mutate},
    seeds,
};

/// Default number of mutated inputs per target. The `FUZZ_ROUNDS` variable overrides it.
const ROUNDS: usize = 20_000;

fn target(name: &str) -> Target {
    *TARGETS
        .iter()
        .find(|target| target.0 == name)
        .expect("a target of this name")
}

fn check(name: &str) {
    let (_, run) = target(name);
    let seeds = seeds::for_target(name);
    assert!(!seeds.is_empty());
    for (_, input) in &seeds {
        run(input);
    }
    let rounds = std::env::var("FUZZ_ROUNDS")
        .ok()
        .and_then(|text| text.parse().ok());
    // Compiling a schema takes far longer than decoding a message.
    let default = if name == "schemas" {
        ROUNDS / 20
    } else {
        ROUNDS
    };
    let mut rng = Rng(1);
    for round in 0..rounds.unwrap_or(default) {
        let mut input = seeds[rng.below(seeds.len())].1.clone();
        let before = rng.0;
        mutate(&mut input, &mut rng);
        let outcome = std::panic::catch_unwind(|| run(&input));
        assert!(
            outcome.is_ok(),
            "{name} round {round} state {before:#x}: {}",
            hex(&input)
        );
    }
}

fn hex(input: &[u8]) -> String {
    input.iter().map(|byte| format!("{byte:02x}")).collect()
}

macro_rules! each_target {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                check(stringify!($name));
            }
        )*

        #[test]
        fn every_fuzz_target_has_a_test() {
            let tested = [$(stringify!($name)),*];
            assert!(TARGETS.iter().map(|target| target.0).eq(tested));
        }
    };
}

each_target!(frames requests sasl tokens certificates produce responses batches segments config rpc metadata groups schemas payloads);

#[test]
fn saved_fuzz_regression_inputs_pass() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    for (name, run) in TARGETS {
        let Ok(entries) = fs::read_dir(directory.join(name)) else {
            continue;
        };
        for entry in entries {
            run(&fs::read(entry.unwrap().path()).unwrap());
        }
    }
}

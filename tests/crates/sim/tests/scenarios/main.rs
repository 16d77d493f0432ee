//! Scripted tests of a whole cluster. All checks of the simulator run during each, so a script
//! asserts only what is special to it. See `docs/internals/testing.md#the-simulator`.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod bucket;
mod compaction;
mod corruption;
mod delete_records;
mod disk_moves;
mod elections;
mod failed_disks;
mod fetch;
mod fetch_sessions;
mod full_disks;
mod groups;
mod idempotence;
mod journal_damage;
mod journal_volume;
mod journal_writes;
mod leadership;
mod lost_state;
mod offsets;
mod passing_faults;
mod power_cuts;
mod reassignment;
mod recoveries;
mod replication;
mod restarts;
mod several_disks;
mod sick_nodes;
mod transactions;
mod truncation;

#[cfg(feature = "mutants")]
#[test]
fn every_mutant_of_simulated_code_has_a_scenario() {
    use ottla_mutants::Mutant;

    let files = std::fs::read_dir("tests/scenarios").unwrap();
    let source =
        String::from_iter(files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()));
    let mut missing = Mutant::ALL.to_vec();
    missing.retain(|mutant| !source.contains(&format!(".catches(Mutant::{mutant:?})")));
    assert_eq!(missing, [Mutant::RaftNotSynced]);
}

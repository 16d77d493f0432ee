//! Tests that inject a single kind of fault into clusters configured to survive it.

use std::collections::BTreeMap;

use crate::{
    Factor, Fault, FaultKind, Feature, Mix, Params, params::SECOND, run_plan, sickness::Sickness,
};

/// Returns clusters that have only these factors, and what they require.
fn clusters(factors: impl IntoIterator<Item = Factor>) -> impl Iterator<Item = Params> {
    let mix = factors
        .into_iter()
        .fold(Mix::default(), |mix, factor| mix.with(factor).unwrap());
    (1..).map(move |seed| Params::with_mix(seed, mix.clone()))
}

/// Injects `kind` every second into five clusters. Returns the total hit count of each coverage
/// point in `wanted`.
fn reached<const N: usize>(
    kind: FaultKind,
    features: &[Feature],
    wanted: [&'static str; N],
) -> [u64; N] {
    let factors = features.iter().copied().map(Factor::from);
    let mut counts = [0; N];
    for params in clusters(factors.chain([kind.into()])).take(5) {
        let fault = |second| Fault {
            at: second * SECOND,
            kind,
            lasts: SECOND,
            choice: second,
        };
        let seed = params.seed;
        let outcome = run_plan(params, (4..12).map(fault).collect(), false);
        assert_eq!(outcome.violations, [], "seed {seed}");
        for (count, point) in counts.iter_mut().zip(wanted) {
            *count += outcome.reached.get(point).copied().unwrap_or(0);
        }
    }
    counts
}

#[test]
fn p28_a_replica_with_corrupt_records_is_repaired() {
    let wanted = [
        "records were corrupted",
        "a corrupt replica was reset",
        "recovery found damage",
    ];
    let [corrupted, reset, recovered] = reached(FaultKind::CorruptRecords, &[], wanted);
    assert!(corrupted > 5, "{corrupted}");
    assert!(
        reset + recovered > 5,
        "{reset} and {recovered} of {corrupted}"
    );
}

#[test]
fn r26_a_cluster_recovers_from_a_start_without_its_volumes() {
    let [returned] = reached(
        FaultKind::Unmount,
        &[],
        ["an absent log directory came back"],
    );
    assert!(returned > 2, "{returned}");
}

#[test]
fn r25_a_copy_of_a_running_broker_is_rejected() {
    let wanted = ["a copy of a running broker was rejected"];
    let [rejected] = reached(FaultKind::StartCopy, &[], wanted);
    assert!(rejected > 5, "{rejected}");
}

#[test]
fn p34_a_replica_whose_files_were_removed_is_refilled() {
    let [removed] = reached(FaultKind::RemoveFiles, &[], ["log files were removed"]);
    assert!(removed > 5, "{removed}");
}

#[test]
fn p35_a_clock_that_is_wrong_at_startup_expires_nothing() {
    let kind = FaultKind::WrongClockAtStart;
    let [restarts] = reached(kind, &[], [kind.name()]);
    assert!(restarts > 5, "{restarts}");
}

#[test]
fn s6_a_failed_disk_is_never_written_again() {
    let [failed] = reached(FaultKind::SyncError, &[Feature::Groups], ["sync-error"]);
    assert!(failed > 5, "{failed}");
}

#[test]
fn l3_a_replica_that_misses_tombstones_refills_and_the_run_is_repeatable() {
    let away = Fault {
        at: 2 * SECOND,
        kind: FaultKind::Kill,
        lasts: 16 * SECOND,
        choice: 1,
    };
    let compacted = clusters([Feature::Compaction.into()]);
    for mut params in compacted.take(20) {
        params.faults_until = 6 * SECOND;
        let outcome = run_plan(params.clone(), vec![away], false);
        assert_eq!(outcome.violations, [], "seed {}", params.seed);
        if outcome
            .reached
            .contains_key("a compacted replica was refilled")
        {
            return assert_eq!(run_plan(params, vec![away], false).hash, outcome.hash);
        }
    }
    panic!("no replica was refilled");
}

#[test]
fn p53_copy_jobs_survive_a_cluster_crash_and_the_run_is_repeatable() {
    let crash = Fault {
        at: 2 * SECOND,
        kind: FaultKind::KillAll,
        lasts: SECOND,
        choice: 1,
    };
    let mut params = clusters([Feature::Transactions.into()]).next().unwrap();
    params.faults_until = 3 * SECOND;
    let outcome = run_plan(params.clone(), vec![crash], false);
    assert_eq!(outcome.violations, []);
    assert!(
        outcome
            .reached
            .contains_key("a consumer skipped an aborted transaction")
    );
    assert_eq!(run_plan(params, vec![crash], false).hash, outcome.hash);
}

#[test]
fn p62_uploads_and_backups_catch_up_after_an_outage_and_the_run_is_repeatable() {
    let outage = Fault {
        at: SECOND,
        kind: FaultKind::CutBucket,
        lasts: 2 * SECOND,
        choice: 2,
    };
    let mut params = clusters([Feature::Backups.into()]).next().unwrap();
    params.faults_until = 6 * SECOND;
    let outcome = run_plan(params.clone(), vec![outage], false);
    assert_eq!(outcome.violations, []);
    for point in ["the store was unreachable", "a fetch waited for the bucket"] {
        assert!(outcome.reached.contains_key(point), "{point}");
    }
    assert_eq!(run_plan(params, vec![outage], false).hash, outcome.hash);
}

/// Returns three combined nodes with a lone fault of this kind.
fn with_lone_fault(kind: FaultKind) -> Params {
    let factors = [
        Feature::LoneFault.into(),
        Feature::Combined.into(),
        kind.into(),
    ];
    let mut all = clusters(factors);
    all.find(|params| params.brokers == 3).unwrap()
}

#[test]
fn p66_a_node_with_slow_syncs_costs_nothing_and_the_run_is_repeatable() {
    let params = with_lone_fault(FaultKind::SlowSyncs);
    let outcome = run_plan(params.clone(), params.plan(), false);
    assert_eq!(outcome.violations, []);
    for point in [
        "a broker was demoted",
        "the latency was checked beside a sick node",
        "a demotion ended",
    ] {
        assert!(outcome.reached.contains_key(point), "{point}");
    }
    let plan = params.plan();
    assert_eq!(run_plan(params, plan, false).hash, outcome.hash);
}

#[test]
#[ignore = "128 runs take minutes"]
fn p66_holds_for_every_set_of_one_way_cuts_between_three_nodes() {
    for kind in [FaultKind::CutThree, FaultKind::BlockCalls] {
        let params = with_lone_fault(kind);
        let mut faults = BTreeMap::new();
        for choice in 0..1_000 {
            let fault = Fault {
                choice,
                ..params.plan()[0]
            };
            if let Some(Sickness::Links { paths, .. }) = Sickness::of(fault, 0, &params) {
                faults.insert(paths, fault);
            }
        }
        assert_eq!(faults.len(), 64);
        for (paths, fault) in faults {
            let outcome = run_plan(params.clone(), vec![fault], false);
            assert_eq!(outcome.violations, [], "{kind:?} of {paths:?}");
        }
    }
}

#[test]
fn r19_an_operator_removes_a_copy_that_a_recovered_quorum_cannot_judge() {
    let fault = |kind, at, lasts| Fault {
        at: at * SECOND,
        kind,
        lasts: lasts * SECOND,
        choice: 1,
    };
    let plan = vec![
        fault(FaultKind::RecoverQuorum, 1, 5),
        fault(FaultKind::SyncError, 2, 4),
    ];
    let features = [Feature::SeveralDisks, Feature::EagerBalancer].map(Factor::from);
    let kinds = plan.iter().map(|fault| fault.kind.into());
    for mut params in clusters(kinds.chain(features)).take(10) {
        params.faults_until = 7 * SECOND;
        let seed = params.seed;
        let outcome = run_plan(params, plan.clone(), false);
        assert_eq!(outcome.violations, [], "seed {seed}");
        if (outcome.reached).contains_key("an operator removed an outdated copy") {
            return;
        }
    }
    panic!("no broker found two copies");
}

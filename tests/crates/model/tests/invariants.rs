//! Checks that the invariants hold within small bounds, and that disabling any one safeguard
//! violates them. The second part shows that the search is not vacuous.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

use ottla_model::{Bounds, Guard, ReportRule, Rules, search, search_unknown_logs};
use ottla_types::{FlushMode, Levels};

fn assert_invariants(bounds: Bounds) {
    let report = search(Rules {
        bounds,
        without: None,
    });
    println!("{bounds}: {report}");
    assert!(report.is_complete());
}

#[test]
fn replication_invariants_hold_over_two_leader_changes() {
    assert_invariants(Bounds::new(FlushMode::Fsync, [1, 2, 3, 0, 0]));
    assert_invariants(Bounds::new(FlushMode::PageCache, [2, 2, 3, 0, 0]));
}

#[test]
fn replication_invariants_hold_when_a_broker_loses_data_or_cannot_use_its_disk() {
    // Only with fsync does a replica stay electable after its disk has failed.
    assert_invariants(Bounds {
        disk_faults: 1,
        ..Bounds::new(FlushMode::Fsync, [1, 1, 2, 1, 0])
    });
    assert_invariants(Bounds::new(FlushMode::PageCache, [1, 1, 2, 1, 0]));
}

#[test]
fn replication_invariants_hold_with_a_delayed_message() {
    assert_invariants(Bounds::new(FlushMode::Fsync, [1, 1, 2, 0, 1]));
    assert_invariants(Bounds::new(FlushMode::PageCache, [2, 1, 1, 0, 1]));
}

/// Two ISR changes leave the leader alone with an ELR member, which then replaces it.
#[test]
fn a_stuck_leader_is_replaced_safely_while_it_still_runs() {
    assert_invariants(Bounds {
        demotions: 1,
        ..Bounds::new(FlushMode::Fsync, [1, 1, 3, 0, 0])
    });
}

#[test]
fn replication_invariants_hold_when_a_broker_is_disconnected_but_not_fenced() {
    assert_invariants(Bounds {
        disconnects: 1,
        ..Bounds::new(FlushMode::PageCache, [1, 1, 2, 0, 0])
    });
}

/// Returns the id of the invariant that is violated when `guard` is disabled.
fn violated_without(guard: Guard) -> &'static str {
    let report = search(Rules {
        bounds: guard.bounds(),
        without: Some(guard),
    });
    println!("without {guard:?}: {report}");
    report.counterexample.unwrap().violation.id
}

#[test]
fn an_isr_shrink_must_not_take_effect_before_the_controller_commits_it() {
    assert_eq!(
        violated_without(Guard::IsrShrinkAwaitsCommit),
        "isr-completeness"
    );
}

#[test]
fn a_follower_must_not_truncate_to_its_high_watermark() {
    assert_eq!(
        violated_without(Guard::TruncateByLeaderEpoch),
        "isr-completeness"
    );
}

#[test]
fn leaders_must_come_from_the_isr_or_elr() {
    assert_eq!(
        violated_without(Guard::ElectFromIsrOrElr),
        "isr-completeness"
    );
}

#[test]
fn a_followers_report_must_count_only_in_its_own_leader_epoch() {
    assert_eq!(
        violated_without(Guard::CheckReportEpoch),
        "isr-completeness"
    );
}

#[test]
fn an_isr_expansion_must_check_the_broker_epoch() {
    assert_eq!(
        violated_without(Guard::CheckBrokerEpochOnJoin),
        "isr-completeness"
    );
}

#[test]
fn a_flush_from_before_a_truncation_must_not_count() {
    assert_eq!(
        violated_without(Guard::CheckFlushGeneration),
        "isr-completeness"
    );
}

#[test]
fn a_replica_must_leave_the_isr_and_elr_after_an_unclean_restart() {
    assert_eq!(
        violated_without(Guard::RemoveAfterUncleanRestart),
        "leader-completeness"
    );
}

/// Below level 4 the controller does not trust the first such report, so this also fails if the model
/// runs at an old level.
#[test]
fn a_lost_log_must_not_be_reported_as_unwritten() {
    assert_eq!(
        violated_without(Guard::UnwrittenNeedsProof),
        "leader-completeness"
    );
}

#[test]
fn partition_directory_invariants_hold_in_every_reachable_state() {
    let states =
        ottla_model::search_directories().unwrap_or_else(|violation| panic!("{violation}"));
    println!("{states} states");
    assert!(states > 100);
}

#[test]
fn a_replica_leads_or_follows_only_after_its_log_is_within_the_required_offsets() {
    let states =
        ottla_model::search_preparations().unwrap_or_else(|violation| panic!("{violation}"));
    println!("{states} states");
    assert!(states > 500);
}

#[test]
fn no_reset_loses_a_record_in_silence_or_outlasts_its_fault() {
    let states = ottla_model::search_resets().unwrap_or_else(|violation| panic!("{violation}"));
    println!("{states} states");
    assert!(states > 1_000);
}

#[test]
fn no_unknown_log_is_elected_and_every_healed_fault_ends() {
    let states = search_unknown_logs(Levels::STABLE.max, None)
        .unwrap_or_else(|violation| panic!("{violation}"));
    println!("{states} states");
    assert!(states > 1_000);
}

#[test]
fn a_log_that_opens_late_must_have_its_damage_reported_first() {
    let found = search_unknown_logs(Levels::STABLE.max, Some(ReportRule::DamageComesFirst));
    assert_eq!(found.unwrap_err().id, "leader-completeness");
}

#[test]
fn a_log_that_cannot_be_opened_must_not_count_as_damaged() {
    let found = search_unknown_logs(Levels::STABLE.max, Some(ReportRule::UnopenedIsNotDamaged));
    let id = found.unwrap_err().id;
    assert!(["majority-stays-writable", "recovery-after-faults"].contains(&id));
}

//! An operator moves applications to a mirror or to a restored cluster, past one obstacle.
//!
//! The operator's steps are in `src/recovery/`. A consumer then checks all that the report has claimed.

use ottla_mutants::Mutant;
use ottla_sim::{Feature, MS, Recovery, Scenario};

fn recovery(step: Recovery) -> Scenario {
    Scenario::default().with(Feature::Transactions).with(step)
}

#[test]
fn a_mirror_notices_that_its_source_has_replaced_copied_records() {
    recovery(Recovery::PlannedPromotion)
        .with(Recovery::UncleanElection)
        .catches(Mutant::LastBatchNotCompared)
        .run_recoveries();
}

#[test]
fn a_mirror_compares_what_its_source_has_compacted_during_a_backlog() {
    recovery(Recovery::PlannedPromotion)
        .with(Feature::Compaction)
        .with(Recovery::Backlog)
        .tune(|params| {
            params
                .compaction
                .as_mut()
                .unwrap()
                .config
                .delete_retention_ms = 0
        })
        .repeat(2)
        .catches(Mutant::CompactedCopyTrusted)
        .run_recoveries();
}

#[test]
fn a_mirror_imports_the_offsets_of_a_topic_that_is_selected_later() {
    recovery(Recovery::PlannedPromotion)
        .with(Recovery::SelectTopic)
        .tune(|params| params.delay = (5 * MS, 15 * MS))
        .catches(Mutant::HeldOffsetsForgotten)
        .run_recoveries();
}

#[test]
fn a_stuck_topic_holds_up_only_the_partitions_that_share_its_transactions() {
    recovery(Recovery::ForcedPromotion)
        .with(Recovery::StuckTopic)
        .catches(Mutant::OnePartitionHoldsAll)
        .catches(Mutant::TransactionsTieNothing)
        .run_recoveries();
}

#[test]
fn a_forced_promotion_moves_share_groups_back_to_the_cut() {
    recovery(Recovery::ForcedPromotion)
        .catches(Mutant::ShareGroupNotMovedBack)
        .run_recoveries();
}

#[test]
fn a_restored_standby_can_be_promoted_by_force() {
    recovery(Recovery::ForcedPromotion)
        .with(Recovery::RestoreStandby)
        .catches(Mutant::RestoreDropsCut)
        .run_recoveries();
}

#[test]
fn a_damaged_object_is_uploaded_again_and_a_restore_holds_retention() {
    recovery(Recovery::RestoreCluster)
        .with(Recovery::DamagedObject)
        .catches(Mutant::ObjectsNotAudited)
        .catches(Mutant::RetentionNotHeld)
        .run_recoveries();
}

//! Plans the faults that an operator causes.

use crate::rng::Rng;

use super::{Fault, FaultKind, MS, Params, SECOND};

/// Adds a backup and its restore to some fault plans. A separate random number generator leaves the
/// other plans unchanged.
pub(super) fn add_restore(params: &Params, plan: &mut Vec<Fault>) {
    let mut rng = Rng::new(params.seed ^ 0x7265_7374_020d);
    let percent = rng.below(100);
    if percent >= 20 || !params.allows(FaultKind::RestoreBackup) {
        return;
    }
    let kinds = if percent < 10 && params.groups.is_none() {
        // R-23 needs followers that know their high watermark, which other faults may prevent.
        plan.clear();
        [FaultKind::Snapshot, FaultKind::RestoreSnapshot]
    } else {
        [FaultKind::Backup, FaultKind::RestoreBackup]
    };
    let copied = rng.between(SECOND, params.faults_until / 2);
    let restored = rng.between(copied + SECOND, params.faults_until - SECOND);
    for (kind, at) in kinds.into_iter().zip([copied, restored]) {
        let (lasts, choice) = (rng.between(500, 3_000) * MS, rng.draw());
        plan.push(Fault {
            at,
            kind,
            lasts,
            choice,
        });
    }
}

/// Adds each kind of mistake to a tenth of the plans, except those that restore a disk.
pub(super) fn add_mistakes(params: &Params, plan: &mut Vec<Fault>) {
    let mut rng = Rng::new(params.seed ^ 0x6d69_7374_616b);
    let copies_disk = |fault: &Fault| matches!(fault.kind, FaultKind::Backup | FaultKind::Snapshot);
    if plan.iter().any(copies_disk) {
        return;
    }
    for kind in [FaultKind::RemoveFiles, FaultKind::WrongClockAtStart] {
        if !rng.chance(100) || !params.allows(kind) {
            continue;
        }
        for at in (3 * SECOND..params.faults_until).step_by(4_000_000) {
            plan.push(Fault {
                at,
                kind,
                lasts: rng.between(100, 2_000) * MS,
                choice: rng.draw(),
            });
        }
    }
}

/// Adds these faults to some plans. A separate random number generator leaves the others unchanged.
pub(super) fn add_identity_fault(params: &Params, plan: &mut Vec<Fault>) {
    let mut rng = Rng::new(params.seed ^ 0x69_6465_6e74);
    let kind = match rng.below(100) {
        0..10 => FaultKind::StartCopy,
        // An internal topic that is created without the volumes is lost with the empty directories.
        10..25 if params.groups.is_none() => FaultKind::Unmount,
        _ => return,
    };
    // So is a re-created topic. A directory that also loses records does not count as complete.
    let conflicts = |fault: &Fault| {
        let loses_records = fault.kind.damages_disk() || params.page && fault.kind.cuts_power();
        let copies = matches!(fault.kind, FaultKind::Snapshot | FaultKind::RestoreSnapshot);
        loses_records || copies || fault.kind == FaultKind::RecreateTopic
    };
    if kind == FaultKind::Unmount && plan.iter().any(conflicts) {
        return;
    }
    plan.push(Fault {
        at: rng.between(2 * SECOND, params.faults_until - SECOND),
        kind,
        lasts: rng.between(500, 5_000) * MS,
        choice: rng.draw(),
    });
}

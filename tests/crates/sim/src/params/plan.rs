//! The fault plan: when each fault of a run begins, and how long it lasts.

use super::{LONE_FAULT, MS, Micros, Params, SECOND};
use crate::{
    mix::{FaultKind, Feature},
    rng::Rng,
};

/// One planned fault.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub(crate) at: Micros,
    pub(crate) kind: FaultKind,
    pub(crate) lasts: Micros,
    /// Random seed that selects the fault's target at injection time.
    pub(crate) choice: u64,
    /// The index of the node to hit, in place of the one that `choice` selects.
    pub(crate) node: Option<usize>,
}

impl Fault {
    /// Describes a fault that hits the broker with this id, and heals by itself after `lasts`.
    #[must_use]
    pub fn new(kind: FaultKind, broker: i32, lasts: Micros) -> Fault {
        Fault {
            at: 0,
            kind,
            lasts,
            choice: 0,
            node: usize::try_from(broker - 1).ok(),
        }
    }

    /// Sets the seed of the fault's details, such as the disk that fails or the file that is
    /// removed.
    #[must_use]
    pub fn variant(self, choice: u64) -> Fault {
        Fault { choice, ..self }
    }
}

impl Params {
    /// Returns the seed's fault plan, ordered by time. Each kind in the mix occurs at least once.
    #[must_use]
    pub fn plan(&self) -> Vec<Fault> {
        let mut rng = Rng::new(self.seed ^ 0x6661_756c_7473);
        let kinds = Vec::from_iter(self.mix.faults());
        if self.mix.has(Feature::LoneFault) {
            return kinds
                .first()
                .map_or_else(Vec::new, |kind| self.lone_plan(*kind, &mut rng));
        }
        let count = self.faults_until / (rng.between(150, 2_000) * MS);
        let more = (kinds.len() as u64..count).filter_map(|_| rng.pick(&kinds));
        let all = Vec::from_iter(kinds.iter().copied().chain(more));
        let longest = rng.between(300, 6_000) * MS;
        let mut plan: Vec<Fault> = Vec::new();
        for kind in all {
            let mut fault = Fault {
                at: rng.between(SECOND / 2, self.faults_until),
                kind,
                lasts: rng.between(10 * MS, longest),
                choice: rng.draw(),
                node: None,
            };
            // Some faults hit the target of another fault while the cluster is still reacting to
            // that one.
            if let Some(other) = rng.pick(&plan).filter(|_| rng.chance(250)) {
                let window = MS << rng.below(11);
                fault.at = other.at + rng.between(1, window);
                fault.choice = other.choice;
            }
            if rng.chance(400) {
                fault.lasts += time_to_demote(kind);
            }
            plan.push(fault);
            match kind {
                FaultKind::Wipe if rng.chance(700) => {
                    kill_the_others(&mut plan, fault.at, fault.lasts, &mut rng)
                }
                // A leader that is isolated just long enough to be replaced has to truncate
                // (guarantee `crash-recovery`).
                FaultKind::PowerCutAfterTruncation => plan.push(Fault {
                    kind: FaultKind::Isolate,
                    lasts: rng.between(2_100, 2_600) * MS,
                    ..fault
                }),
                // A broker that is down for a while falls behind the log start, and may lead later.
                FaultKind::StopAfterReset => plan.extend([
                    Fault {
                        kind: FaultKind::Kill,
                        lasts: 6 * SECOND,
                        ..fault
                    },
                    Fault {
                        kind: FaultKind::PreferredElection,
                        at: fault.at + 3 * SECOND,
                        ..fault
                    },
                ]),
                // Repeat the fault, because few power losses come before the directory is synced
                // and so undo the segment roll.
                FaultKind::PowerCutAfterRoll => plan.extend((1..4).map(|later| Fault {
                    at: fault.at + later * SECOND,
                    ..fault
                })),
                FaultKind::Relapse => plan.push(Fault {
                    at: fault.at + fault.lasts + rng.between(100, 9_000) * MS,
                    ..fault
                }),
                _ => {}
            }
        }
        plan.sort_by_key(|fault| fault.at);
        plan
    }

    /// Plans a single fault that lasts until the faults end. For a relapse, also plans the fault's
    /// first occurrence.
    fn lone_plan(&self, kind: FaultKind, rng: &mut Rng) -> Vec<Fault> {
        let last = Fault {
            at: self.faults_until - LONE_FAULT - MS,
            kind,
            lasts: LONE_FAULT,
            choice: rng.draw(),
            node: None,
        };
        let first = (kind == FaultKind::Relapse).then_some(Fault {
            at: 3 * SECOND,
            lasts: 4 * SECOND,
            ..last
        });
        first.into_iter().chain([last]).collect()
    }
}

/// Returns how long a fault must last to cause a demotion, if it does not cause a session timeout
/// (guarantee `slow-nodes-demoted`).
fn time_to_demote(kind: FaultKind) -> Micros {
    match kind {
        FaultKind::SyncStall
        | FaultKind::StallTwo
        | FaultKind::SlowSyncs
        | FaultKind::Relapse
        | FaultKind::BlockShard => 4 * SECOND,
        FaultKind::SlowLinks | FaultKind::Stutter | FaultKind::AllSlow => 8 * SECOND,
        _ => 0,
    }
}

/// Plans kills of the other brokers while a wiped disk is catching up. The wiped replica must not
/// be elected (guarantee `leader-completeness`).
fn kill_the_others(plan: &mut Vec<Fault>, wiped: Micros, lasts: Micros, rng: &mut Rng) {
    let mut kill = |at, kind, lasts, rng: &mut Rng| {
        plan.push(Fault {
            at,
            kind,
            lasts,
            choice: rng.draw(),
            node: None,
        });
    };
    if rng.chance(500) {
        // Take one broker out of the ISR first, then keep the last complete replica down for longer
        // than the wiped one.
        let before = wiped.saturating_sub(rng.between(300, 1_500) * MS);
        let long = lasts + rng.between(1, 4) * SECOND;
        kill(before, FaultKind::Kill, 4 * (long + SECOND), rng);
        let after = wiped + rng.between(50, 1_500) * MS;
        kill(after, FaultKind::KillOthers, long, rng);
        return;
    }
    for _ in 0..5 {
        let at = wiped + rng.between(1, lasts + SECOND);
        let lasts = rng.between(4 * SECOND, 16 * SECOND);
        kill(at, FaultKind::Kill, lasts, rng);
    }
}

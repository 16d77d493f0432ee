//! `two-owners`: within a group, a partition has at most one owner at a time.
//!
//! A member owns a partition from `assigned` to `revoked`. Without a `revoked` event (the member
//! lost the partition or crashed), ownership counts only up to its last acknowledged commit.

use std::collections::{BTreeMap, HashMap};

use crate::{
    finding::{Finding, Findings, RuleId, Witness},
    format::Change,
    history::{ControlKind, History},
};

use super::ObservedOffsets;

/// The interval during which a group member owned a partition.
#[derive(Clone, Copy, Debug)]
struct Tenure {
    process: u32,
    since: u64,
    since_line: u32,
    until: u64,
    until_line: u32,
}

/// An event that starts, extends or ends a member's ownership of partitions.
enum Event<'h> {
    Change {
        change: Change,
        partitions: &'h [u32],
        group: u32,
    },
    /// An acknowledged offset commit for this group and partition, which proves ownership.
    Proof(u32, u32),
    Crash,
}

/// An [`Event`] with its time, its history line and the member's process.
struct TimedEvent<'h> {
    time: u64,
    line: u32,
    process: u32,
    event: Event<'h>,
}

pub(super) fn check(history: &History, _: &ObservedOffsets, findings: &mut Findings) {
    if history.ownership.is_empty() {
        return;
    }
    for ((group, partition), mut tenures) in tenures(history) {
        tenures.sort_by_key(|tenure| (tenure.since, tenure.until));
        // `latest` is the ownership interval that ends last so far, and `other` is an interval of a
        // different member.
        let mut latest: Option<Tenure> = None;
        let mut other: Option<Tenure> = None;
        for tenure in tenures {
            for before in [latest, other].into_iter().flatten() {
                let overlap = tenure.since < before.until && tenure.since < tenure.until;
                if before.process != tenure.process && overlap {
                    report(history, group, partition, before, tenure, findings);
                    break;
                }
            }
            match latest {
                Some(before) if before.until >= tenure.until => {
                    if before.process != tenure.process {
                        other = Some(tenure);
                    }
                }
                before => {
                    if before.is_some_and(|before| before.process != tenure.process) {
                        other = before;
                    }
                    latest = Some(tenure);
                }
            }
        }
    }
}

/// Returns all ownership intervals, by group and partition.
fn tenures(history: &History) -> BTreeMap<(u32, u32), Vec<Tenure>> {
    let mut open: HashMap<(u32, u32, u32), Tenure> = HashMap::new();
    let mut all: BTreeMap<(u32, u32), Vec<Tenure>> = BTreeMap::new();
    for TimedEvent {
        time,
        line,
        process,
        event,
    } in events(history)
    {
        match event {
            Event::Change {
                change: Change::Assigned,
                partitions,
                group,
            } => {
                for partition in partitions {
                    open.entry((process, group, *partition)).or_insert(Tenure {
                        process,
                        since: time,
                        since_line: line,
                        until: time,
                        until_line: line,
                    });
                }
            }
            Event::Change {
                change,
                partitions,
                group,
            } => {
                for partition in partitions {
                    let Some(mut tenure) = open.remove(&(process, group, *partition)) else {
                        continue;
                    };
                    if change == Change::Revoked {
                        tenure.until = time;
                        tenure.until_line = line;
                    }
                    all.entry((group, *partition)).or_default().push(tenure);
                }
            }
            Event::Proof(group, partition) => {
                if let Some(tenure) = open.get_mut(&(process, group, partition)) {
                    tenure.until = tenure.until.max(time);
                    tenure.until_line = line;
                }
            }
            Event::Crash => {
                let gone: Vec<_> = open
                    .keys()
                    .filter(|key| key.0 == process)
                    .copied()
                    .collect();
                for (process, group, partition) in gone {
                    let tenure = open.remove(&(process, group, partition));
                    all.entry((group, partition)).or_default().extend(tenure);
                }
            }
        }
    }
    for ((_, group, partition), tenure) in open {
        all.entry((group, partition)).or_default().push(tenure);
    }
    all
}

/// Returns the ownership events in time order.
fn events(history: &History) -> Vec<TimedEvent<'_>> {
    let changes = history.ownership.iter().map(|own| TimedEvent {
        time: own.time,
        line: own.line,
        process: own.process,
        event: Event::Change {
            change: own.change,
            partitions: &own.partitions,
            group: own.group,
        },
    });
    let mut events: Vec<_> = changes.collect();
    for commit in history
        .commits
        .iter()
        .filter(|commit| history.is_ok(commit.operation))
    {
        let operation = history.operation(commit.operation);
        // An acknowledged commit proves group membership at least until the commit's invocation.
        events.push(TimedEvent {
            time: operation.invoked_at,
            line: operation.invoked_line,
            process: operation.process,
            event: Event::Proof(commit.group, commit.partition),
        });
    }
    for control in &history.controls {
        if matches!(control.kind, ControlKind::Crash) {
            events.push(TimedEvent {
                time: control.time,
                line: control.line,
                process: control.process,
                event: Event::Crash,
            });
        }
    }
    events.sort_by_key(|event| (event.time, event.line));
    events
}

fn report(
    history: &History,
    group: u32,
    partition: u32,
    before: Tenure,
    after: Tenure,
    findings: &mut Findings,
) {
    let group = history.texts.get(group);
    let subject = format!("{} of group {group}", history.topics.label(partition));
    let name = |tenure: Tenure| history.processes.get(tenure.process);
    findings.anomaly(RuleId::TwoOwners, &subject, || Finding {
        summary: format!("{} and {} own it concurrently", name(before), name(after)),
        witness: [before, after]
            .into_iter()
            .flat_map(|tenure| {
                [
                    Witness {
                        line: tenure.since_line,
                        says: format!("{} owns it from here", name(tenure)),
                    },
                    Witness {
                        line: tenure.until_line,
                        says: format!("{} owns it up to here", name(tenure)),
                    },
                ]
            })
            .collect(),
    });
}

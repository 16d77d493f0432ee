//! `lag-remains`: within the recovery limit (guarantee `recovery-after-faults`) after the last
//! fault, every consumer reads all records acknowledged before that fault ended.
//!
//! A manually assigned consumer is checked alone, and a group by its members' combined reads. A
//! consumer is exempt if it left, was reassigned or seeked, or if its position is unknown.

use std::collections::{BTreeMap, HashMap};

use crate::{
    finding::{Finding, Findings, RuleId, Witness},
    format::Phase,
    history::{ControlKind, History, NO_OFFSET, Step},
};

use super::ObservedOffsets;

/// A consumer's next offset in a partition, and the history line that shows it.
#[derive(Clone, Copy, Debug)]
struct Position {
    next: u64,
    line: u32,
}

/// A consumer's subscription or manual assignment, and when it took effect.
#[derive(Debug)]
struct Reader {
    since: u64,
    subscription: Option<(u32, Box<[u32]>)>,
    /// The consumer's position in each manually assigned partition, if known.
    positions: HashMap<u32, Option<Position>>,
}

/// The recovery window, from the end of the last fault to the catch-up deadline.
#[derive(Clone, Copy)]
struct Window {
    healed_at: u64,
    due_at: u64,
}

pub(super) fn check(history: &History, known: &ObservedOffsets, findings: &mut Findings) {
    let stops = history
        .faults
        .iter()
        .filter(|mark| mark.phase == Phase::Stop);
    let Some(healed_at) = stops.map(|mark| mark.time).max() else {
        return;
    };
    let limit_ns = history.header.heal_limit_ms.saturating_mul(1_000_000);
    let window = Window {
        healed_at,
        due_at: healed_at.saturating_add(limit_ns),
    };
    let ends = ends_at(history, known, healed_at);
    let (readers, groups) = follow(history, window);
    for (process, reader) in &readers {
        for (partition, position) in &reader.positions {
            let (Some(position), Some(end)) = (position, ends.get(partition)) else {
                continue;
            };
            check_position(
                history,
                window,
                *partition,
                *position,
                end,
                history.processes.get(*process),
                findings,
            );
        }
    }
    let mut group_positions = BTreeMap::new();
    for reader in readers.values() {
        let Some((group, topics)) = &reader.subscription else {
            continue;
        };
        for ((group_id, partition), position) in &groups {
            if group_id == group && topics.contains(&history.topics.topic_of(*partition)) {
                group_positions.insert((*group, *partition), *position);
            }
        }
    }
    for ((group, partition), position) in group_positions {
        if let Some(end) = ends.get(&partition) {
            let name = format!("group {}", history.texts.get(group));
            check_position(history, window, partition, position, end, &name, findings);
        }
    }
}

/// Returns each partition's highest offset acknowledged by `time`, with the history line that shows
/// it.
fn ends_at(
    history: &History,
    offsets: &ObservedOffsets,
    time: u64,
) -> BTreeMap<u32, (u64, Witness)> {
    let mut sends: HashMap<u32, (u64, u32)> = HashMap::new();
    let known = |operation: u32| {
        history.is_ok(operation) && history.operation(operation).completed_at <= time
    };
    for (number, send) in (0_u32..).zip(&history.sends) {
        if send.offset != NO_OFFSET
            && known(send.operation)
            && offsets.contains(send.partition, send.offset)
        {
            let highest = sends.entry(send.partition).or_insert((send.offset, number));
            *highest = (*highest).max((send.offset, number));
        }
    }
    let witness = |(offset, send): (u64, u32)| (offset, history.send_witness(send));
    sends
        .into_iter()
        .map(|(partition, highest)| (partition, witness(highest)))
        .collect()
}

/// Returns the consumers that ran throughout the recovery window, and every group's positions at
/// its end.
fn follow(
    history: &History,
    window: Window,
) -> (BTreeMap<u32, Reader>, BTreeMap<(u32, u32), Position>) {
    let mut readers: BTreeMap<u32, Reader> = BTreeMap::new();
    let mut groups: BTreeMap<(u32, u32), Position> = BTreeMap::new();
    for step in &history.steps {
        match *step {
            Step::Control(number) => {
                let control = &history.controls[number as usize];
                if control.time <= window.due_at {
                    apply(&mut readers, control);
                }
            }
            Step::Poll(number) => {
                let poll = &history.polls[number as usize];
                let operation = history.operation(poll.operation);
                if operation.completed_at > window.due_at {
                    continue;
                }
                let Some(reader) = readers.get_mut(&operation.process) else {
                    continue;
                };
                for read in history.poll_reads(poll) {
                    let position = Position {
                        next: read.offset.saturating_add(1),
                        line: operation.completed_line,
                    };
                    match &reader.subscription {
                        Some((group, _)) => {
                            let key = (*group, read.partition);
                            let furthest = groups.entry(key).or_insert(position);
                            if position.next > furthest.next {
                                *furthest = position;
                            }
                        }
                        None => {
                            if let Some(place) = reader.positions.get_mut(&read.partition) {
                                *place = Some(position);
                            }
                        }
                    }
                }
            }
        }
    }
    readers.retain(|_, reader| reader.since <= window.healed_at);
    (readers, groups)
}

fn apply(readers: &mut BTreeMap<u32, Reader>, control: &crate::history::Control) {
    let mut reader = Reader {
        since: control.time,
        subscription: None,
        positions: HashMap::new(),
    };
    match &control.kind {
        ControlKind::Crash => {
            readers.remove(&control.process);
            return;
        }
        ControlKind::Seek(partitions) => {
            if let Some(reader) = readers.get_mut(&control.process) {
                reader
                    .positions
                    .retain(|partition, _| !partitions.contains(partition));
            }
            return;
        }
        ControlKind::Assign(partitions) => {
            for (partition, offset) in partitions {
                let line = control.line;
                let position = offset.map(|next| Position { next, line });
                reader.positions.insert(*partition, position);
            }
        }
        ControlKind::Subscribe { group, topics } => {
            reader.subscription = group.map(|group| (group, topics.clone()));
        }
    }
    readers.insert(control.process, reader);
}

fn check_position(
    history: &History,
    window: Window,
    partition: u32,
    position: Position,
    (end, sent): &(u64, Witness),
    consumer: &str,
    findings: &mut Findings,
) {
    if position.next > *end {
        return;
    }
    let label = history.topics.label(partition);
    if history.last_time < window.due_at {
        findings.unproven.push(format!(
            "lag-remains: {consumer} had not read {label} up to offset {end} when the history ended, before the limit of {} ms",
            history.header.heal_limit_ms
        ));
        return;
    }
    let subject = format!("{label} of {consumer}");
    findings.anomaly(RuleId::LagRemains, &subject, || Finding {
        summary: format!(
            "{} ms after the last fault {consumer} is at offset {} and has not read {end}",
            history.header.heal_limit_ms, position.next
        ),
        witness: vec![
            sent.clone(),
            Witness {
                line: position.line,
                says: format!("{consumer} is at offset {}", position.next),
            },
        ],
    });
}

//! Edits that corrupt a valid history, each with the verifier rules that it must trigger.

use ottla_verifier::{
    RuleId,
    RuleId::*,
    format::{Action, Change, Kind, Line, Op, Phase, Record, SendRecord, Value},
};

use crate::world::{PARTITIONS, World, acked};

/// Corrupts a history at one position and returns the rules that must trigger, or `None` if the
/// edit does not apply.
type Edit = fn(&mut World, usize) -> Option<&'static [RuleId]>;

pub(crate) const EDITS: &[(&str, Edit)] = &[
    ("drop a record within a poll of the final read", drop_within),
    (
        "drop the first record of a poll of the final read",
        drop_first,
    ),
    (
        "drop an acknowledged record from all polls",
        drop_acked_everywhere,
    ),
    (
        "drop a record of unknown outcome from all polls",
        drop_unknown_everywhere,
    ),
    ("repeat a record within a poll", repeat_within),
    ("repeat a record in the next poll", repeat_in_next),
    ("swap two records of a poll", swap_reads),
    ("move a record into the next poll", move_into_next),
    ("alter the value of a read", alter_value),
    ("alter the epoch of a read", alter_epoch),
    ("flip ok to fail", flip_ok),
    ("flip fail to ok", flip_fail),
    ("alter an acknowledged offset", alter_ack),
    ("swap two sends", swap_sends),
    ("swap the records of a send", swap_within_send),
    ("alter the end of a log", alter_end),
    ("alter a committed offset", alter_committed),
    (
        "swap a revocation with the assignment after it",
        swap_owners,
    ),
    ("flip a refused create to ok", flip_create),
    ("drop the last polls of a consumer", drop_last_polls),
    ("compact away the latest value of a key", |world, pick| {
        compact_latest(world, pick, false)
    }),
    (
        "compact away a tombstone before its value",
        |world, pick| compact_latest(world, pick, true),
    ),
];

/// Returns the candidate at index `pick` modulo the number of candidates.
fn choose<T>(candidates: Vec<T>, pick: usize) -> Option<T> {
    let count = candidates.len();
    candidates.into_iter().nth(pick.checked_rem(count)?)
}

/// Returns the indexes of the lines in which a process polled records from a partition.
fn polls(world: &World, process: &str, partition: u32) -> Vec<usize> {
    let lines = world.lines.iter().enumerate();
    let matching = lines.filter(|(_, line)| {
        line.process == process
            && line
                .polls
                .iter()
                .flatten()
                .any(|p| p.partition == partition)
    });
    matching.map(|(number, _)| number).collect()
}

fn records(world: &mut World, line: usize) -> &mut Vec<Record<'static>> {
    &mut world.lines[line].polls.as_mut().unwrap()[0].records
}

fn count(world: &World, line: usize) -> usize {
    world.lines[line]
        .polls
        .iter()
        .flatten()
        .map(|polled| polled.records.len())
        .sum()
}

/// Returns the (line, record) indexes of the records in the final read that have at least `before`
/// records before them and `after` records after them in their poll.
fn places(world: &World, before: usize, after: usize) -> Vec<(usize, usize)> {
    let lines = (0..PARTITIONS).flat_map(|partition| polls(world, "reader", partition));
    lines
        .flat_map(|line| {
            let end = count(world, line).saturating_sub(after);
            (before..end).map(move |record| (line, record))
        })
        .collect()
}

/// Returns the pairs of consecutive polls of the same partition in the final read.
fn pairs(world: &World) -> Vec<(usize, usize)> {
    let matching = |partition| {
        let polls = polls(world, "reader", partition);
        polls
            .windows(2)
            .map(|pair| (pair[0], pair[1]))
            .collect::<Vec<_>>()
    };
    (0..PARTITIONS).flat_map(matching).collect()
}

fn drop_within(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let (line, record) = choose(places(world, 1, 1), pick)?;
    records(world, line).remove(record);
    Some(&[MissingFromFinalRead, SkipWithinPoll])
}

fn drop_first(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let mut pairs = pairs(world);
    pairs.retain(|(_, second)| count(world, *second) > 1);
    let (_, second) = choose(pairs, pick)?;
    records(world, second).remove(0);
    Some(&[MissingFromFinalRead, SkipBetweenPolls])
}

fn drop_acked_everywhere(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    drop_everywhere(world, pick, true).then_some(&[LostWrite, MissingFromFinalRead, SkipWithinPoll])
}

fn drop_unknown_everywhere(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    drop_everywhere(world, pick, false).then_some(&[OffsetGap])
}

/// Removes a record that both consumers received in the middle of a poll.
fn drop_everywhere(world: &mut World, pick: usize, is_acked: bool) -> bool {
    let acked = acked(&world.lines);
    let mut candidates = Vec::new();
    for (line, record) in places(world, 1, 1) {
        let polled = &world.lines[line].polls.as_ref().unwrap()[0];
        let partition = polled.partition;
        let offset = polled.records[record].offset;
        let value = polled.records[record].value.0.to_string();
        for other in polls(world, "c", partition) {
            let polled = &world.lines[other].polls.as_ref().unwrap()[0];
            let place = polled
                .records
                .iter()
                .position(|record| record.offset == offset);
            let within = place.filter(|place| (1..polled.records.len() - 1).contains(place));
            if let Some(place) = within
                && acked.contains_key(&(partition, value.clone())) == is_acked
            {
                candidates.push((line, record, other, place));
            }
        }
    }
    let Some((line, record, other, place)) = choose(candidates, pick) else {
        return false;
    };
    records(world, line).remove(record);
    records(world, other).remove(place);
    true
}

fn repeat_within(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let (line, record) = choose(places(world, 0, 0), pick)?;
    let again = records(world, line)[record].clone();
    records(world, line).insert(record, again);
    Some(&[RewindWithinPoll])
}

fn repeat_in_next(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let (first, second) = choose(pairs(world), pick)?;
    let again = records(world, first).last()?.clone();
    records(world, second).insert(0, again);
    Some(&[RewindBetweenPolls])
}

fn swap_reads(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let (line, record) = choose(places(world, 1, 2), pick)?;
    records(world, line).swap(record, record + 1);
    Some(&[SkipWithinPoll, RewindWithinPoll])
}

fn move_into_next(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let mut pairs = pairs(world);
    pairs.retain(|(first, _)| count(world, *first) > 1);
    let (first, second) = choose(pairs, pick)?;
    let moved = records(world, first).pop()?;
    records(world, second).push(moved);
    Some(&[RewindWithinPoll, SkipBetweenPolls])
}

fn alter_value(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let (line, record) = choose(places(world, 0, 0), pick)?;
    records(world, line)[record].value = Value("nobody sent this".into());
    Some(&[
        InconsistentOffset,
        MissingFromFinalRead,
        AbortedOrPhantomRead,
    ])
}

fn alter_epoch(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let (line, record) = choose(places(world, 0, 0), pick)?;
    records(world, line)[record].epoch = Some(1_000);
    Some(&[LeaderEpochsOutOfOrder])
}

/// Returns the indexes of the send completion lines with the given outcome.
fn completions(world: &World, kind: Kind) -> Vec<usize> {
    let lines = world.lines.iter().enumerate();
    let matching = lines.filter(|(_, line)| line.op == Op::Send && line.kind == kind);
    matching.map(|(number, _)| number).collect()
}

fn sends(world: &mut World, line: usize) -> &mut Vec<SendRecord<'static>> {
    world.lines[line].sends.as_mut().unwrap()
}

/// Returns the index of the invocation line that matches a completion line.
fn beginning(world: &World, completion: usize) -> usize {
    let same = |line: &Line<'_>| line.kind == Kind::Invoke && line.id == world.lines[completion].id;
    world.lines.iter().position(same).unwrap()
}

fn flip_ok(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let line = choose(completions(world, Kind::Ok), pick)?;
    world.lines[line].kind = Kind::Fail;
    Some(&[AbortedOrPhantomRead])
}

fn flip_fail(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let line = choose(completions(world, Kind::Fail), pick)?;
    world.lines[line].kind = Kind::Ok;
    Some(&[MissingFromFinalRead])
}

fn alter_ack(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let line = choose(completions(world, Kind::Ok), pick)?;
    let send = sends(world, line).last_mut()?;
    let partition = send.partition?;
    let offset = send.offset? + 1;
    send.offset = Some(offset);
    let is_read = polls(world, "reader", partition).into_iter().any(|line| {
        records(world, line)
            .iter()
            .any(|record| record.offset == offset)
    });
    // If the wrongly acknowledged offset is past the log end, no other value has that offset, but
    // consumers never reach it.
    Some(if is_read {
        &[InconsistentOffset, DuplicateRecord, AckedAtOtherOffset]
    } else {
        &[DuplicateRecord, AckedAtOtherOffset, LagRemains]
    })
}

fn swap_sends(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let mut single = completions(world, Kind::Ok);
    single.retain(|line| world.lines[*line].sends.as_ref().unwrap().len() == 1);
    let mut candidates = Vec::new();
    for first in &single {
        for second in &single {
            let a = &world.lines[*first];
            let b = &world.lines[*second];
            let partition = |line: &Line<'_>| line.sends.as_ref().unwrap()[0].partition;
            if a.process == b.process && partition(a) == partition(b) && a.id < b.id {
                candidates.push((*first, *second));
            }
        }
    }
    let (first, second) = choose(candidates, pick)?;
    for (a, b) in [
        (first, second),
        (beginning(world, first), beginning(world, second)),
    ] {
        let taken = std::mem::take(sends(world, a));
        let other = std::mem::replace(sends(world, b), taken);
        *sends(world, a) = other;
    }
    Some(&[ReorderedSends])
}

fn swap_within_send(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let mut double = completions(world, Kind::Ok);
    double.retain(|line| world.lines[*line].sends.as_ref().unwrap().len() == 2);
    let line = choose(double, pick)?;
    let began = beginning(world, line);
    sends(world, line).swap(0, 1);
    sends(world, began).swap(0, 1);
    Some(&[ReorderedWithinSend])
}

/// Returns the successful completions of an operation type, each with the highest offset in earlier
/// `before` lines for the same partition.
fn after_higher(world: &World, reported: Op, before: Op, before_kind: Kind) -> Vec<(usize, u64)> {
    let mut found = Vec::new();
    for (number, line) in world.lines.iter().enumerate() {
        if line.op != reported || line.kind != Kind::Ok {
            continue;
        }
        let partition = line.partitions.as_ref().unwrap()[0].partition;
        let earlier = world.lines[..number].iter().filter(|line| {
            line.op == before
                && line.kind == before_kind
                && line.partitions.as_ref().unwrap()[0].partition == partition
        });
        let offsets = earlier.filter_map(|line| line.partitions.as_ref().unwrap()[0].offset);
        if let Some(highest) = offsets.max().filter(|highest| *highest > 0) {
            found.push((number, highest));
        }
    }
    found
}

fn alter_end(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let reported = after_higher(world, Op::ListOffsets, Op::ListOffsets, Kind::Ok);
    let (line, highest) = choose(reported, pick)?;
    world.lines[line].partitions.as_mut().unwrap()[0].offset = Some(highest - 1);
    Some(&[LogEndWentBack])
}

fn alter_committed(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let reported = after_higher(world, Op::CommittedOffset, Op::CommitOffset, Kind::Invoke);
    let (line, highest) = choose(reported, pick)?;
    let lower = if pick.is_multiple_of(3) {
        None
    } else {
        Some(highest - 1)
    };
    world.lines[line].partitions.as_mut().unwrap()[0].offset = lower;
    Some(&[CommittedOffsetWentBack])
}

fn swap_owners(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let revoked = world.lines.iter().enumerate();
    let revoked = revoked.filter(|(_, line)| line.change == Some(Change::Revoked));
    let first = choose(revoked.map(|(number, _)| number).collect(), pick)?;
    let mut next = world.lines[first + 1].clone();
    // The line after a revocation assigns the partition to a different member.
    std::mem::swap(&mut next.time, &mut world.lines[first].time);
    world.lines[first + 1] = std::mem::replace(&mut world.lines[first], next);
    // The overlap is provable only if the new owner also revokes the partition later.
    let process = world.lines[first].process.clone();
    let gives_up = world.lines[first..]
        .iter()
        .any(|line| line.process == process && line.change == Some(Change::Revoked));
    if gives_up {
        Some(&[TwoOwners])
    } else {
        Some(&[])
    }
}

fn flip_create(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let lines = world.lines.iter().enumerate();
    let rejected = lines.filter(|(number, line)| {
        line.op == Op::Admin
            && line.kind == Kind::Fail
            && world.lines[number - 1].action == Some(Action::Create)
    });
    let line = choose(rejected.map(|(number, _)| number).collect(), pick)?;
    world.lines[line].kind = Kind::Ok;
    world.lines[line].error = None;
    Some(&[AdminNotLinearizable])
}

fn drop_last_polls(world: &mut World, pick: usize) -> Option<&'static [RuleId]> {
    let is_stop = |line: &Line<'_>| line.phase == Some(Phase::Stop);
    let healed = world.lines.iter().position(is_stop)?;
    let acked = acked(&world.lines);
    let mut candidates = Vec::new();
    for partition in 0..PARTITIONS {
        let left: Vec<usize> = polls(world, "c", partition)
            .into_iter()
            .filter(|line| *line > healed)
            .collect();
        let is_acked = left.iter().any(|line| {
            let polled = &world.lines[*line].polls.as_ref().unwrap()[0];
            let mut values = polled
                .records
                .iter()
                .map(|record| record.value.0.to_string());
            values.any(|value| acked.contains_key(&(partition, value)))
        });
        if is_acked {
            candidates.push(left);
        }
    }
    for line in choose(candidates, pick)?.into_iter().rev() {
        world.lines.drain(line - 1..=line); // Remove the poll's invocation and completion.
    }
    Some(&[LagRemains])
}

/// Gives two acknowledged records the same key, and drops the later record from the final read.
fn compact_latest(world: &mut World, pick: usize, tombstone: bool) -> Option<&'static [RuleId]> {
    let acked = acked(&world.lines)
        .into_iter()
        .filter(|((partition, _), _)| *partition == 0);
    let mut acked: Vec<(u64, String)> = acked.map(|((_, value), offset)| (offset, value)).collect();
    acked.sort();
    let (end, latest) = acked.pop()?;
    let (_, older) = choose(acked, pick)?;
    for line in &mut world.lines {
        for send in line.sends.iter_mut().flatten() {
            if send.value.0 == older || send.value.0 == latest {
                send.key = Some(Value("k".into()));
                send.tombstone = tombstone && send.value.0 == latest;
            }
        }
        for polled in line.polls.iter_mut().flatten() {
            if line.process == "reader" && polled.partition == 0 {
                polled.records.retain(|record| record.offset < end);
            }
        }
    }
    if tombstone {
        Some(&[DeletedKeyCameBack])
    } else {
        Some(&[LatestValueLost])
    }
}

//! Describes a group for which no rule has found a cause: it is healthy, idle or unknown.

use std::collections::BTreeSet;

use ottla_stats::Diagnosis;
use ottla_types::{GroupState, GroupStatus};

use super::{
    evidence::Evidence,
    history::STALL_MS,
    measured::{Group, Partition},
    sessions::End,
    text::{self, counted, duration},
};

pub(super) fn describe(evidence: &Evidence<'_>, group: &Group) -> Diagnosis {
    let (status, summary) = if let Some(reason) = lacks_evidence(evidence, group) {
        (GroupStatus::Unknown, reason)
    } else if group.members().is_empty() && !has_outside_reader(evidence) {
        (GroupStatus::Idle, without_members(evidence))
    } else if !group.members().is_empty() && !group.has_consumers() {
        (
            GroupStatus::Ok,
            "The group is stable, and reads no partitions.".to_owned(),
        )
    } else if let Some(reason) = lacks_progress(evidence) {
        (GroupStatus::Unknown, reason)
    } else {
        (GroupStatus::Ok, healthy(evidence))
    };
    Diagnosis::new(status, summary)
}

fn lacks_evidence(evidence: &Evidence<'_>, group: &Group) -> Option<String> {
    let silent = evidence
        .partitions
        .iter()
        .filter(|partition| partition.backlog.is_none());
    let silent = Vec::from_iter(silent);
    let mut sessions = evidence.sessions.iter();
    if group.members.is_none() || group.subscribed.is_none() {
        Some("The group is too large to be diagnosed.".to_owned())
    } else if let Some(dead) =
        sessions.find(|session| session.member.is_some() && session.end.is_some())
    {
        Some(format!(
            "The {} disconnected {} ago without leaving, so its partitions wait until it returns or its session times out.",
            dead.name(),
            duration(evidence.age_ms(dead.ended_at()?)),
        ))
    } else if !matches!(group.state, GroupState::Stable | GroupState::Empty) {
        Some(format!(
            "The group is in the state {}, so it is too early to tell.",
            group.state
        ))
    } else if !silent.is_empty() {
        Some(format!(
            "No leader has responded for {}.",
            text::list(silent)
        ))
    } else {
        let unseen = group.members().len().checked_sub(evidence.live().count());
        let unseen = unseen.filter(|count| *count > 0)?;
        Some(format!(
            "The coordinator has not heard from {} yet, as after a failover or a rebalance.",
            counted(unseen, "member"),
        ))
    }
}

/// Returns whether a consumer outside the group, which assigns its partitions itself, commits.
fn is_advancing(evidence: &Evidence<'_>) -> bool {
    let running = evidence
        .sessions
        .iter()
        .filter(|session| session.end.is_none());
    let mut commits = running.filter_map(|session| session.record.commits);
    commits.any(|commits| commits.changes > 1 && evidence.age_ms(commits.changed_at) < STALL_MS)
}

fn without_members(evidence: &Evidence<'_>) -> String {
    let backlog = match evidence.partitions.iter().map(Partition::lag).sum::<u64>() {
        0 => "no records wait".to_owned(),
        1 => "1 record waits".to_owned(),
        lag => format!("{lag} records wait"),
    };
    let ended = evidence
        .sessions
        .iter()
        .filter(|session| session.was_member());
    let last = ended
        .filter_map(|session| session.end)
        .max_by_key(|(_, at)| *at);
    let last = last.map_or_else(String::new, |(end, at)| {
        let how = match end {
            End::Closed | End::Left => "left",
            End::Disconnected => "disconnected without leaving",
            End::Removed => "stopped sending heartbeats",
        };
        format!("; the last one {how} {} ago", duration(evidence.age_ms(at)))
    });
    format!("The group has no members, and {backlog}{last}.")
}

/// Returns why it is unknown whether some partition with records is being consumed.
fn lacks_progress(evidence: &Evidence<'_>) -> Option<String> {
    let is_recent = |at| evidence.age_ms(at) < STALL_MS;
    let waiting = evidence
        .partitions
        .iter()
        .filter(|partition| partition.has_records());
    let mut unproven = waiting.filter(|partition| {
        let commits = evidence
            .owner(partition)
            .and_then(|session| session.record.commits);
        let has_moved = evidence.track(partition).is_some_and(|track| {
            let caught_up_at =
                (track.was_caught_up && partition.committed.is_some()).then_some(track.since);
            track.moved_at.or(caught_up_at).is_some_and(is_recent)
        });
        let is_new = evidence
            .track(partition)
            .is_none_or(|track| is_recent(track.unchanged_since));
        let waits_its_turn = (is_new || evidence.is_busy())
            && commits.is_some_and(|commits| commits.changes > 1 && is_recent(commits.changed_at));
        !has_moved
            && !waits_its_turn
            && !is_skipped(evidence, partition)
            && (evidence.owner(partition).is_some() || !is_advancing(evidence))
    });
    let partition = unproven.next()?;
    let readers = evidence.readers(partition);
    let reader = readers.iter().find(|reader| {
        reader.connection.closed_at.is_none()
            && reader.reading.offset.get() > partition.next_offset()
    });
    let watched_ms = evidence
        .track(partition)
        .map_or(0, |track| evidence.age_ms(track.unchanged_since));
    Some(match (reader, partition.committed) {
        (Some(reader), None) => format!(
            "The group has fetched {partition} up to offset {}, but has never committed, so the brokers cannot see whether it handles the records. That is normal if it keeps its offsets elsewhere.",
            reader.reading.offset,
        ),
        (Some(reader), Some(committed)) if watched_ms >= STALL_MS => format!(
            "The group has fetched {partition} up to offset {}, but its commit has stayed at {committed} for {}. It may commit rarely, keep its offsets elsewhere, or hang.",
            reader.reading.offset,
            duration(watched_ms),
        ),
        _ if !evidence.is_complete => {
            format!("Records wait in {partition}, and a broker has not reported who fetches them.")
        }
        _ => format!(
            "Records wait in {partition}, and no commit has been seen in {}, which is too little evidence.",
            duration(watched_ms),
        ),
    })
}

/// Returns whether a group that commits has begun at the end of a partition that has been quiet since.
fn is_skipped(evidence: &Evidence<'_>, partition: &Partition) -> bool {
    let commits = evidence
        .owner(partition)
        .and_then(|session| session.record.commits);
    let mut readings = evidence
        .readers(partition)
        .into_iter()
        .map(|reader| reader.reading);
    partition.committed.is_none()
        && commits.is_some()
        && readings.any(|reading| reading.began_at_end.is_some() && reading.served_at.is_none())
}

/// Returns whether a consumer outside the group, which assigns its partitions itself, is connected.
fn has_outside_reader(evidence: &Evidence<'_>) -> bool {
    let running = evidence
        .sessions
        .iter()
        .filter(|session| session.end.is_none());
    let is_reading = |partition| {
        let mut readers = evidence.readers(partition).into_iter();
        readers.any(|reader| reader.connection.closed_at.is_none())
    };
    is_advancing(evidence) || (running.count() > 0 && evidence.partitions.iter().any(is_reading))
}

fn healthy(evidence: &Evidence<'_>) -> String {
    let committed = evidence
        .partitions
        .iter()
        .filter(|partition| partition.committed.is_some());
    let lag: u64 = committed.map(Partition::lag).sum();
    if lag > 0 {
        return format!(
            "The group is consuming, and is {} behind.",
            counted(lag, "record")
        );
    }
    let topics = evidence.partitions.chunk_by(|a, b| a.topic == b.topic);
    let unused = topics.filter(|partitions| {
        partitions
            .iter()
            .all(|partition| partition.end() == Some(0))
    });
    let unused = BTreeSet::from_iter(unused.map(|partitions| &partitions[0].topic));
    if unused.is_empty() {
        return "The group has consumed every record.".to_owned();
    }
    format!(
        "No record waits; nothing has ever been written to {}.",
        text::list(unused)
    )
}

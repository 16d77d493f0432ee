//! The causes that lie in how members join and leave.

use std::collections::BTreeMap;

use ottla_stats::Diagnosis;
use ottla_types::{Cause, GroupState, GroupStatus, MonotonicMs};

use crate::activity::Beginning;

use super::{
    clients::Reader,
    evidence::Evidence,
    history::{STALL_MS, Track},
    measured::Partition,
    sessions::{End, Session, series},
    text::{self, counted, duration, finding, stuck, warning, with_records},
};

/// Joins and leaves that are older than this do not count as repeated.
const WINDOW_MS: u64 = 180_000;
/// A repetition has stopped if it has not recurred within this time.
const RECURRENCE_MS: u64 = 60_000;
/// An automatic commit can follow the last poll by `auto.commit.interval.ms`, which defaults to 5 s.
pub(super) const LATE_COMMIT_MS: u64 = 6_000;
const SERIES_MIN: usize = 3;
const OWN_REBALANCES_MIN: usize = 5;

pub(super) const POLL_ADVICE: &str = "Make the handler faster, lower max.poll.records, or raise \
    max.poll.interval.ms. If it hangs, a thread dump shows where.";

/// Two processes that run at the same time have one `group.instance.id`.
pub(super) fn duplicate_instance_id(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let mut holders = BTreeMap::<&str, &Session<'_>>::new();
    let mut conflicts = Vec::new();
    for session in &evidence.sessions {
        let Some(instance) = &session.record.instance_id else {
            continue;
        };
        let holder = match session.record.beginning {
            Beginning::Refused => holders.get(instance.as_str()).copied(),
            Beginning::Joined | Beginning::Resumed => holders.insert(instance, session),
        };
        conflicts.extend(holder.map(|holder| (holder, session)).filter(|_| {
            holder.is_some_and(|holder| {
                !std::ptr::eq(holder.connection, session.connection)
                    && (holder.record.is_fenced || holder.record.seen_at > session.record.began_at)
            })
        }));
    }
    conflicts.retain(|(_, second)| evidence.age_ms(second.record.began_at) < 2 * WINDOW_MS);
    let (first, second) = conflicts.last()?;
    let summary = format!(
        "Two processes use the group.instance.id {:.100}, so one of them is shut out: the {} and, {} ago, the {}.",
        second.record.instance_id.as_deref().unwrap_or_default(),
        text::client(first.client()),
        duration(evidence.age_ms(second.record.began_at)),
        text::client(second.client()),
    );
    let advice = "Give each process its own group.instance.id, or stop the old process before the \
        new one starts.";
    let is_repeated = conflicts.len() > 1 && evidence.age_ms(second.record.began_at) < WINDOW_MS;
    let status = if is_repeated {
        GroupStatus::Stuck
    } else {
        GroupStatus::Warning
    };
    Some(finding(status, Cause::DuplicateInstanceId, summary, advice))
}

/// A consumer leaves the group because it has not polled within `max.poll.interval.ms`.
pub(super) fn evictions(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let sessions = evidence.sessions.iter();
    let evicted = Vec::from_iter(sessions.filter(|session| is_evicted(evidence, session)));
    let last = evicted.iter().max_by_key(|session| session.ended_at())?;
    let left_at = last.ended_at()?;
    let timeout_ms = poll_timeout_ms(evidence, last);
    // aiokafka sends another setting as its rebalance timeout.
    let is_poll_interval = last.client().commits_in_poll() || last.client().fetches_in_background();
    let limit = timeout_ms.filter(|_| is_poll_interval);
    let limit = limit.map_or_else(String::new, |ms| format!(" ({})", duration(ms)));
    let mut members = evidence
        .sessions
        .iter()
        .filter(|session| session.was_member());
    let has_returned = members
        .any(|session| session.record.began_at > left_at && session.client() == last.client());
    let stalled = evidence
        .waiting()
        .filter(|(_, track)| track.moved_at <= Some(left_at));
    let stalled =
        Vec::from_iter(stalled.map(|(partition, _)| partition.at(partition.next_offset())));
    let is_recent = evidence.age_ms(left_at) < RECURRENCE_MS + 2 * timeout_ms.unwrap_or(0);
    let summary = if evicted.len() > 1 && is_recent {
        let first_at = evicted.first()?.record.began_at;
        let has_committed = evidence
            .partitions
            .iter()
            .any(|partition| partition.committed.is_some());
        format!(
            "The {} takes longer than max.poll.interval.ms{limit} between polls: members were evicted {} in {}{}.",
            last.name(),
            counted(evicted.len(), "time"),
            duration(evidence.age_ms(first_at)),
            if has_committed {
                ""
            } else {
                ", and the group has never committed"
            },
        )
    } else if !stalled.is_empty() && (is_recent || !has_returned) {
        format!(
            "The {} was evicted {} ago, because it had not polled within max.poll.interval.ms{limit}, and the group is still at {}.",
            last.name(),
            duration(evidence.age_ms(left_at)),
            text::locations(&stalled),
        )
    } else {
        return None;
    };
    Some(with_records(
        stuck(Cause::SlowHandler, summary, POLL_ADVICE),
        stalled,
    ))
}

/// Returns whether a session has ended as at a poll timeout: the process stays connected, has not
/// committed for about that long, and has left records behind. A static member does not leave, but
/// stops its heartbeats, and so does librdkafka in a consumer group.
fn is_evicted(evidence: &Evidence<'_>, session: &Session<'_>) -> bool {
    let record = session.record;
    let left_at = match session.end {
        Some((End::Left, at)) => at,
        Some((End::Removed, at))
            if !record.is_fenced
                && (record.instance_id.is_some() || session.client().fetches_in_background()) =>
        {
            at
        }
        _ => return false,
    };
    if record.leave.is_some_and(|leave| leave.is_poll_timeout) {
        return true;
    }
    let active_at = record
        .commits
        .map_or(record.began_at, |commits| commits.last_at);
    let had_records = |(_, track): (_, &Track)| track.since.ms_since(left_at) < STALL_MS / 2;
    poll_timeout_ms(evidence, session).is_some_and(|timeout_ms| {
        // The timeout runs from the last poll, which may have preceded the end of the join.
        left_at.ms_since(record.began_at) + LATE_COMMIT_MS >= timeout_ms
            && left_at.ms_since(active_at) + LATE_COMMIT_MS >= timeout_ms
            && evidence.waiting().any(had_records)
    })
}

fn poll_timeout_ms(evidence: &Evidence<'_>, session: &Session<'_>) -> Option<u64> {
    session
        .record
        .rebalance_timeout_ms
        .or(evidence.history.rebalance_timeout_ms)
}

/// The group's last member has stopped its heartbeats, but has not disconnected.
pub(super) fn silent_member(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let members = evidence
        .sessions
        .iter()
        .filter(|session| session.was_member());
    let last = members.max_by_key(|session| session.record.seen_at)?;
    let is_silent =
        matches!(last.end, Some((End::Removed, _))) && last.connection.closed_at.is_none();
    let stalled = evidence
        .waiting()
        .filter(|(_, track)| evidence.age_ms(track.unmoved_since()) >= STALL_MS);
    let stalled =
        Vec::from_iter(stalled.map(|(partition, _)| partition.at(partition.next_offset())));
    let summary = format!(
        "The {} stopped sending heartbeats {} ago without disconnecting, and the group is still at {}.",
        last.name(),
        duration(evidence.age_ms(last.record.seen_at)),
        text::locations(&stalled),
    );
    let advice = "Its handler blocks the event loop, or its process or host is frozen or cut off.";
    (is_silent && evidence.group?.members().is_empty() && !stalled.is_empty())
        .then(|| with_records(stuck(Cause::SlowHandler, summary, advice), stalled))
}

/// One process after another is sent the same record, and ends without committing it.
pub(super) fn crash_loop(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let mut suspects = Vec::new();
    let mut most = 0;
    let mut restarts = Vec::new();
    for (partition, track) in evidence.waiting() {
        let Redeliveries {
            offset,
            count: deliveries,
            has_aborted,
        } = Redeliveries::of(evidence, partition);
        if deliveries < 2 || deliveries < most {
            continue;
        }
        // A track begins anew after the group has caught up.
        let has_caught_up = track.was_caught_up && partition.committed.is_some();
        let progressed_at = track.moved_at.or(has_caught_up.then_some(track.since));
        // Without commits, a job that is meant to read everything on each run looks the same, and so
        // does a member that comes and goes beside one that keeps its offsets elsewhere.
        let ended = series(
            evidence
                .sessions
                .iter()
                .filter(|session| match session.end {
                    Some((End::Closed | End::Disconnected, at)) => {
                        Some(at.plus_ms(STALL_MS / 2)) >= progressed_at
                            && (partition.committed.is_some() || evidence.age_ms(at) < WINDOW_MS)
                    }
                    Some((End::Left | End::Removed, _)) | None => false,
                }),
        );
        let crashes = ended
            .iter()
            .filter(|session| matches!(session.end, Some((End::Disconnected, _))));
        let needed = if crashes.count() >= 2 { 2 } else { SERIES_MIN };
        // Every run of a job is sent the records of an aborted transaction at the end of the log.
        if ended.len().min(deliveries) < needed
            || (has_aborted && needed == SERIES_MIN)
            || (partition.committed.is_none() && has_survivor(evidence, &ended))
            || has_recovered(evidence, partition, &ended)
        {
            continue;
        }
        if deliveries > most {
            suspects.clear();
        }
        suspects.push(partition.at(offset));
        most = deliveries;
        restarts = ended;
    }
    let summary = format!(
        "The {} keeps restarting at {}: it has ended {} in {} without committing.",
        restarts.last()?.name(),
        text::locations(&suspects),
        counted(restarts.len(), "time"),
        duration(evidence.age_ms(restarts.first()?.record.began_at)),
    );
    let advice = "Look at that record and those that follow it in the same poll, and at the \
        application's log. Handle or dead-letter it, or stop the consumer and skip it with \
        `ottla group reset-offsets GROUP --topic TOPIC:PARTITION --shift-by 1 --execute`.";
    Some(with_records(
        stuck(Cause::CrashLoop, summary, advice),
        suspects,
    ))
}

/// How often a group's clients were sent the record at which the group resumes.
pub(super) struct Redeliveries {
    pub(super) offset: i64,
    count: usize,
    /// Whether aborted records came with it.
    has_aborted: bool,
}

impl Redeliveries {
    pub(super) fn of(evidence: &Evidence<'_>, partition: &Partition) -> Redeliveries {
        let readers = evidence.readers(partition).into_iter();
        let served = Vec::from_iter(readers.filter(|reader| reader.reading.deliveries > 0));
        let last = served
            .iter()
            .map(|reader| reader.reading)
            .max_by_key(|reading| reading.fetched_at);
        let offset = partition
            .committed
            .or(last.map(|reading| reading.restart_offset.get()));
        let offset = offset.unwrap_or_default();
        let counts = served.iter().map(
            |Reader {
                 connection,
                 reading,
             }| {
                if reading.restart_offset.get() == offset {
                    return reading.deliveries as usize;
                }
                // The first process that fails has begun earlier.
                let has_passed = reading.restart_offset.get() < offset
                    && (reading.offset.get() > offset || reading.has_records);
                usize::from(has_passed && connection.closed_at.is_some())
            },
        );
        let has_repeated = served
            .iter()
            .any(|reader| reader.reading.restart_offset.get() == offset);
        Redeliveries {
            offset,
            count: if has_repeated { counts.sum() } else { 0 },
            has_aborted: last.is_some_and(|reading| reading.has_aborted),
        }
    }
}

/// Returns whether the partition's member has outlived those of `ended` by far.
fn has_recovered(evidence: &Evidence<'_>, partition: &Partition, ended: &[&Session<'_>]) -> bool {
    let lives = ended
        .iter()
        .filter_map(|session| Some(session.ended_at()?.ms_since(session.record.began_at)));
    let longest_ms = lives.max().unwrap_or(0);
    let last_end = ended.last().and_then(|session| session.ended_at());
    evidence.owner(partition).is_some()
        && last_end.is_some_and(|at| evidence.age_ms(at) > RECURRENCE_MS + 2 * longest_ms)
}

/// Returns whether a live member has been in the group since the first of `ended` has ended.
fn has_survivor(evidence: &Evidence<'_>, ended: &[&Session<'_>]) -> bool {
    let first_end = ended.first().and_then(|session| session.ended_at());
    evidence
        .live()
        .any(|session| Some(session.record.began_at) <= first_end)
}

/// A client joins and leaves again and again, or keeps starting rebalances.
pub(super) fn endless_rebalances(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let is_recent = |at: MonotonicMs| evidence.age_ms(at) < WINDOW_MS;
    // The restart of a static member causes no rebalance.
    let recent = evidence.sessions.iter().filter(|session| {
        session.ended_at().is_some_and(is_recent)
            && (session.record.instance_id.is_none()
                || matches!(session.end, Some((End::Removed, _))))
    });
    let ended = series(recent);
    let (summary, advice) = if ended.len() >= SERIES_MIN {
        comings_and_goings(evidence, &ended)?
    } else {
        own_rebalances(evidence)?
    };
    let mut waiting = evidence.waiting();
    let status = if waiting.any(|(_, track)| evidence.age_ms(track.unmoved_since()) >= STALL_MS) {
        GroupStatus::Stuck
    } else {
        GroupStatus::Warning
    };
    Some(finding(status, Cause::EndlessRebalances, summary, advice))
}

fn comings_and_goings(
    evidence: &Evidence<'_>,
    ended: &[&Session<'_>],
) -> Option<(String, &'static str)> {
    let last = ended.last()?;
    let (end, ended_at) = last.end?;
    // A job that runs alone, and ends cleanly or with nothing left to read, disturbs nobody.
    let harms_itself = match end {
        End::Closed | End::Left => false,
        // Without progress, it is a crash loop for which the evidence is still missing.
        End::Disconnected => {
            let mut moves = evidence.waiting().filter_map(|(_, track)| track.moved_at);
            moves.any(|at| at > last.record.began_at)
        }
        End::Removed => true,
    };
    if evidence.age_ms(ended_at) >= RECURRENCE_MS
        || !(harms_itself || has_survivor(evidence, ended))
    {
        return None;
    }
    let (how, advice) = match end {
        End::Closed => (
            "joined and closed",
            "Keep one consumer open instead of creating one for each task, and give health checks \
             and tools another group.id.",
        ),
        End::Left => (
            "joined and left without closing",
            "Subscribe once instead of in a loop. Check that it polls within max.poll.interval.ms.",
        ),
        End::Disconnected => (
            "joined and disconnected without leaving",
            "Find out why the process ends. With a group.instance.id, a restart needs no rebalance.",
        ),
        End::Removed => (
            "joined and then missed its heartbeats",
            "Look for long pauses or a blocked event loop in it, or raise session.timeout.ms.",
        ),
    };
    let summary = format!(
        "The group keeps rebalancing, because the {} has {how} {} in {}.",
        last.name(),
        counted(ended.len(), "time"),
        duration(evidence.age_ms(ended.first()?.record.began_at)),
    );
    Some((summary, advice))
}

fn own_rebalances(evidence: &Evidence<'_>) -> Option<(String, &'static str)> {
    // After any join or leave, the members of a cooperative group rejoin by themselves (KIP-429).
    let changes = evidence
        .sessions
        .iter()
        .filter(|session| session.was_member());
    let changed_at = changes
        .map(|session| session.ended_at().unwrap_or(session.record.began_at))
        .max()?;
    let counts = evidence.live().map(|session| {
        let times = session.record.own_rebalances.iter().copied();
        let times = times.filter(|at| *at > changed_at && evidence.age_ms(*at) < RECURRENCE_MS);
        (session, Vec::from_iter(times))
    });
    // The others follow the member that starts a rebalance.
    let (session, times) =
        counts.max_by_key(|(_, times)| (times.len(), std::cmp::Reverse(times.first().copied())))?;
    if times.len() < OWN_REBALANCES_MIN {
        return None;
    }
    let summary = format!(
        "The group keeps rebalancing, because the {} has changed its subscription or rejoined {} in {}.",
        session.name(),
        counted(times.len(), "time"),
        duration(evidence.age_ms(*times.first()?)),
    );
    let advice = "Subscribe once instead of in a loop. If it subscribes to a pattern, check whether \
        matching topics are created and deleted all the time.";
    Some((summary, advice))
}

/// A rebalance waits for a member that is alive, but too busy to take part.
pub(super) fn blocked_rebalance(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    evidence.live().find_map(|session| {
        let member = session.member?;
        let (_, since) = evidence.history.awaited.get(&member.member_id)?;
        let summary = format!(
            "A rebalance has waited for {} for the {}, which sends heartbeats but does not poll; it is evicted after {}.",
            duration(evidence.age_ms(*since)),
            session.name(),
            duration(member.rebalance_timeout_ms),
        );
        let is_blocking = evidence.age_ms(*since) >= STALL_MS
            && evidence.age_ms(session.record.seen_at) < STALL_MS / 2;
        is_blocking.then(|| stuck(Cause::SlowHandler, summary, POLL_ADVICE))
    })
}

/// Some members have no partition, because there are too few.
pub(super) fn idle_members(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let group = evidence
        .group
        .filter(|group| group.state == GroupState::Stable)?;
    let members = group.members().len();
    // A rolling restart may start a new member before it stops an old one.
    let mut sessions = evidence
        .sessions
        .iter()
        .filter(|session| session.was_member());
    let is_settled = evidence.live().count() == members
        && sessions.all(|session| {
            evidence.age_ms(session.ended_at().unwrap_or(session.record.began_at)) >= STALL_MS
        });
    let assignments = group
        .members()
        .iter()
        .filter_map(|member| member.partitions.as_ref());
    let idle = assignments
        .filter(|partitions| partitions.is_empty())
        .count();
    let topics = evidence.partitions.chunk_by(|a, b| a.topic == b.topic);
    let widest = topics.max_by_key(|partitions| partitions.len())?;
    let summary = format!(
        "{idle} of the {members} members {} no partition, because the topic {} has only {}.",
        if idle == 1 { "has" } else { "have" },
        widest[0].topic,
        counted(widest.len(), "partition"),
    );
    let advice = "Add partitions with `ottla topic alter`, or run fewer consumers. Nothing needs to \
        change if the others are meant as standbys.";
    (is_settled && idle > 0 && members > widest.len())
        .then(|| warning(Cause::IdleMembers, summary, advice))
}

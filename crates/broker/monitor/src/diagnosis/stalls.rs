//! The causes for which a member stays in its group, but its offsets do not advance.

use std::collections::BTreeSet;

use ottla_stats::{Diagnosis, RecordLocation};
use ottla_types::{Cause, GroupState, MonotonicMs};

use crate::activity::Beginning;

use super::{
    clients::Reader,
    evidence::Evidence,
    history::STALL_MS,
    measured::Partition,
    members::{LATE_COMMIT_MS, POLL_ADVICE, Redeliveries},
    sessions::Session,
    text::{self, counted, duration, stuck, with_records},
};

const RETRIES_MIN: usize = 5;
/// A member may take this multiple of its mean time between commits.
const PATIENCE_FACTOR: u64 = 3;
/// The least time without a sign of life after which a handler hangs. A poll of Java's default of 500
/// records takes almost as long at 100 ms each.
const HANG_MS: u64 = 52_000;
const PAUSE_ADVICE: &str = "Check whether it has paused the partitions, is blocked in its rebalance \
    listener, or cannot reach the leader's advertised listener.";

/// A running consumer seeks back to the same record again and again.
pub(super) fn retry_loop(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    evidence.waiting().find_map(|(partition, track)| {
        let stalled_ms = evidence.age_ms(track.unmoved_since());
        let offset = Redeliveries::of(evidence, partition).offset;
        let reader = evidence.readers(partition).into_iter().find(|reader| {
            reader.reading.restart_offset.get() == offset
                && reader.reading.deliveries as usize >= RETRIES_MIN
                && evidence.has_fetched(reader, STALL_MS)
        });
        let reader = reader.filter(|_| stalled_ms >= STALL_MS)?;
        let records = vec![partition.at(offset)];
        let summary = format!(
            "The {} keeps going back to {}: it has fetched that record {} and not committed it for {}.",
            text::client(&reader.connection.client),
            text::locations(&records),
            counted(reader.reading.deliveries, "time"),
            duration(stalled_ms),
        );
        let advice = "Look at that record and at the application's log. Limit the retries, and \
            send a record that keeps failing to a dead-letter topic.";
        Some(with_records(stuck(Cause::CrashLoop, summary, advice), records))
    })
}

/// A member has stopped fetching or committing, although records wait for it.
pub(super) fn stalled_member(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    if !evidence.is_complete || evidence.group?.state == GroupState::PreparingRebalance {
        return None;
    }
    evidence.live().find_map(|session| {
        let stall = Stall::of(evidence, session)?;
        stall
            .stopped_fetching()
            .or_else(|| stall.stopped_committing())
    })
}

/// A live member with partitions whose committed offsets have not changed for [`STALL_MS`].
struct Stall<'e, 'a> {
    evidence: &'e Evidence<'a>,
    session: &'e Session<'a>,
    assigned: Vec<&'a Partition>,
    stalled: Vec<&'a Partition>,
}

impl<'e, 'a> Stall<'e, 'a> {
    fn of(evidence: &'e Evidence<'a>, session: &'e Session<'a>) -> Option<Stall<'e, 'a>> {
        let assigned = evidence.assigned(session);
        let knows_all_fetches = session.record.beginning == Beginning::Joined
            && evidence.history.failover_at < Some(session.record.began_at);
        let stalled = assigned.iter().copied().filter(|partition| {
            let since = evidence.track(partition).map(|track| track.unchanged_since);
            partition.has_records()
                && since.is_some_and(|at| evidence.age_ms(at) >= STALL_MS)
                && evidence
                    .clients
                    .sees_fetches(session.client(), partition.id)
                && (knows_all_fetches
                    || evidence
                        .readers_of(session.client(), partition)
                        .next()
                        .is_some())
        });
        let stalled = Vec::from_iter(stalled);
        // A member whose heartbeats have stopped too is about to be removed.
        let is_alive = evidence.age_ms(session.record.seen_at) < STALL_MS / 2
            && evidence.age_ms(session.record.began_at) >= STALL_MS;
        (is_alive && !stalled.is_empty()).then_some(Stall {
            evidence,
            session,
            assigned,
            stalled,
        })
    }

    /// Returns the readings of the member's client since the member has joined.
    fn readers(&self, partition: &Partition) -> impl Iterator<Item = Reader<'a>> + Clone + use<'a> {
        let began_at = self.session.record.began_at;
        let readers = self.evidence.readers_of(self.session.client(), partition);
        readers.filter(move |reader| reader.connection.closed_at.is_none_or(|at| at > began_at))
    }

    fn all_readers(&self) -> impl Iterator<Item = Reader<'a>> + Clone {
        self.assigned
            .iter()
            .flat_map(|partition| self.readers(partition))
    }

    /// Returns how long the member may be silent, given that `count` of its commits ended at `until`.
    fn patience_ms(&self, count: u64, until: MonotonicMs) -> u64 {
        let served_at = self
            .all_readers()
            .filter_map(|reader| reader.reading.served_at)
            .min();
        let since = self
            .session
            .record
            .began_at
            .max(served_at.unwrap_or_default());
        (PATIENCE_FACTOR * until.ms_since(since) / count.max(1)).max(STALL_MS)
    }

    fn next_records(partitions: &[&Partition]) -> Vec<RecordLocation> {
        Vec::from_iter(
            partitions
                .iter()
                .map(|partition| partition.at(partition.next_offset())),
        )
    }

    fn stopped_fetching(&self) -> Option<Diagnosis> {
        let Stall {
            evidence, session, ..
        } = *self;
        let commits = session.record.commits;
        let patience_ms = commits.map_or(STALL_MS, |commits| {
            self.patience_ms(commits.count, commits.last_at)
        });
        let mut connections = evidence.clients.connections(session.client()).iter();
        if connections.any(|connection| {
            connection
                .long_poll_until
                .is_some_and(|at| evidence.age_ms(at) < STALL_MS)
        }) {
            return None;
        }
        let is_active = |reader: &Reader<'_>| {
            let fetched_at = reader.connection.fetched_at;
            fetched_at.is_some_and(|at| evidence.age_ms(at) < patience_ms)
        };
        let unfetched = self.stalled.iter().copied().filter(|partition| {
            let end = evidence
                .track(partition)
                .and_then(|track| track.end_before(evidence.now, STALL_MS));
            self.readers(partition).all(|reader| {
                let is_at_end = Some(reader.reading.offset.get()) >= end;
                !(evidence.has_fetched(&reader, patience_ms) || (is_at_end && is_active(&reader)))
            })
        });
        let unfetched = Vec::from_iter(unfetched);
        unfetched.first()?;
        let fetched_at = self
            .all_readers()
            .filter_map(|reader| reader.connection.fetched_at)
            .max();
        let is_fetching = self
            .all_readers()
            .any(|reader| is_active(&reader) || evidence.has_fetched(&reader, patience_ms));
        let is_advancing =
            commits.is_some_and(|commits| evidence.age_ms(commits.changed_at) < patience_ms);
        match fetched_at.filter(|_| !is_fetching && !is_advancing) {
            Some(at) => self.stopped_altogether(&unfetched, evidence.age_ms(at)),
            None => self.left_out(unfetched),
        }
    }

    /// Reports partitions that a member does not ask for. One that is busy with other partitions may
    /// still have records of these in its buffer, and without commits that cannot be ruled out.
    fn left_out(&self, mut unfetched: Vec<&Partition>) -> Option<Diagnosis> {
        if self.evidence.is_busy() || self.session.record.commits.is_none() {
            unfetched.retain(|partition| self.readers(partition).next().is_none());
        }
        let since = self.evidence.track(unfetched.first()?)?.unchanged_since;
        let summary = format!(
            "The {} is assigned {}, with a lag of {}, but has not fetched there for at least {}.",
            self.session.name(),
            text::list(&unfetched),
            counted(
                unfetched
                    .iter()
                    .map(|partition| partition.lag())
                    .sum::<u64>(),
                "record"
            ),
            duration(self.evidence.age_ms(since)),
        );
        Some(stuck(Cause::NotFetching, summary, PAUSE_ADVICE))
    }

    /// Tells a member that polls without fetching from one that does not poll.
    fn stopped_altogether(&self, unfetched: &[&Partition], silent_ms: u64) -> Option<Diagnosis> {
        let Stall {
            evidence, session, ..
        } = *self;
        let records = Stall::next_records(unfetched);
        let timeout_ms = session
            .member
            .map_or(0, |member| member.rebalance_timeout_ms);
        let commits = session
            .record
            .commits
            .filter(|_| session.client().commits_in_poll());
        let is_polling = commits
            .is_some_and(|commits| evidence.age_ms(commits.last_at) < STALL_MS / 2)
            || (session.client().commits_in_poll()
                && timeout_ms > 0
                && silent_ms > timeout_ms + STALL_MS / 2);
        // A background thread stops only at a full queue, that is, after it has got records.
        let is_paused = session.client().fetches_in_background()
            && !evidence.is_share_group()
            && self.all_readers().next().is_some()
            && self.all_readers().all(|reader| !reader.reading.has_records);
        let name = session.name();
        let silence = duration(silent_ms);
        let at = text::locations(&records);
        let diagnosis = if is_polling || is_paused {
            let summary = format!(
                "The {name} is alive, but has not fetched for {silence} and stays at {at}."
            );
            let advice = "Check whether it has paused its partitions, or cannot deserialize the next record.";
            stuck(Cause::NotFetching, summary, advice)
        } else if silent_ms >= HANG_MS {
            let summary = format!(
                "The {name} sends heartbeats, but has not fetched for {silence} and stays at {at}, so its handler hangs or is slow, unless it has paused."
            );
            let advice = "A thread dump shows where it waits. If it does poll, it has paused its \
                partitions or cannot deserialize the next record.";
            stuck(Cause::SlowHandler, summary, advice)
        } else {
            return None;
        };
        Some(with_records(diagnosis, records))
    }

    /// Recognizes a hanging handler behind a library that goes on fetching. The member must have
    /// broken its own habit, both in time and in records, because it may commit only every so often.
    fn stopped_committing(&self) -> Option<Diagnosis> {
        let Stall {
            evidence, session, ..
        } = *self;
        let commits = session.record.commits?;
        let silent_ms = evidence.age_ms(commits.changed_at);
        if !session.client().fetches_in_background()
            || silent_ms
                < self
                    .patience_ms(commits.changes, commits.changed_at)
                    .max(HANG_MS - LATE_COMMIT_MS)
        {
            return None;
        }
        let mut committed_records = 0;
        for partition in self
            .assigned
            .iter()
            .filter(|partition| partition.committed.is_some())
        {
            let served = self.readers(partition).map(|reader| reader.reading);
            let early = served
                .filter(|reading| reading.served_at.is_some_and(|at| at <= commits.changed_at));
            let first = early.map(|reading| reading.first_offset.get()).min();
            committed_records += first.map_or(0, |first| (partition.next_offset() - first).max(0));
        }
        let step = committed_records.unsigned_abs() / commits.changes;
        let unhandled = self.stalled.iter().copied().filter(|partition| {
            let mut open = self
                .readers(partition)
                .filter(|reader| reader.connection.closed_at.is_none());
            open.clone().next().is_some()
                && open.all(|reader| {
                    let fetched = reader.reading.offset.get() - partition.next_offset();
                    fetched > step.max(1).cast_signed() && !reader.reading.has_aborted
                })
        });
        let records = Stall::next_records(&Vec::from_iter(unhandled));
        let summary = format!(
            "The {} has fetched more records, but has not committed for {}, so its handler hangs or is slow at or after {}.",
            session.name(),
            duration(silent_ms),
            text::locations(&records),
        );
        (committed_records > 0 && !records.is_empty())
            .then(|| with_records(stuck(Cause::SlowHandler, summary, POLL_ADVICE), records))
    }
}

/// A stable group has assigned a subscribed partition to nobody.
pub(super) fn unassigned_partition(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let group = evidence
        .group
        .filter(|group| group.state == GroupState::Stable)?;
    let assignments = group
        .members()
        .iter()
        .map(|member| member.partitions.as_ref());
    let assignments: Vec<_> = assignments.collect::<Option<_>>()?;
    let assigned = BTreeSet::from_iter(assignments.into_iter().flatten());
    let unassigned = evidence.waiting().filter(|(partition, track)| {
        !assigned.contains(&partition.id) && evidence.age_ms(track.unchanged_since) >= STALL_MS
    });
    let unassigned = Vec::from_iter(unassigned.map(|(partition, _)| partition));
    let summary = format!(
        "No member is assigned {}, with a lag of {}.",
        text::list(&unassigned),
        counted(
            unassigned
                .iter()
                .map(|partition| partition.lag())
                .sum::<u64>(),
            "record"
        ),
    );
    let advice = "A consumer notices added partitions only after its metadata.max.age.ms, and some \
        libraries never do. Restart a member, and check a custom assignor.";
    (group.has_consumers() && !unassigned.is_empty())
        .then(|| stuck(Cause::NotFetching, summary, advice))
}

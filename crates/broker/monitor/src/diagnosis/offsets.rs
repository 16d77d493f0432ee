//! The causes that lie in the partition: its leader, its bounds and its open transactions.

use ottla_stats::Diagnosis;
use ottla_types::{Cause, GroupStatus, MonotonicMs};

use super::{
    evidence::Evidence,
    measured::Partition,
    text::{self, counted, finding, stuck, warning, with_records},
};

/// A failover takes far less than this.
const OFFLINE_MS: u64 = 9_000;
/// How long a transaction must have been open. Producers that commit every 30 s are common.
const TRANSACTION_MS: u64 = 39_000;
/// A consumer fetches within this time of looking up its offsets.
const START_MS: u64 = 10_000;
/// How long a consumer that has skipped lost records is reported.
const SKIP_MS: u64 = 600_000;

pub(super) const TRANSACTION_ADVICE: &str = "Find it with `ottla transaction list --open`. Its \
    producer must commit or abort it; otherwise it ends after its transaction.timeout.ms.";

pub(super) fn offline_partition(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    evidence.live().next()?;
    let offline = Vec::from_iter(evidence.partitions.iter().filter(|partition| {
        let since = evidence.track(partition).map(|track| track.unchanged_since);
        !partition.has_leader && since.is_some_and(|at| evidence.age_ms(at) >= OFFLINE_MS)
    }));
    let verb = if offline.len() == 1 { "has" } else { "have" };
    let summary = format!(
        "{} {verb} no leader, so nobody can read there.",
        text::list(&offline)
    );
    let advice = "See `ottla cluster health`, and start the brokers that have the replicas.";
    (!offline.is_empty()).then(|| stuck(Cause::OfflinePartition, summary, advice))
}

/// The group's offset is outside the log, or was when its consumer started.
pub(super) fn out_of_range(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let found = evidence
        .partitions
        .iter()
        .filter_map(|partition| outside_log(evidence, partition));
    // The first of the worst.
    found.min_by_key(|diagnosis| diagnosis.status != GroupStatus::Stuck)
}

fn outside_log(evidence: &Evidence<'_>, partition: &Partition) -> Option<Diagnosis> {
    let backlog = partition.backlog?;
    let log = backlog.log_start_offset.get()..=backlog.log_end_offset.get();
    let readers = evidence.readers(partition);
    let last = readers
        .iter()
        .max_by_key(|reader| reader.reading.fetched_at);
    let refused = last.and_then(|reader| reader.reading.out_of_range);
    let refused = refused.filter(|(_, at)| evidence.age_ms(*at) < SKIP_MS);
    // A member that has not asked for the committed offsets keeps its own elsewhere.
    let owner = evidence.owner(partition);
    let uses_offsets = owner
        .is_none_or(|session| session.connection.offset_lookup.is_some() && evidence.is_complete);
    let committed = partition.committed.filter(|_| uses_offsets);
    let offsets = committed
        .into_iter()
        .chain(refused.map(|(offset, _)| offset.get()));
    let offset = offsets.into_iter().find(|offset| !log.contains(offset))?;
    // A consumer that is ahead of its commit has read what retention has removed since.
    let has_passed = last.is_some_and(|reader| reader.reading.first_offset.get() <= offset);
    if offset < *log.start() && refused.is_none() && has_passed {
        return None;
    }
    let (status, consequence) = match last.map(|reader| reader.reading) {
        Some(reading) if reading.is_out_of_range() => (
            GroupStatus::Stuck,
            ", and its consumer does not reset".to_owned(),
        ),
        Some(reading) => {
            let text = format!("; its consumer is now at offset {}", reading.offset);
            (GroupStatus::Warning, text)
        }
        None => (GroupStatus::Warning, String::new()),
    };
    let (cause, fact, advice) = if offset < *log.start() {
        let lost = counted(log.start() - offset, "record");
        let fact = format!(
            "begins at {}, so it has lost {lost} to retention or deletion",
            log.start()
        );
        let advice = "Raise the topic's retention, or keep the group closer to the end. With \
            auto.offset.reset=earliest a consumer reads what is left; with latest it skips that too. \
            `ottla group reset-offsets` sets a valid offset.";
        (Cause::OffsetLost, fact, advice)
    } else {
        let fact = format!("ends at {}", backlog.high_watermark);
        let advice = "Set a valid offset with `ottla group reset-offsets`. Check whether the \
            topic was created anew, or whether the application commits the offsets of another partition, topic or cluster.";
        (Cause::OffsetBeyondEnd, fact, advice)
    };
    let summary =
        format!("The group's offset in {partition} was {offset}, but the log {fact}{consequence}.");
    Some(finding(status, cause, summary, advice))
}

/// A `read_committed` consumer has reached a transaction that stays open.
pub(super) fn open_transaction(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let mut records = Vec::new();
    let mut longest_ms = 0;
    for (partition, track) in evidence.waiting() {
        let open_ms = track.unstable_since.map_or(0, |at| evidence.age_ms(at));
        let Some(backlog) = partition.backlog.filter(|_| open_ms >= TRANSACTION_MS) else {
            continue;
        };
        let stable = backlog.last_stable_offset;
        let waits = evidence.readers(partition).iter().any(|reader| {
            let reading = reader.reading;
            reader.connection.closed_at.is_none()
                && if evidence.is_share_group() {
                    partition.committed == Some(stable.get())
                        && reading.offset <= stable
                        && evidence.has_fetched(reader, TRANSACTION_MS)
                } else {
                    reading.is_read_committed && reading.offset == stable
                }
        });
        if waits && partition.next_offset() <= stable.get() {
            records.push(partition.at(stable.get()));
            longest_ms = longest_ms.max(open_ms);
        }
    }
    let summary = format!(
        "A transaction has been open for at least {}, and read_committed consumers wait for it at {}.",
        text::duration(longest_ms),
        text::locations(&records),
    );
    let diagnosis = stuck(Cause::OpenTransaction, summary, TRANSACTION_ADVICE);
    (!records.is_empty()).then(|| with_records(diagnosis, records))
}

/// The group had no offsets, began at the end of topics with records, and has got nothing since.
pub(super) fn started_at_latest(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    evidence.live().next()?;
    let mut skipped = 0;
    let mut starts = Vec::new();
    for partition in evidence.partitions {
        let backlog = partition.backlog?;
        let records = backlog.high_watermark.since(backlog.log_start_offset);
        if records == 0 {
            continue;
        }
        let began_at_end = if evidence.is_share_group() {
            evidence.group?.untouched.contains(&partition.id) && partition.is_caught_up()
        } else {
            let owner = evidence.owner(partition)?;
            let lookup = owner.connection.offset_lookup.as_ref()?;
            // After a change of the leader, any consumer that has caught up begins at the end.
            let is_start = |at: MonotonicMs| at.ms_since(lookup.at) < START_MS;
            let readers = evidence.readers_of(owner.client(), partition);
            let open = readers.filter(|reader| reader.connection.closed_at.is_none());
            let mut readings = open.map(|reader| reader.reading).peekable();
            !lookup.found_any
                && readings.peek().is_some()
                && readings.all(|reading| {
                    reading.began_at_end.is_some_and(is_start) && reading.served_at.is_none()
                })
        };
        if !began_at_end {
            return None;
        }
        skipped += records;
        starts.push(partition.at(backlog.high_watermark.get()));
    }
    let summary = format!(
        "The group had no offsets, so it skipped {} and waits for new ones at {}.",
        counted(skipped, "older record"),
        text::locations(&starts),
    );
    let setting = if evidence.is_share_group() {
        "the group config share.auto.offset.reset"
    } else {
        "the consumer's auto.offset.reset"
    };
    let advice = format!(
        "To read them, stop the group and run `ottla group reset-offsets` with --to-earliest. For a \
         new group, set {setting} to earliest."
    );
    (skipped > 0).then(|| warning(Cause::StartedAtLatest, summary, advice))
}

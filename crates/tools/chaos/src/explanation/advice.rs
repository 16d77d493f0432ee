//! Names the cause of a finding where the history shows one.
//!
//! # Invariant
//! Each piece of advice first says what was observed. If the history fits no known pattern, no
//! advice is given.

use std::ops::RangeInclusive;

use crate::{
    clock::RunMs,
    finding::{Finding, FindingKind, FollowedRecord},
    history::{Actor, ClientIndex, EventKind, History},
};

/// A consumer that leaves its group this many times in one process gets the advice about
/// `max.poll.interval.ms`.
const DEPARTURES_MIN: usize = 3;
/// A producer batches per partition, so it may send a record this much later than a newer record
/// for another partition.
const BATCH_SKEW_MS: u64 = 1_000;

pub(super) fn advise(history: &History, finding: &Finding) -> Option<String> {
    let advice = match (finding.kind, &finding.records[..]) {
        (FindingKind::Missing, [record]) => missing(history, record),
        (FindingKind::Repeated, [record]) => repeated(history, record),
        (FindingKind::OutOfOrder, [older, newer]) => out_of_order(history, older, newer),
        (FindingKind::Stuck | FindingKind::Behind, _) => keeps_leaving(history),
        _ => None,
    };
    advice.map(str::to_owned)
}

fn missing(history: &History, record: &FollowedRecord) -> Option<&'static str> {
    let first = history.deliveries_of(&record.input).next()?;
    let last = history.deliveries_of(&record.input).last()?;
    let commit = history.commit_past(&record.input, last.at_ms)?;
    // Offsets that were committed in an aborted transaction have no effect, so look as far as the
    // next transaction commit.
    let next_transaction_end = history
        .events_of(last.client)
        .find(|event| event.at_ms >= commit.sent_ms && event.kind == EventKind::TransactionCommit);
    let handling = last.at_ms..=next_transaction_end.map_or(commit.sent_ms, |event| event.at_ms);
    let has_aborted = history
        .events_of(last.client)
        .any(|event| event.kind == EventKind::TransactionAbort && handling.contains(&event.at_ms));
    if has_aborted {
        return Some(
            "The application aborted a transaction and read on, without fetching the record again. \
             After an abort, seek back to the committed offsets.",
        );
    }
    // If the same process wrote an output for a later input, the missing record was not merely
    // waiting in a queue.
    let next_write = history.write_of(record.next_output.as_ref()?)?;
    let ending = history.ending_of(last.client);
    if ending.is_some_and(|ending| ending.at_ms <= next_write.sent_ms + BATCH_SKEW_MS) {
        return Some(
            "The offset was committed before the record's output was acknowledged, and then the process \
             ended. Commit only the records whose outputs are acknowledged; automatic commits do not wait for that.",
        );
    }
    if !history.share_process(next_write.client, last.client) {
        return None;
    }
    if has_failed_write(history, last.client, &(last.at_ms..=next_write.sent_ms)) {
        return Some(
            "A write failed after the record was fetched, and the process went on and committed past it. \
             Check the result of every send before committing.",
        );
    }
    (!history.share_process(first.client, last.client)).then_some(
        "A second process fetched the record again, wrote no output for it, and went on with later \
         ones. If the application marks records as done, do so only after their output is acknowledged.",
    )
}

fn repeated(history: &History, record: &FollowedRecord) -> Option<&'static str> {
    let mut deliveries = history.deliveries_of(&record.input);
    let first = deliveries.next()?;
    let Some(second) = deliveries.next() else {
        return Some(
            "The record was fetched once, and its output was sent more than once. Brokers recognize only \
             the retries that an idempotent producer makes itself, and not a second send.",
        );
    };
    let write = record
        .outputs
        .iter()
        .find_map(|output| history.write_of(output))?;
    if !write.is_transactional {
        return Some(
            "The record was fetched again after its output was written, and no transaction covers that output. \
             For exactly-once, write the outputs and the offsets in one transaction (in Kafka Streams: \
             processing.guarantee=exactly_once_v2).",
        );
    }
    let commits = || history.commits_of(&record.input.partition);
    if !commits().any(|commit| commit.is_transactional) {
        return Some(
            "The outputs are written in transactions, but the offsets are not. Send the offsets to the \
             transaction, and commit them in no other way.",
        );
    }
    if commits().any(|commit| commit.is_transactional && commit.is_standalone) {
        return Some(
            "The transactions' offsets carry no group generation, so an instance that has lost its \
             partitions can still commit. Pass the consumer's current group metadata (KIP-447).",
        );
    }
    let mut writes = record
        .outputs
        .iter()
        .filter_map(|output| history.write_of(output));
    let first_write = writes.find(|sent| history.share_process(sent.client, first.client))?;
    if first_write.sent_ms > second.at_ms {
        return (!history.share_process(first.client, second.client)).then_some(
            "A process wrote the output after another had taken the partition over. On revocation, finish \
             or discard the records and offsets of the lost partitions.",
        );
    }
    let last = commits()
        .filter(|commit| (first.at_ms..=second.at_ms).contains(&commit.sent_ms))
        .last()?;
    let earlier = history
        .commit_past(&record.input, first.at_ms)
        .filter(|past| past.sent_ms < last.sent_ms);
    match earlier {
        Some(_) if last.offset <= record.input.offset => Some(
            "A commit moved the group back behind an earlier one. Commit only the offsets of the current \
             assignment, and forget the others on revocation.",
        ),
        None if last.offset == record.input.offset => Some(
            "The group committed the record's own offset, and resumed there. Commit the offset of the last \
             processed record plus one.",
        ),
        _ => None,
    }
}

fn out_of_order(
    history: &History,
    older: &FollowedRecord,
    newer: &FollowedRecord,
) -> Option<&'static str> {
    let delivery = history.deliveries_of(&older.input).next()?;
    let late = history.write_of(older.outputs.first()?)?;
    let early = history.write_of(newer.outputs.first()?)?;
    let is_one_process = history.share_process(late.client, early.client)
        && history.share_process(late.client, delivery.client);
    (is_one_process && late.is_idempotent()).then_some(
        "One process fetched both records in order, and an idempotent producer keeps the order of its sends. \
         So the application sent the older one later, or again after an error. \
         Hold a key's later records back until the earlier one is acknowledged.",
    )
}

fn keeps_leaving(history: &History) -> Option<&'static str> {
    let leaves = || {
        history
            .events
            .iter()
            .filter(|event| event.kind == EventKind::Leave)
    };
    let last: Actor = leaves().next_back()?.actor;
    (leaves().filter(|event| event.actor == last).count() >= DEPARTURES_MIN).then_some(
        "A consumer left its group again and again while its process kept running. Unless the application \
         closes it, a batch takes longer than max.poll.interval.ms: poll fewer records, or raise that limit.",
    )
}

fn has_failed_write(
    history: &History,
    client: ClientIndex,
    period: &RangeInclusive<RunMs>,
) -> bool {
    let mut attempts = history
        .partitions
        .values()
        .flat_map(|traffic| &traffic.attempts);
    attempts.any(|sent| {
        sent.has_failed()
            && period.contains(&sent.ended_ms)
            && history.share_process(sent.client, client)
    })
}

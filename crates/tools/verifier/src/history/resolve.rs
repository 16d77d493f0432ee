//! Post-processes a complete history: applies each transaction's outcome to its writes, infers
//! unknown partitions and builds the indexes.
//!
//! A write in an aborted transaction becomes a failed write, and a write in a transaction with an
//! unknown outcome becomes an unknown write. Most rules therefore need no transaction logic.

use std::collections::HashMap;

use crate::format::{FormatError, Op};

use super::{History, NO_PARTITION, Outcome, Seen, Send};

/// Fills in unknown partitions and builds the indexes; a value that is sent twice is an error.
pub(super) fn resolve(history: &mut History) -> Result<(), FormatError> {
    find_partitions(history);
    index_reads(history);
    index_writers(history)?;
    find_seen(history);
    Ok(())
}

/// Infers the partition of each send that did not report one from where its value was read.
fn find_partitions(history: &mut History) {
    let unknown = |send: &Send| send.partition == NO_PARTITION;
    let mut sends: HashMap<(u32, u32), usize> = HashMap::new();
    for (number, send) in history
        .sends
        .iter()
        .enumerate()
        .filter(|(_, send)| unknown(send))
    {
        sends.insert((send.topic, send.value), number);
    }
    if sends.is_empty() {
        return;
    }
    for read in &history.reads {
        let topic = history.topics.topic_of(read.partition);
        if let Some(number) = sends.remove(&(topic, read.value)) {
            history.sends[number].partition = read.partition;
        }
    }
}

/// Indexes the reads by partition with a stable counting sort.
fn index_reads(history: &mut History) {
    let partitions = history.topics.partitions() as usize;
    let mut starts = vec![0_u32; partitions + 1];
    for read in &history.reads {
        starts[read.partition as usize + 1] += 1;
    }
    for partition in 0..partitions {
        starts[partition + 1] += starts[partition];
    }
    let mut next = starts.clone();
    history.reads_of = vec![0; history.reads.len()];
    for (number, read) in (0_u32..).zip(&history.reads) {
        let place = &mut next[read.partition as usize];
        history.reads_of[*place as usize] = number;
        *place += 1;
    }
    history.read_starts = starts;
}

fn index_writers(history: &mut History) -> Result<(), FormatError> {
    let key = |number: u32| {
        let send = &history.sends[number as usize];
        (send.partition, send.topic, send.value)
    };
    let mut writers: Vec<u32> = (0_u32..)
        .zip(&history.sends)
        .map(|(number, _)| number)
        .collect();
    writers.sort_by_key(|number| (key(*number), *number));
    for pair in writers.windows(2) {
        let &[first, second] = pair else { continue };
        if key(first) == key(second) {
            let line_of = |send: u32| {
                let operation = history.sends[send as usize].operation;
                u64::from(history.operation(operation).invoked_line)
            };
            let value = history.values.get(key(first).2);
            let message = format!(
                "{value:?} was sent there before, in line {}",
                line_of(first)
            );
            return Err(FormatError::new(line_of(second), "sends", message));
        }
    }
    history.writers = writers;
    Ok(())
}

/// Finds the sends with an unknown outcome that took effect, because a consumer read their records.
fn find_seen(history: &mut History) {
    let is_unknown = |operation: &super::Operation| {
        operation.op == Op::Send && operation.outcome == Outcome::Info
    };
    let mut unknown: HashMap<(u32, u32), u32> = HashMap::new();
    for send in &history.sends {
        if is_unknown(history.operation(send.operation)) {
            unknown.insert((send.partition, send.value), send.operation);
        }
    }
    if unknown.is_empty() {
        return;
    }
    let mut seen: HashMap<u32, Seen> = HashMap::new();
    for read in &history.reads {
        if let Some(operation) = unknown.get(&(read.partition, read.value)) {
            seen.entry(*operation).or_default().by_ok_poll |= history.is_ok(read.operation);
        }
    }
    history.seen = seen;
}

/// Applies each transaction's outcome to its writes: a write counts as successful only if the
/// transaction's commit succeeded too.
pub(super) fn apply_outcomes(history: &mut History) {
    let aborted = history.texts.intern("its transaction did not commit");
    history.transaction_of.retain(|index, transaction| {
        let commit = history.transactions[*transaction as usize].commit;
        let commit = commit.map(|commit| history.operations[commit as usize]);
        let operation = &mut history.operations[*index as usize];
        if operation.outcome == Outcome::Fail {
            return false;
        }
        if !matches!(operation.op, Op::Send | Op::CommitOffset) {
            return true;
        }
        if let Some(commit) = commit.filter(|commit| commit.outcome != Outcome::Fail) {
            operation.completed_at = operation.completed_at.max(commit.completed_at);
            if commit.outcome == Outcome::Info {
                operation.outcome = Outcome::Info;
            }
        } else {
            operation.outcome = Outcome::Fail;
            history.errors.extend(aborted.map(|text| (*index, text)));
        }
        true
    });
}

//! The file that lists the logs of topics without fsync, which acknowledge records from the page
//! cache.
//!
//! The checkpointed high watermark of such a log does not imply durability, and recovery must know
//! this before topic configurations are available.
//!
//! # Invariants
//! * A log is added before a high watermark above its flushed offset is checkpointed, and removed
//!   only after a durable high watermark is checkpointed.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::Key;
use ottla_format::Format;
use ottla_types::PartitionIndex;

/// Encodes a list of logs, with one `topic partition` line per log.
pub(super) fn encode(format: Format, logs: &BTreeSet<Key>) -> Vec<u8> {
    let mut body = String::new();
    for (topic, partition) in logs {
        // Writing to a string does not fail.
        let _ = writeln!(body, "{topic} {partition}");
    }
    format.seal(body.as_bytes())
}

/// Parses the list of logs. Returns `None` if it is corrupt.
pub(super) fn decode(format: Format, bytes: &[u8]) -> Option<BTreeSet<Key>> {
    let body = format.open_text(bytes).ok()?;
    let mut logs = BTreeSet::new();
    for line in body.lines() {
        let (topic, partition) = line.split_once(' ')?;
        let partition = PartitionIndex::new(partition.parse().ok()?)?;
        logs.insert((topic.to_owned(), partition));
    }
    Some(logs)
}

#[cfg(test)]
mod tests {
    use ottla_format::PAGE_LOGS;

    use super::*;

    #[test]
    fn list_round_trips_and_corruption_is_detected() {
        let logs = [("a", 0), ("a", 10), ("b.c", 3)];
        let logs = logs.map(|(topic, number)| (topic.to_owned(), PartitionIndex(number)));
        for count in 0..=logs.len() {
            let logs: BTreeSet<Key> = logs[..count].iter().cloned().collect();
            let bytes = encode(PAGE_LOGS, &logs);
            assert_eq!(decode(PAGE_LOGS, &bytes), Some(logs));
            for at in 0..bytes.len() {
                let mut torn = bytes.clone();
                torn[at] ^= 1;
                assert_eq!(decode(PAGE_LOGS, &torn), None, "byte {at}");
                assert_eq!(decode(PAGE_LOGS, &bytes[..at]), None, "truncated at {at}");
            }
        }
    }

    #[test]
    fn golden_file() {
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            "ottla-page-logs",
            &encode(PAGE_LOGS, &[("a".to_owned(), PartitionIndex(3))].into()),
        );
    }
}

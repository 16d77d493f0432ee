//! The file that lists the logs in flush mode `page`, which acknowledge records before fsync.
//!
//! Their checkpointed high watermark does not imply durability, and recovery must know this before
//! topic configurations are available.
//!
//! # Invariants
//! * A log is added before a high watermark above its flushed offset is checkpointed, and removed
//!   only after a durable high watermark is checkpointed.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::checkpoints::Key;
use ottla_types::PartitionIndex;

/// Magic string and format version at the start of the file.
const MAGIC: &str = "ottla-page-logs-1";

/// Encodes the list: a line with magic and CRC, then one `topic partition` line per log.
pub(super) fn encode(logs: &BTreeSet<Key>) -> Vec<u8> {
    let mut body = String::new();
    for (topic, partition) in logs {
        // Writing to a string does not fail.
        let _ = writeln!(body, "{topic} {partition}");
    }
    let crc = crc32c::crc32c(body.as_bytes());
    format!("{MAGIC} {crc:08x}\n{body}").into_bytes()
}

/// Parses the list of logs. Returns `None` if it is corrupt.
pub(super) fn decode(bytes: &[u8]) -> Option<BTreeSet<Key>> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (_, body) = text.split_once('\n')?;
    let mut logs = BTreeSet::new();
    for line in body.lines() {
        let (topic, partition) = line.split_once(' ')?;
        let partition = PartitionIndex::new(partition.parse().ok()?)?;
        logs.insert((topic.to_owned(), partition));
    }
    (encode(&logs) == bytes).then_some(logs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_round_trips_and_corruption_is_detected() {
        let logs = [("a", 0), ("a", 10), ("b.c", 3)];
        let logs = logs.map(|(topic, number)| (topic.to_owned(), PartitionIndex(number)));
        for count in 0..=logs.len() {
            let logs: BTreeSet<Key> = logs[..count].iter().cloned().collect();
            let bytes = encode(&logs);
            assert_eq!(decode(&bytes), Some(logs));
            for at in 0..bytes.len() {
                let mut torn = bytes.clone();
                torn[at] ^= 1;
                assert_eq!(decode(&torn), None, "byte {at}");
                assert_eq!(decode(&bytes[..at]), None, "truncated at {at}");
            }
        }
    }
}

//! Kafka's checkpoint files of a log directory: one offset for each partition, as text.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ottla_types::{Offset, PartitionIndex};

pub(crate) type Offsets = BTreeMap<(String, PartitionIndex), Offset>;

/// Encodes a checkpoint: a version line, an entry count, then one `topic partition offset` line per
/// entry.
pub(crate) fn encode(offsets: &Offsets) -> Vec<u8> {
    let mut text = format!("0\n{}\n", offsets.len());
    for ((topic, partition), offset) in offsets {
        // Writing to a string does not fail.
        let _ = writeln!(text, "{topic} {partition} {offset}");
    }
    text.into_bytes()
}

/// Parses a checkpoint file. Returns `None` if any part is malformed.
pub(crate) fn decode(bytes: &[u8]) -> Option<Offsets> {
    let text = std::str::from_utf8(bytes).ok()?;
    let mut lines = text.lines();
    if lines.next()?.trim() != "0" {
        return None;
    }
    let count: usize = lines.next()?.trim().parse().ok()?;
    let mut offsets = Offsets::new();
    for line in lines {
        let mut words = line.split_whitespace();
        let topic = words.next()?;
        let partition = words.next()?;
        let offset = words.next()?;
        let partition = PartitionIndex::new(partition.parse().ok()?)?;
        offsets.insert(
            (topic.to_owned(), partition),
            Offset::new(offset.parse().ok()?)?,
        );
    }
    (offsets.len() == count).then_some(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_round_trips() {
        let mut offsets = Offsets::new();
        offsets.insert(("a".to_owned(), PartitionIndex(0)), Offset::saturating(5));
        offsets.insert(
            ("a".to_owned(), PartitionIndex(10)),
            Offset::saturating(1 << 40),
        );
        let text = encode(&offsets);
        assert_eq!(text, b"0\n2\na 0 5\na 10 1099511627776\n");
        assert_eq!(decode(&text), Some(offsets));
    }

    #[test]
    fn malformed_checkpoint_is_ignored() {
        for malformed in [
            "",
            "1\n0\n",
            "0\n2\na 0 5\n",
            "0\n1\na 0\n",
            "0\n1\na 0 -5\n",
            "0\nx\n",
        ] {
            assert_eq!(decode(malformed.as_bytes()), None, "{malformed:?}");
        }
    }
}

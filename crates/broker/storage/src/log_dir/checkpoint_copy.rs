//! `ottla-checkpoint`: the recovery points and high watermarks once more, under a checksum, which
//! Kafka's checkpoint files lack (guarantee `corruption-detected`).
//!
//! ```text
//! envelope header, and for each log a line: topic partition recovery-point high-watermark epoch
//! ```
//!
//! The epoch is that of the record before the recovery point. A missing number is -1.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use ottla_format::CHECKPOINT;
use ottla_types::{LeaderEpoch, Offset, PartitionIndex};

use super::Key;
use crate::epoch_cache::EpochEnd;
use crate::log_dir::checkpoint::Offsets;

pub(super) const FILE: &str = "ottla-checkpoint";

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CheckpointCopy {
    pub(super) recovery_points: Offsets,
    pub(super) high_watermarks: Offsets,
    pub(super) flushed: BTreeMap<Key, EpochEnd>,
}

pub(super) fn encode(
    recovery_points: &Offsets,
    high_watermarks: &Offsets,
    flushed: &BTreeMap<Key, EpochEnd>,
) -> Vec<u8> {
    let mut text = String::new();
    for key in BTreeSet::from_iter(recovery_points.keys().chain(high_watermarks.keys())) {
        let (topic, partition) = key;
        let number = |offsets: &Offsets| offsets.get(key).map_or(-1, |offset| offset.get());
        let point = number(recovery_points);
        let high_watermark = number(high_watermarks);
        let end = flushed.get(key).filter(|end| end.offset.get() == point);
        let epoch = end.and_then(|end| end.epoch).map_or(-1, LeaderEpoch::get);
        // Writing to a string does not fail.
        let _ = writeln!(text, "{topic} {partition} {point} {high_watermark} {epoch}");
    }
    CHECKPOINT.seal(text.as_bytes())
}

/// Returns `None` if the file is corrupt.
pub(super) fn decode(file: &[u8]) -> Option<CheckpointCopy> {
    let mut copy = CheckpointCopy::default();
    for line in CHECKPOINT.open_text(file).ok()?.lines() {
        let mut words = line.split(' ');
        let topic = words.next()?.to_owned();
        let key = (topic, PartitionIndex::new(words.next()?.parse().ok()?)?);
        let point = Offset::new(words.next()?.parse().ok()?);
        let high_watermark = Offset::new(words.next()?.parse().ok()?);
        let epoch = LeaderEpoch::new(words.next()?.parse().ok()?);
        if let Some(offset) = point {
            copy.recovery_points.insert(key.clone(), offset);
            copy.flushed.insert(key.clone(), EpochEnd { offset, epoch });
        }
        copy.high_watermarks
            .extend(high_watermark.map(|offset| (key, offset)));
    }
    Some(copy)
}

/// Lowers each of the `unchecked` offsets to its `checked` copy, and drops it if it has none. The two
/// differ after damage, or a crash between the writes of their files. A lower offset is always safe.
pub(super) fn confirm(unchecked: &mut Offsets, checked: &Offsets) {
    unchecked.retain(|key, offset| {
        let copy = checked.get(key);
        *offset = copy.map_or(*offset, |copy| *copy.min(offset));
        copy.is_some()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_checkpoint() {
        let key = ("t".to_owned(), PartitionIndex(3));
        let offset = Offset::saturating(7);
        let epoch = LeaderEpoch::new(2);
        let copy = CheckpointCopy {
            recovery_points: [(key.clone(), offset)].into(),
            high_watermarks: [(key.clone(), Offset::saturating(5))].into(),
            flushed: [(key, EpochEnd { offset, epoch })].into(),
        };
        let file = encode(&copy.recovery_points, &copy.high_watermarks, &copy.flushed);
        ottla_golden::check_bytes(ottla_types::Level::V4, FILE, &file);
        assert_eq!(decode(&file), Some(copy));
    }
}

//! Plans the reset of a group's offsets (KIP-122).

use std::collections::BTreeMap;

use super::{Admin, AdminError};
use crate::{
    metadata::TopicPartition,
    offsets::{IsolationLevel, OffsetSpec},
};

/// The position to which offsets are reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTarget {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The committed offset, or the high watermark if there is none.
    Current,
    /// A specific offset.
    Offset(i64),
    /// The first record at or after this time, in Unix milliseconds.
    Time(i64),
    /// The committed offset plus this number.
    Shift(i64),
}

/// The effect of a reset on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedReset {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset before the reset.
    pub current: Option<i64>,
    /// The high watermark.
    pub latest: i64,
    /// The new offset, with a note if it differs from the requested offset. `Err` holds the reason
    /// why the partition cannot be reset.
    pub outcome: Result<(i64, Option<&'static str>), &'static str>,
}

impl Admin {
    /// Computes the offsets that a reset to `target` would commit, given the `current` committed
    /// offsets. Each new offset is clamped to its log's range. Commits nothing.
    ///
    /// # Errors
    /// The first partition whose offsets could not be listed, with the cause.
    pub async fn plan_reset(
        &self,
        current: &BTreeMap<TopicPartition, Option<i64>>,
        target: ResetTarget,
    ) -> Result<Vec<PlannedReset>, (TopicPartition, AdminError)> {
        let mut plans = self.plan_resets(&[current], target).await?;
        Ok(plans.pop().unwrap_or_default())
    }

    /// Like [`Admin::plan_reset`] for each of several groups, with the requests of one.
    ///
    /// # Errors
    /// The first partition whose offsets could not be listed, with the cause.
    pub async fn plan_resets(
        &self,
        groups: &[&BTreeMap<TopicPartition, Option<i64>>],
        target: ResetTarget,
    ) -> Result<Vec<Vec<PlannedReset>>, (TopicPartition, AdminError)> {
        let list = |spec| async move {
            let partitions = groups.iter().flat_map(|current| current.keys());
            let wanted = partitions.map(|key| (key.clone(), spec)).collect();
            let mut offsets = BTreeMap::new();
            for (partition, listed) in self
                .list_offsets(wanted, IsolationLevel::ReadUncommitted)
                .await
            {
                match listed {
                    Ok(listed) => offsets.extend(listed.offset.map(|offset| (partition, offset))),
                    Err(error) => return Err((partition, error)),
                }
            }
            Ok(offsets)
        };
        let earliest = list(OffsetSpec::Earliest).await?;
        let latest = list(OffsetSpec::Latest).await?;
        let by_time = match target {
            ResetTarget::Time(time) => list(OffsetSpec::Timestamp(time)).await?,
            _ => BTreeMap::new(),
        };
        let plan = |(partition, &current): (&TopicPartition, &Option<i64>)| {
            let known = PartitionOffsets {
                current,
                earliest: earliest.get(partition).copied().unwrap_or(0),
                latest: latest.get(partition).copied().unwrap_or(0),
                by_time: by_time.get(partition).copied(),
            };
            PlannedReset {
                partition: partition.clone(),
                current,
                latest: known.latest,
                outcome: new_offset(target, known),
            }
        };
        let plans = groups
            .iter()
            .map(|current| current.iter().map(plan).collect());
        Ok(plans.collect())
    }
}

/// The offsets of one partition from which its new committed offset is computed.
#[derive(Clone, Copy, Debug)]
struct PartitionOffsets {
    current: Option<i64>,
    earliest: i64,
    latest: i64,
    by_time: Option<i64>,
}

/// Returns the new committed offset, with a note if it was clamped or a fallback was used.
fn new_offset(
    target: ResetTarget,
    known: PartitionOffsets,
) -> Result<(i64, Option<&'static str>), &'static str> {
    let wanted = match target {
        ResetTarget::Earliest => known.earliest,
        ResetTarget::Latest => known.latest,
        ResetTarget::Offset(offset) => offset,
        ResetTarget::Time(_) => match known.by_time {
            Some(offset) => offset,
            None => return Ok((known.latest, Some("no newer record: using latest"))),
        },
        ResetTarget::Current => match known.current {
            Some(offset) => offset,
            None => return Ok((known.latest, Some("no committed offset: using latest"))),
        },
        ResetTarget::Shift(by) => match known.current {
            Some(offset) => offset.saturating_add(by),
            None => return Err("no committed offset to shift"),
        },
    };
    if wanted < known.earliest {
        return Ok((known.earliest, Some("out of range: using earliest")));
    }
    if wanted > known.latest {
        return Ok((known.latest, Some("out of range: using latest")));
    }
    Ok((wanted, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFSETS: PartitionOffsets = PartitionOffsets {
        current: Some(50),
        earliest: 10,
        latest: 100,
        by_time: Some(70),
    };

    #[test]
    fn every_target_resolves_to_an_offset_in_range() {
        let plain = |target| new_offset(target, OFFSETS).unwrap();
        assert_eq!(plain(ResetTarget::Earliest), (10, None));
        assert_eq!(plain(ResetTarget::Latest), (100, None));
        assert_eq!(plain(ResetTarget::Current), (50, None));
        assert_eq!(plain(ResetTarget::Offset(42)), (42, None));
        assert_eq!(plain(ResetTarget::Time(1)), (70, None));
        assert_eq!(plain(ResetTarget::Shift(-20)), (30, None));
        assert_eq!(plain(ResetTarget::Offset(5)).0, 10);
        assert_eq!(plain(ResetTarget::Shift(1000)).0, 100);
        assert_eq!(plain(ResetTarget::Shift(i64::MIN)).0, 10);
    }

    #[test]
    fn without_a_commit_shift_fails_and_other_targets_use_latest() {
        let known = PartitionOffsets {
            current: None,
            by_time: None,
            ..OFFSETS
        };
        assert_eq!(new_offset(ResetTarget::Current, known).unwrap().0, 100);
        assert_eq!(new_offset(ResetTarget::Time(1), known).unwrap().0, 100);
        assert!(new_offset(ResetTarget::Shift(1), known).is_err());
    }
}

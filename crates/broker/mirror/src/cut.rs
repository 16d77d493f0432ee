//! Commits a reading of the source's offsets as the mirror's consistent cut, once the copy has all
//! records up to those offsets (guarantee `consistent-mirror`).

use std::collections::BTreeMap;

use ottla_coordinator::cut::Reach;
use ottla_metadata::{Bounds, Image, Mirror, MirrorChange};
use ottla_types::{Offset, PartitionId, PartitionIndex, TopicId, WallClockMs};

use crate::{
    context::{Context, MirrorError},
    protocol::Snapshot,
    reading::Reading,
    topics::{SourceView, Uncopied},
};

/// How often a consistent cut is committed if only its time, and no offset, has changed.
const UNCHANGED_MS: u64 = 30_000;

/// What one round of the mirror's control loop knows about the source and the copy.
pub(crate) struct Round<'a> {
    pub(crate) cx: &'a Context,
    pub(crate) name: &'a str,
    pub(crate) mirror: &'a Mirror,
    pub(crate) image: &'a Image,
    pub(crate) view: SourceView<'a>,
    pub(crate) uncopied: Uncopied,
    pub(crate) copy: &'a Snapshot,
    pub(crate) limits: BTreeMap<PartitionId, Limit>,
}

/// A reason why a partition cannot be part of a consistent cut, even if its copy has the records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// The partition is known to match the source only in a consistent cut at or above this offset.
    NotBefore(Offset),
    /// The partition's consistent cut cannot advance until a problem is solved.
    Stuck,
}

/// The readings of the source's offsets since the last consistent cut of the whole mirror, oldest
/// first, each with its sequence number.
#[derive(Default)]
pub(crate) struct Readings(Vec<(u64, Reading)>);

impl Round<'_> {
    pub(crate) fn bounds(&self, id: PartitionId) -> Bounds {
        self.image.mirror_bounds(id).unwrap_or_default()
    }

    /// Returns whether the copy of partition `id` has reached its end offset in `reading`.
    pub(crate) fn reach(&self, id: PartitionId, reading: &Reading) -> Reach {
        let least = match self.limits.get(&id) {
            Some(Limit::Stuck) => return Reach::Stuck,
            Some(Limit::NotBefore(offset)) => *offset,
            None => Offset::ZERO,
        };
        let bounds = self.bounds(id);
        let copy = self.copy;
        // Since the reading, the partition's bounds may have moved: its start past records that the
        // source deleted, or its end in a consistent cut of only some partitions.
        let end = reading
            .end(id)
            .filter(|end| bounds.start <= *end)
            .map(|end| end.max(bounds.end));
        let has_reached = end.is_some_and(|end| {
            least <= end
                && copy.has(id, end, reading.ended_at)
                && !copy.is_compacted_beyond(id, end)
        });
        let has_fault = copy
            .partitions
            .get(&id)
            .is_some_and(|own| own.fault.is_some());
        if has_reached {
            Reach::Reached
        } else if has_fault {
            Reach::Stuck
        } else {
            Reach::Behind
        }
    }

    /// Commits the bounds that `next` returns as the new consistent cut, unless nothing would
    /// change. Returns the version of the current consistent cut.
    pub(crate) async fn commit(
        &self,
        time: WallClockMs,
        next: impl Fn(PartitionId, Bounds) -> Bounds,
    ) -> Result<u64, MirrorError> {
        let last = self.image.mirror_cut(self.name);
        let bounds = changed_bounds(self.image, self.name, next);
        if bounds.is_empty()
            && last
                .time
                .is_some_and(|last| last.0.abs_diff(time.0) <= UNCHANGED_MS)
        {
            return Ok(last.version);
        }
        let change = MirrorChange::Cut {
            replaces: last.version,
            time: Some(time),
            bounds,
        };
        self.cx.change(self.name, self.mirror, change).await?;
        Ok(last.version + 1)
    }
}

impl Readings {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Reading> {
        self.0.iter().map(|(_, reading)| reading)
    }

    /// Adds the newest reading, and thins out the older readings to about one for each doubling of
    /// their age. So a lagging partition still finds a reading that it has reached.
    pub(crate) fn push(&mut self, reading: Reading) {
        let next = self.0.last().map_or(0, |(number, _)| number + 1);
        self.0
            .retain(|(number, _)| (next - number).ilog2() <= number.trailing_zeros());
        self.0.push((next, reading));
    }

    /// Commits the newest reading that all partitions have reached as the consistent cut. Returns
    /// the version of that consistent cut and the reading, or `None` if there is no such reading.
    pub(crate) async fn commit_whole(
        &mut self,
        round: &Round<'_>,
    ) -> Result<Option<(u64, Reading)>, MirrorError> {
        for (_, reading) in &mut self.0 {
            reading.settle(round.cx, round.copy).await?;
        }
        let present = round.view.partitions;
        let is_whole = |reading: &Reading| {
            round.uncopied.is_empty()
                && present
                    .keys()
                    .all(|id| round.reach(*id, reading) == Reach::Reached)
        };
        let newest = self.0.iter().rposition(|(_, reading)| is_whole(reading));
        let Some((_, reading)) = newest.and_then(|newest| self.0.drain(..=newest).next_back())
        else {
            return Ok(None);
        };
        let next = |id, old: Bounds| match round.copy.partitions.get(&id) {
            _ if present.contains_key(&id) => reading.bounds(id, old),
            // The source no longer has this topic, so keep everything that was copied.
            Some(own) => Bounds {
                end: old.end.max(own.high_watermark),
                ..old
            },
            None => old,
        };
        Ok(Some((round.commit(reading.time, next).await?, reading)))
    }
}

/// Returns the new bounds of the topics in which `next` changes any.
pub(crate) fn changed_bounds(
    image: &Image,
    mirror: &str,
    next: impl Fn(PartitionId, Bounds) -> Bounds,
) -> Vec<(TopicId, Vec<Bounds>)> {
    let changed = image
        .topics_of_mirror(mirror)
        .filter_map(|(topic_id, topic)| {
            let ids = (0..).map(|index| PartitionId {
                topic_id,
                partition: PartitionIndex(index),
            });
            let bounds = Vec::from_iter(ids.zip(&topic.bounds).map(|(id, old)| next(id, *old)));
            (bounds != topic.bounds).then_some((topic_id, bounds))
        });
    changed.collect()
}

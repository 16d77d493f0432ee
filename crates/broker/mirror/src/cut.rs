//! Commits a reading as the cut of the whole mirror, once the copy has it (guarantee
//! `consistent-mirror`).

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

/// A cut that changes no offset is committed only this often.
const UNCHANGED_MS: u64 = 30_000;

/// What one round knows of both sides.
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

/// What keeps a partition from some readings, even if it has their records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// Its content is known to be the source's only if it is cut here or later.
    NotBefore(Offset),
    Stuck,
}

/// The readings since the last whole cut, oldest first, each with its number.
#[derive(Default)]
pub(crate) struct Readings(Vec<(u64, Reading)>);

impl Round<'_> {
    pub(crate) fn bounds(&self, id: PartitionId) -> Bounds {
        self.image.mirror_bounds(id).unwrap_or_default()
    }

    pub(crate) fn reach(&self, id: PartitionId, reading: &Reading) -> Reach {
        let least = match self.limits.get(&id) {
            Some(Limit::Stuck) => return Reach::Stuck,
            Some(Limit::NotBefore(offset)) => *offset,
            None => Offset::ZERO,
        };
        let bounds = self.bounds(id);
        let copy = self.copy;
        // The partition may have skipped a gap since the reading, or have gone ahead by itself.
        let end = reading
            .end(id)
            .filter(|end| bounds.start <= *end)
            .map(|end| end.max(bounds.end));
        if end.is_some_and(|end| {
            least <= end
                && copy.has(id, end, reading.ended_at)
                && !copy.is_compacted_beyond(id, end)
        }) {
            Reach::Reached
        } else if copy
            .partitions
            .get(&id)
            .is_some_and(|own| own.fault.is_some())
        {
            Reach::Stuck
        } else {
            Reach::Behind
        }
    }

    /// Commits new bounds, unless nothing would change. Returns the version of the cut.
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

    /// Adds the newest, and thins out the others to about one for each doubling of their age. So a
    /// partition finds one that it has reached, however far it lags.
    pub(crate) fn push(&mut self, reading: Reading) {
        let next = self.0.last().map_or(0, |(number, _)| number + 1);
        self.0
            .retain(|(number, _)| (next - number).ilog2() <= number.trailing_zeros());
        self.0.push((next, reading));
    }

    /// Commits the newest reading that all partitions have. Returns it, with the version of the cut.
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
            // Of a topic that the source no longer has, all that was copied stays.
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

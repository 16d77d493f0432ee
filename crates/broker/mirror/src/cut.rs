//! Finds offsets at which the source could have crashed, and commits them once the copy has them (P-65).
//!
//! The source's ends are read in the order of ADR 49: transactions, group offsets, records, and then
//! transactions again, with the schemas. Its coordinators cannot be paused, so a reading counts only
//! if no commit began or ended in between.

use tokio::time::Instant;

use ottla_coordinator::{SourceState, StateTopic};
use ottla_metadata::{Bounds, Image, Mirror, MirrorChange};
use ottla_types::{Offset, PartitionId, PartitionIndex, TopicId, WallClockMs};

use crate::{
    context::{Context, MirrorError},
    member,
    protocol::Snapshot,
    source::{Mark, Offsets, Partitions, Source, holds_schemas},
};

const READINGS_MAX: usize = 12;
/// A cut that changes no offset is committed only this often.
const UNCHANGED_MS: u64 = 30_000;

/// Readings that wait for the copy.
pub(crate) struct Candidate {
    pub(crate) time: WallClockMs,
    /// When its last reading ended.
    read_at: Instant,
    starts: Offsets,
    stables: Offsets,
    readings: Vec<Reading>,
}

struct Reading {
    ends: Offsets,
    /// The ends of the transaction log after the others were read.
    after: Offsets,
}

pub(crate) enum Verdict {
    /// The copy is behind it.
    Waiting,
    Useless,
    /// The cut with this version is the source's state at the reading.
    Committed {
        version: u64,
    },
}

impl Candidate {
    pub(crate) async fn read(
        cx: &Context,
        source: &Source,
        all: &Partitions,
    ) -> Result<Candidate, MirrorError> {
        let (image, time) = (cx.broker.image(), cx.broker.time().timestamp);
        let [mut transactions, mut groups, mut records, mut last] =
            [const { Partitions::new() }; 4];
        for (id, partition) in all {
            let step = match StateTopic::named(&partition.topic) {
                Some(StateTopic::Transactions) => &mut transactions,
                Some(_) => &mut groups,
                None if holds_schemas(&image, &partition.topic) => &mut last,
                None => &mut records,
            };
            step.insert(*id, partition.clone());
        }
        last.extend(transactions.clone());
        let mut candidate = Candidate {
            time,
            read_at: cx.now(),
            starts: source.offsets(all, Mark::Start).await?,
            stables: source.offsets(all, Mark::Stable).await?,
            readings: Vec::new(),
        };
        let mut before = source.offsets(&transactions, Mark::End).await?;
        for _ in 0..READINGS_MAX {
            let mut ends = source.offsets(&groups, Mark::End).await?;
            ends.extend(source.offsets(&records, Mark::End).await?);
            let mut after = source.offsets(&last, Mark::End).await?;
            ends.extend(after.iter().chain(&before));
            after.retain(|id, _| transactions.contains_key(id));
            let is_quiet = std::mem::replace(&mut before, after.clone()) == after;
            candidate.readings.push(Reading { ends, after });
            if is_quiet {
                break;
            }
        }
        candidate.read_at = cx.now();
        Ok(candidate)
    }

    /// Returns whether it was read for these partitions.
    pub(crate) fn fits(&self, all: &Partitions) -> bool {
        self.starts.keys().eq(all.keys())
    }

    /// Commits the last reading that counts, if the copy has reached it. `replaces` is the version of the last cut.
    pub(crate) async fn commit(
        &self,
        cx: &Context,
        name: &str,
        mirror: &Mirror,
        replaces: u64,
        copy: &Snapshot,
    ) -> Result<Verdict, MirrorError> {
        let image = cx.broker.image();
        // A partition without transactions may have gone ahead by itself.
        let not_before_cut =
            |id, end: Offset| end.max(image.mirror_bounds(id).unwrap_or_default().end);
        let has = |(&id, &end)| copy.has(id, not_before_cut(id, end), self.read_at);
        if !(self.readings.iter()).all(|reading| reading.ends.iter().chain(&reading.after).all(has))
        {
            return Ok(Verdict::Waiting);
        }
        for reading in self.readings.iter().rev() {
            let is_compacted = |(&id, &end)| copy.is_compacted_beyond(id, not_before_cut(id, end));
            if reading.ends.iter().any(is_compacted) || has_commit(cx, reading).await? {
                continue;
            }
            let bounds = changed_bounds(&image, name, |id, old| Bounds {
                start: self
                    .starts
                    .get(&id)
                    .map_or(old.start, |start| old.start.max(*start)),
                stable: self
                    .stables
                    .get(&id)
                    .map_or(old.stable, |stable| old.stable.max(*stable)),
                // Of a topic that the source no longer has, all that was copied stays.
                end: (reading.ends.get(&id))
                    .or(copy.partitions.get(&id).map(|own| &own.high_watermark))
                    .map_or(old.end, |end| old.end.max(*end)),
            });
            let time = Some(self.time);
            let last = image.mirror_cut(name).time;
            if !bounds.is_empty()
                || last.is_none_or(|last| last.0.abs_diff(self.time.0) > UNCHANGED_MS)
            {
                cx.change(
                    name,
                    mirror,
                    MirrorChange::Cut {
                        replaces,
                        time,
                        bounds,
                    },
                )
                .await?;
                return Ok(Verdict::Committed {
                    version: replaces + 1,
                });
            }
            return Ok(Verdict::Committed { version: replaces });
        }
        Ok(Verdict::Useless)
    }
}

async fn has_commit(cx: &Context, reading: &Reading) -> Result<bool, MirrorError> {
    let mut found = false;
    for (&id, &after) in &reading.after {
        let before = reading.ends.get(&id).copied().unwrap_or_default();
        let visit = |header: &_, batch: &[u8]| {
            let states = SourceState::transactions_in(header, batch)
                .map_err(|error| unreadable(StateTopic::Transactions, &error))?;
            found |= states
                .iter()
                .any(|transaction| transaction.state.decision() == Some(true));
            Ok(())
        };
        member::scan(cx, id, before..after, visit).await?;
        if found {
            break;
        }
    }
    Ok(found)
}

pub(crate) fn unreadable(topic: StateTopic, error: &dyn std::error::Error) -> MirrorError {
    MirrorError::Refused(format!(
        "cannot read the source's {}: {error}",
        topic.name()
    ))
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

//! Moves the cut of partitions without transactions while the cut of the whole mirror waits (P-65).
//!
//! # Invariants
//! * A partition moves only if the source's transaction log has not named it since the last whole cut,
//!   as of a time at which the copy already had the records. So no transaction is split.
//! * The schemas move at least as far as they were at that time.
//! * Groups, log starts and other compacted topics wait for a whole cut. Applications keep their
//!   positions there, which must not be ahead of what they have produced.

use std::collections::BTreeSet;

use tokio::time::Instant;

use ottla_coordinator::{SourceState, StateTopic};
use ottla_metadata::{Bounds, Image};
use ottla_types::{PartitionId, TopicId};

use crate::{
    context::{Context, MirrorError},
    cut::{changed_bounds, unreadable},
    groups::partitions_of,
    member,
    protocol::Snapshot,
    source::{Mark, Offsets, Partitions, holds_schemas, is_data},
    topics::SourceView,
};

/// Valid from one whole cut, or change of the mirror's topics, to the next.
pub(crate) struct Independent {
    /// The partitions that have taken part in a transaction.
    tied: BTreeSet<PartitionId>,
    /// How far the transaction log was searched for those, if beyond the cut.
    searched: Offsets,
    step: Option<Step>,
}

/// Ends that wait until the copy has what their records may depend on.
struct Step {
    copied: Offsets,
    /// The source's ends of the transaction log and the schemas, which were read after `copied`.
    needed: Offsets,
    read_at: Instant,
}

impl Independent {
    /// `state` must be that of the last cut.
    pub(crate) fn new(image: &Image, state: &SourceState) -> Independent {
        let tied = state
            .transactions
            .values()
            .flat_map(|transaction| partitions_of(image, transaction));
        Independent {
            tied: tied.collect(),
            searched: Offsets::new(),
            step: None,
        }
    }

    /// Returns the new bounds of the topics that can move, and begins the next step.
    pub(crate) async fn advance(
        &mut self,
        cx: &Context,
        name: &str,
        view: SourceView<'_>,
        copy: &Snapshot,
    ) -> Result<Vec<(TopicId, Vec<Bounds>)>, MirrorError> {
        let (image, mut bounds) = (cx.broker.image(), Vec::new());
        let Some(needed) = dependencies(&image, view) else {
            self.step = None;
            return Ok(bounds);
        };
        if let Some(step) = self
            .step
            .take()
            .filter(|step| step.needed.keys().eq(needed.keys()))
        {
            if !step
                .needed
                .iter()
                .all(|(id, end)| copy.has(*id, *end, step.read_at))
            {
                self.step = Some(step);
                return Ok(bounds);
            }
            let ends = self.ends(cx, &image, view.partitions, copy, step).await?;
            bounds = changed_bounds(&image, name, |id, old| match ends.get(&id) {
                Some(&end) if end > old.end => Bounds {
                    stable: end,
                    end,
                    ..old
                },
                Some(_) | None => old,
            });
        }
        self.step = Some(Step {
            copied: copy
                .partitions
                .values()
                .map(|own| (own.id, own.high_watermark))
                .collect(),
            needed: view.source.offsets(&needed, Mark::End).await?,
            read_at: cx.now(),
        });
        Ok(bounds)
    }

    /// Returns the ends to which partitions may move, once the copy has what `step` needs.
    async fn ends(
        &mut self,
        cx: &Context,
        image: &Image,
        all: &Partitions,
        copy: &Snapshot,
        step: Step,
    ) -> Result<Offsets, MirrorError> {
        let holds_records = |id: &PartitionId| {
            all.get(id)
                .is_some_and(|partition| is_data(&partition.topic))
        };
        let cut = |id| image.mirror_bounds(id).unwrap_or_default().end;
        let (schemas, transactions): (Offsets, Offsets) = step
            .needed
            .into_iter()
            .partition(|(id, _)| holds_records(id));
        for (id, end) in transactions {
            let start = self.searched.get(&id).copied().unwrap_or(cut(id));
            // Compaction removes the records that name a transaction's partitions.
            if copy.is_compacted_beyond(id, start) {
                return Ok(Offsets::new());
            }
            let visit = |header: &_, batch: &[u8]| {
                let found = SourceState::transactions_in(header, batch)
                    .map_err(|error| unreadable(StateTopic::Transactions, &error))?;
                self.tied.extend(
                    found
                        .iter()
                        .flat_map(|transaction| partitions_of(image, transaction)),
                );
                Ok(())
            };
            member::scan(cx, id, start..end, visit).await?;
            self.searched.insert(id, end.max(start));
        }
        let mut ends = step.copied;
        ends.retain(|id, _| {
            all.get(id).is_some_and(|partition| {
                cx.broker
                    .topic_settings(image, &partition.topic)
                    .log
                    .compaction
                    .is_none()
            })
        });
        ends.extend(&schemas);
        ends.retain(|id, end| {
            holds_records(id)
                && !self.tied.contains(id)
                && copy.is_continued(*id, *end)
                && !copy.is_compacted_beyond(*id, *end)
        });
        if !schemas
            .iter()
            .all(|(id, end)| *end <= cut(*id) || ends.contains_key(id))
        {
            ends.clear();
        }
        Ok(ends)
    }
}

/// Returns the partitions of the transaction log and the schemas, unless one has no copy.
fn dependencies(image: &Image, view: SourceView<'_>) -> Option<Partitions> {
    let is_needed = |name: &str| match StateTopic::named(name) {
        Some(topic) => topic == StateTopic::Transactions,
        // Schemas are never copied if this cluster has its own.
        None => {
            holds_schemas(image, name)
                && image
                    .topic_ids
                    .get(name)
                    .is_none_or(|id| image.mirrored.contains_key(id))
        }
    };
    let mut copies = view.partitions.clone();
    copies.retain(|_, partition| is_needed(&partition.topic));
    let listed = view
        .listing
        .topics
        .iter()
        .filter(|(name, _)| is_needed(name));
    (listed
        .map(|(_, topic)| topic.partitions.len())
        .sum::<usize>()
        == copies.len())
    .then_some(copies)
}

//! Advances the consistent cut of some partitions while other partitions keep the whole mirror from
//! advancing (guarantee `consistent-mirror`).
//!
//! [`Ties`] decides which partitions may advance. The time of the consistent cut and the log start
//! offsets do not change, because they must also be valid for the partitions and groups that stay
//! behind.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use ottla_client::TopicPartition;
use ottla_coordinator::{
    Inputs, SourceState, StateTopic,
    cut::{Advance, Candidate, Reach, Step, Ties, Transactions},
    partition_for_group,
    transaction::TxnMetadata,
};
use ottla_metadata::Bounds;
use ottla_records::batches;
use ottla_types::{Offset, PartitionId, PartitionIndex, WallClockMs};

use crate::{
    context::MirrorError,
    cut::{Readings, Round},
    member,
    reading::Reading,
    source::{Offsets, step_of},
};

/// How long one round may scan partitions for their first transactional batch.
const SCAN_TIME: Duration = Duration::from_secs(1);

/// The transactions and group offsets seen since the last consistent cut of the whole mirror. They
/// determine which partitions must advance together.
#[derive(Default)]
pub(crate) struct PartialCuts {
    ties: Ties<TopicPartition>,
    /// How far each coordinator partition has been searched, if that is beyond the consistent cut.
    searched: Offsets,
    /// The partitions that cannot advance because their next batch belongs to a transaction that
    /// `ties` does not know.
    at_transaction: BTreeSet<PartitionId>,
}

impl PartialCuts {
    /// Starts from `state`, which must be the source's coordinator state at the round's consistent
    /// cut.
    pub(crate) fn new(round: &Round<'_>, state: &SourceState) -> PartialCuts {
        let mut cuts = PartialCuts::default();
        let name = StateTopic::Transactions.name();
        let count = round
            .view
            .listing
            .topics
            .get(name)
            .and_then(|topic| topic.partitions.len().try_into().ok());
        for (id, transaction) in &state.transactions {
            let log = TopicPartition::new(
                name,
                partition_for_group(id, count.unwrap_or(1).max(1)).get(),
            );
            cuts.add(round, &log, transaction);
        }
        cuts
    }

    /// Advances each partition's consistent cut to the newest reading that its transactions allow.
    /// `time` is the time of the last consistent cut of the whole mirror.
    pub(crate) async fn commit(
        &mut self,
        round: &Round<'_>,
        readings: &Readings,
        time: WallClockMs,
    ) -> Result<(), MirrorError> {
        let mut next = BTreeMap::<PartitionId, Bounds>::new();
        let mut unscanned = Offsets::new();
        for reading in readings.iter() {
            let Some(transactions) = self.search(round, reading).await? else {
                continue;
            };
            let candidates = candidates(round, reading);
            let plan = self.ties.plan(&candidates, transactions);
            for (&id, partition) in round.view.partitions {
                let bounds = next.entry(id).or_insert_with(|| round.bounds(id));
                match (plan[partition], copied_end(round, id, reading)) {
                    (Advance::ToReading, _) => {
                        *bounds = Bounds {
                            start: bounds.start,
                            ..reading.bounds(id, *bounds)
                        }
                    }
                    (Advance::Partway, Some(end)) => extend(bounds, end),
                    (Advance::ToFirstTransaction, Some(end)) => {
                        unscanned.insert(id, end);
                    }
                    _ => {}
                }
            }
        }
        self.scan(round, unscanned, &mut next).await;
        round
            .commit(time, |id, old| next.get(&id).copied().unwrap_or(old))
            .await
            .map(drop)
    }

    /// Adds the source's transactions up to `reading` to `ties`. Returns `None` if the copy of the
    /// transaction log has not reached the reading yet.
    async fn search(
        &mut self,
        round: &Round<'_>,
        reading: &Reading,
    ) -> Result<Option<Transactions>, MirrorError> {
        let name = StateTopic::Transactions.name();
        let logs = Vec::from_iter(
            round
                .view
                .partitions
                .iter()
                .filter(|(_, partition)| &*partition.topic == name),
        );
        let from =
            |searched: &Offsets, id| searched.get(&id).copied().unwrap_or(round.bounds(id).end);
        // The transactions are unknown if the transaction log is stuck or was compacted, because
        // compaction removes the records that name a transaction's partitions.
        let is_lost = |id| {
            round.reach(id, reading) == Reach::Stuck
                || round.copy.is_compacted_beyond(id, from(&self.searched, id))
        };
        if round.uncopied.contains_key(name) || logs.iter().any(|(id, _)| is_lost(**id)) {
            return Ok(Some(Transactions::Unknown));
        }
        for (&id, log) in logs {
            let Some(end) = reading
                .transactions_end(id)
                .filter(|end| round.copy.is_continued(id, *end))
            else {
                return Ok(None);
            };
            let start = from(&self.searched, id);
            member::scan_transactions(round.cx, id, start..end, |transaction| {
                self.add(round, log, transaction)
            })
            .await?;
            self.searched.insert(id, end.max(start));
        }
        self.search_groups(round, reading).await?;
        Ok(Some(Transactions::Known))
    }

    /// Adds the groups' offset commits up to `reading` to `ties`, from the coordinator partitions
    /// whose copy has reached the reading.
    async fn search_groups(
        &mut self,
        round: &Round<'_>,
        reading: &Reading,
    ) -> Result<(), MirrorError> {
        let find = |topic: &str, index: PartitionIndex| {
            round
                .view
                .source
                .selects(topic)
                .then(|| TopicPartition::new(topic, index.get()))
        };
        for (&id, log) in round.view.partitions {
            let topic = StateTopic::named(&log.topic).filter(|topic| {
                *topic != StateTopic::Transactions && round.reach(id, reading) == Reach::Reached
            });
            let Some((topic, end)) = topic.zip(reading.end(id)) else {
                continue;
            };
            let searched = self.searched.entry(id).or_insert(round.bounds(id).end);
            if round.copy.is_compacted_beyond(id, *searched) {
                self.ties.add_positions(log, Inputs::Unknown, find);
                continue;
            }
            let visit = |header: &_, batch: &[u8]| {
                let inputs = SourceState::inputs_in(topic, header, batch)
                    .map_err(|error| MirrorError::unreadable(topic, &error))?;
                self.ties.add_positions(log, inputs, find);
                Ok(())
            };
            member::scan(round.cx, id, *searched..end, visit).await?;
            *searched = end.max(*searched);
        }
        Ok(())
    }

    fn add(&mut self, round: &Round<'_>, log: &TopicPartition, transaction: &TxnMetadata) {
        let selected = transaction
            .partition_names()
            .filter(|(topic, _)| round.view.source.selects(topic));
        self.ties.add_transaction(
            log,
            selected.map(|(topic, index)| TopicPartition::new(topic, index.get())),
        );
    }

    /// Advances each partition's bounds in `next` towards its offset in `ends`, up to its first
    /// transactional batch. Partitions are scanned round-robin.
    async fn scan(
        &mut self,
        round: &Round<'_>,
        ends: Offsets,
        next: &mut BTreeMap<PartitionId, Bounds>,
    ) {
        let mut turns = VecDeque::from_iter(ends);
        // Start with the partitions that are furthest behind, because the time may run out before
        // all are scanned.
        turns
            .make_contiguous()
            .sort_by_key(|(id, end)| next[id].end.since(*end));
        let deadline = round.cx.now() + SCAN_TIME;
        while let Some((id, end)) = turns.pop_front().filter(|_| round.cx.now() < deadline) {
            let Some(bounds) = next
                .get_mut(&id)
                .filter(|bounds| bounds.end < end && !self.at_transaction.contains(&id))
            else {
                continue;
            };
            let bytes = member::read_copy(round.cx, id, bounds.end..end)
                .await
                .unwrap_or_default();
            for (header, _) in batches(&bytes).map_while(Result::ok) {
                if header.attributes.is_transactional() {
                    self.at_transaction.insert(id);
                    break;
                }
                extend(bounds, header.next_offset());
            }
            turns.extend((!bytes.is_empty()).then_some((id, end)));
        }
    }
}

/// Describes each source partition that is to be copied, as input for [`Ties::plan`].
fn candidates(round: &Round<'_>, reading: &Reading) -> BTreeMap<TopicPartition, Candidate> {
    let present = round
        .view
        .partitions
        .iter()
        .map(|(id, partition)| (partition.clone(), round.reach(*id, reading)));
    let uncopied = round.uncopied.iter().flat_map(|(name, reach)| {
        round.view.listing.topics[name]
            .partitions
            .keys()
            .map(|index| (TopicPartition::new(name.as_str(), *index), *reach))
    });
    let describe = |(partition, reach): (TopicPartition, Reach)| {
        let step = step_of(round.image, &partition.topic);
        let is_compacted = step == Step::Records
            && round
                .cx
                .broker
                .topic_settings(round.image, &partition.topic)
                .log
                .compaction
                .is_some();
        (
            partition,
            Candidate {
                step,
                is_compacted,
                reach,
            },
        )
    };
    uncopied.chain(present).map(describe).collect()
}

/// Returns the offset, at most the end in `reading`, up to which the copy has all of the source's
/// batches. `None` if the copy is faulty or was compacted beyond the consistent cut.
fn copied_end(round: &Round<'_>, id: PartitionId, reading: &Reading) -> Option<Offset> {
    let end = reading
        .end(id)?
        .min(round.copy.partitions.get(&id)?.high_watermark);
    (round.copy.is_continued(id, end) && !round.copy.is_compacted_beyond(id, round.bounds(id).end))
        .then_some(end)
}

/// Advances the end and the last stable offset of a partition that has no open transaction.
fn extend(bounds: &mut Bounds, end: Offset) {
    bounds.stable = end.max(bounds.stable);
    bounds.end = end.max(bounds.end);
}

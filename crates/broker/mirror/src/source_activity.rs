//! Finds the clients that still use the source after a promotion.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::TopicPartition;
use ottla_coordinator::{SourceState, StateTopic};
use ottla_metadata::{Image, Mirror};
use ottla_records::batches;
use ottla_types::{Offset, PartitionId, PartitionIndex};

use crate::{
    context::MirrorError,
    source::{Listing, OffsetKind, Partitions, Source, is_data},
};

const FETCH_BYTES: i32 = 1 << 20;
const GROUPS_MAX: usize = 100;

/// Tracks the offset commits that consumer groups have made on the source since the promotion.
#[derive(Default)]
pub(crate) struct SourceActivity {
    /// How far each partition of `__consumer_offsets` has been read.
    positions: BTreeMap<i32, Offset>,
    /// The groups that have committed an offset for a promoted topic on the source.
    groups: BTreeSet<String>,
}

impl SourceActivity {
    /// Adds to `problems` the records, topics and offset commits that exist only on the source.
    pub(crate) async fn report(
        &mut self,
        source: &Source,
        image: &Image,
        mirror: &Mirror,
        problems: &mut Vec<String>,
    ) -> Result<(), MirrorError> {
        let listing = source.list(&[]).await?;
        problems.extend(uncopied_writes(source, &listing, image, mirror).await?);
        let was_promoted = |id| mirror.promoted.contains(&id);
        let new = listing.topics.iter().filter(|(name, topic)| {
            is_data(name) && image.topic(name).is_none() && !topic.id.is_some_and(was_promoted)
        });
        problems.extend(
            new.map(|(name, _)| format!("the source has a topic {name} that was not promoted")),
        );
        let read = self.read_commits(source, &listing, image, mirror).await;
        problems.extend(self.groups.iter().map(|id| format!("a group has committed offsets on the source that were not copied before the promotion: {id}")));
        read
    }

    /// Reads the next batches of each partition of the source's `__consumer_offsets`, and notes the
    /// groups that commit offsets for promoted topics. Transactional offset commits are not tracked
    /// here, because the records that their transactions write are reported instead.
    async fn read_commits(
        &mut self,
        source: &Source,
        listing: &Listing,
        image: &Image,
        mirror: &Mirror,
    ) -> Result<(), MirrorError> {
        let name = StateTopic::Offsets.name();
        let Some(topic) = listing.topics.get(name) else {
            return Ok(());
        };
        let all = BTreeMap::from_iter(
            topic
                .partitions
                .keys()
                .map(|&index| (index, TopicPartition::new(name, index))),
        );
        let promoted = BTreeSet::from_iter(
            mirror
                .promoted
                .iter()
                .filter_map(|id| image.topic_name(*id)),
        );
        for (index, end) in source.offsets(&listing.led(&all), OffsetKind::End).await? {
            let copied = mirror
                .offsets_ends
                .get(index.unsigned_abs() as usize)
                .copied()
                .unwrap_or_default();
            let position = self.positions.entry(index).or_insert(copied);
            if *position >= end {
                continue;
            }
            let log = source
                .read(topic, &all[&index], *position, FETCH_BYTES)
                .await?;
            for (header, batch) in batches(&log.batches).map_while(Result::ok) {
                let mut state = SourceState::default();
                state
                    .apply(StateTopic::Offsets, &header, batch)
                    .map_err(|error| MirrorError::unreadable(StateTopic::Offsets, &error))?;
                *position = header.next_offset();
                let commits = state
                    .changed_offsets
                    .into_iter()
                    .filter(|(_, topic, _)| promoted.contains(topic.as_str()));
                self.groups.extend(
                    commits
                        .map(|(group_id, ..)| group_id)
                        .take(GROUPS_MAX - self.groups.len()),
                );
            }
        }
        Ok(())
    }
}

/// Returns a problem for each promoted topic that has records on the source which were not copied.
async fn uncopied_writes(
    source: &Source,
    listing: &Listing,
    image: &Image,
    mirror: &Mirror,
) -> Result<Vec<String>, MirrorError> {
    let mut all = Partitions::new();
    for topic in mirror.promoted.iter().filter_map(|id| image.topics.get(id)) {
        let theirs = listing
            .topics
            .get(&topic.name)
            .into_iter()
            .flat_map(|listed| listed.partitions.keys());
        for &index in theirs {
            let id = PartitionId {
                topic_id: topic.topic_id,
                partition: PartitionIndex(index),
            };
            all.insert(id, TopicPartition::new(topic.name.as_str(), index));
        }
    }
    let mut surplus = BTreeMap::<_, i64>::new();
    for (id, end) in source.offsets(&listing.led(&all), OffsetKind::End).await? {
        let copied = image
            .partition(id)
            .and_then(|record| Some(record.inherited().promotion.as_ref()?.bounds.end));
        *surplus.entry(id.topic_id).or_default() += end.since(copied.unwrap_or_default()).max(0);
    }
    let problems = surplus.into_iter().filter(|&(_, count)| count > 0).filter_map(|(id, count)| {
        let topic = image.topic_name(id)?;
        let (records, were) = if count == 1 { ("record", "was") } else { ("records", "were") };
        Some(format!("the source has {count} {records} in {topic} that {were} not copied before the promotion"))
    });
    Ok(problems.collect())
}

//! Resolves the group coordinator's topic lookups against the metadata image.

use ottla_coordinator::{Topics, Truncation};
use ottla_metadata::{Image, MirrorState, PromotionMode};
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

pub(super) struct ImageTopics<'a>(pub(super) &'a Image);

impl Topics for ImageTopics<'_> {
    fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.0.topic(name).map(|topic| topic.topic_id)
    }

    fn is_deleted(&self, _name: &str, topic_id: TopicId) -> bool {
        // The lookup in `topics` is much cheaper than that in `deleted_topics`, and is enough for
        // most offsets, whose topic still exists.
        !self.0.topics.contains_key(&topic_id) && self.0.deleted_topics.contains(&topic_id)
    }

    fn is_soft_deleted(&self, topic_id: TopicId) -> bool {
        self.0.soft_deleted_topics.contains_key(&topic_id)
    }

    fn truncation_between(
        &self,
        id: PartitionId,
        earlier: LeaderEpoch,
        later: LeaderEpoch,
    ) -> Truncation {
        // Leader epoch 0 marks an offset that was imported or reset. A mirrored partition never has
        // a leader in that epoch, so no truncation applies to such an offset.
        let Some(record) = self.0.partition(id).filter(|_| earlier > LeaderEpoch::ZERO) else {
            return Truncation::None;
        };
        match &record.inherited().promotion {
            Some(promotion) if (earlier..later).contains(&promotion.last_epoch) => {
                Truncation::At(promotion.bounds.end)
            }
            None if later > record.leader_epoch() && self.0.mirror_bounds(id).is_some() => {
                Truncation::Unknown
            }
            Some(_) | None => Truncation::None,
        }
    }

    fn pending_truncation(&self, name: &str, partition: PartitionIndex) -> Option<Offset> {
        let image = Some(self.0).filter(|image| !image.mirrored.is_empty())?;
        let topic_id = *image.topic_ids.get(name)?;
        let mirror = image.mirrors.get(&image.mirrored.get(&topic_id)?.mirror)?;
        let bounds = image.mirror_bounds(PartitionId {
            topic_id,
            partition,
        })?;
        (mirror.state == MirrorState::Promoting(PromotionMode::Forced)).then_some(bounds.end)
    }

    fn former_topic_id(&self, name: &str, partition: PartitionIndex) -> Option<TopicId> {
        self.0
            .topic(name)?
            .partitions
            .get(&partition)?
            .inherited()
            .former_topic_id
    }

    fn partition_count(&self, name: &str) -> i32 {
        let count = self.0.topic(name).map_or(0, |topic| topic.partitions.len());
        count.try_into().unwrap_or(i32::MAX)
    }

    fn topic_name(&self, topic_id: TopicId) -> Option<&str> {
        Some(&self.0.topics.get(&topic_id)?.name)
    }
}

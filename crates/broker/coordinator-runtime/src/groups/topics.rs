//! Resolves the group coordinator's topic lookups against the metadata image.

use ottla_coordinator::{Topics, Truncation};
use ottla_metadata::{Image, MirrorState, PromotionMode};
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};

/// The topics of a metadata image.
pub struct ImageTopics<'a>(pub &'a Image);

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

    fn clone_epoch(&self, id: PartitionId) -> LeaderEpoch {
        let last = self.0.clone_cuts_of(id).last();
        last.map_or(LeaderEpoch::ZERO, |cut| cut.last_epoch.next())
    }

    fn cloned_since(&self, id: PartitionId, since: LeaderEpoch) -> Truncation {
        let cuts = self.0.clone_cuts_of(id).iter();
        let later = cuts.filter(|cut| cut.last_epoch >= since);
        match later.map(|cut| cut.end).min() {
            None => Truncation::None,
            Some(None) => Truncation::Unknown,
            Some(Some(end)) => Truncation::At(end),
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

#[cfg(test)]
mod tests {
    use ottla_metadata::{CloneCut, Record};

    use super::*;

    #[test]
    fn a_position_is_limited_by_every_clone_that_was_made_after_it_was_stored() {
        let id = PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(9)).unwrap(),
            partition: PartitionIndex(0),
        };
        let mut image = Image::default();
        let mut cuts = Vec::new();
        let mut stored = Vec::new();
        let mut clone = |last_epoch, end: Option<i64>| {
            stored.push(ImageTopics(&image).clone_epoch(id));
            cuts.push(CloneCut {
                last_epoch: LeaderEpoch::saturating(last_epoch),
                end: end.map(Offset::saturating),
            });
            image.apply(&Record::CloneCuts(id, cuts.clone()));
            let topics = ImageTopics(&image);
            let epochs = stored.iter().copied().chain([topics.clone_epoch(id)]);
            Vec::from_iter(epochs.map(|epoch| topics.cloned_since(id, epoch)))
        };
        let at = |end| Truncation::At(Offset::saturating(end));
        assert_eq!(clone(0, Some(20)), [at(20), Truncation::None]);
        assert_eq!(clone(200, Some(50)), [at(20), at(50), Truncation::None]);
        assert_eq!(clone(300, None)[..3], [Truncation::Unknown; 3]);
    }
}

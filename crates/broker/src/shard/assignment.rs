//! Applies metadata updates to the set of partitions that a shard hosts.

use std::{collections::BTreeSet, sync::Arc};

use ottla_metadata::{Changed, Image};
use ottla_types::PartitionId;

use super::Shard;
use crate::{
    mailbox::{RecoveredLog, shard_of},
    partition::{Now, Partition},
    settings::Settings,
};

impl Shard {
    pub(super) fn on_image(&mut self, now: Now, settings: Arc<Settings>, changed: &Changed) {
        let image = Arc::clone(&settings.image);
        (self.image, self.settings) = (Arc::clone(&image), settings);
        let throttle = &self.env.peers.throttle;
        throttle.configure(&self.settings, self.env.config.broker_id);
        let mut ids: BTreeSet<PartitionId> = BTreeSet::new();
        if changed.all || changed.configs {
            self.env.cleaner.configure(self.settings.cleaner);
            let assigned = image
                .partitions()
                .filter(|(_, record)| record.replicas.contains(&self.env.config.broker_id));
            ids.extend(assigned.map(|(id, _)| id).filter(|id| self.owns(*id)));
            ids.extend(self.partitions.keys());
        } else {
            ids.extend(
                changed
                    .partitions
                    .iter()
                    .copied()
                    .filter(|id| self.owns(*id)),
            );
            if changed.brokers || !changed.removed_topics.is_empty() {
                let is_affected = |id: &&PartitionId| {
                    changed.brokers || changed.removed_topics.contains(&id.topic_id)
                };
                ids.extend(self.partitions.keys().filter(is_affected));
            }
        }
        // Process deleted partitions first, because a re-created topic reuses their directory names
        //
        let (existing, deleted): (Vec<_>, Vec<_>) = ids
            .into_iter()
            .partition(|id| image.partition(*id).is_some());
        for ids in [deleted, existing] {
            self.assign(now, &image, &ids, changed.all || changed.configs);
        }
        self.publish_registry();
        self.retry_parked(now);
    }

    /// Creates, updates or deletes the given partitions to match the metadata image.
    pub(super) fn assign(
        &mut self,
        now: Now,
        image: &Arc<Image>,
        ids: &[PartitionId],
        configs: bool,
    ) {
        self.create_missing(now, image, ids);
        for id in ids {
            if self.is_assigned(image, *id) {
                self.record_readded(*id);
                let topic = image.topics.get(&id.topic_id).filter(|_| configs);
                let settings = topic.map(|topic| Arc::clone(self.settings.of(&topic.name)));
                self.with(*id, |partition, env| {
                    partition.on_image(env, now, image, settings);
                });
            } else {
                self.delete(now, *id);
            }
        }
        self.retain_logs();
        self.purge_deleted();
    }

    pub(super) fn adopt(&mut self, disk: usize, recovered: RecoveredLog) {
        let id = recovered.id;
        let settings = Arc::clone(self.settings.of(&recovered.topic));
        let metrics = self.registry.topic_metrics(&recovered.topic);
        let mut partition = Partition::new(
            &self.env,
            Arc::clone(&self.disks[disk]),
            recovered,
            settings,
            self.first_subscription,
            metrics,
        );
        partition.claim_rejected(self.now(), &mut self.unclaimed);
        self.added.push(Arc::clone(partition.handle()));
        self.partitions.insert(id, Box::new(partition));
    }

    pub(super) fn publish_registry(&mut self) {
        let added = std::mem::take(&mut self.added);
        let removed = std::mem::take(&mut self.removed);
        self.registry.change(&added, &removed);
    }

    pub(super) fn is_assigned(&self, image: &Image, id: PartitionId) -> bool {
        image
            .partition(id)
            .is_some_and(|record| record.replicas.contains(&self.env.config.broker_id))
    }

    fn owns(&self, id: PartitionId) -> bool {
        shard_of(id, self.shards) == self.number
    }
}

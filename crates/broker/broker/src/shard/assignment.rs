//! Applies metadata updates to the set of partitions that a shard hosts.

use std::sync::{Arc, atomic::Ordering};

use ottla_metadata::{Changed, DiskFault, Image, PartitionRecord};
use ottla_partition::{Now, Partition, RecoveredLog};
use ottla_replication::slot::{Expectations, Placement};
use ottla_types::{PartitionId, PartitionIndex, SubscriptionId, TopicId};

use super::Shard;
use crate::{
    config::settings::Settings,
    disk::Disk,
    mailbox::{Member, group_of},
};

impl Shard {
    pub(super) fn on_image(&mut self, now: Now, settings: Arc<Settings>, changed: &Changed) {
        let image = Arc::clone(&settings.image);
        self.image = Arc::clone(&image);
        let before = std::mem::replace(&mut self.settings, Arc::clone(&settings));
        let throttle = &self.env.peers.throttle;
        throttle.configure(&self.settings, changed, self.env.config.broker_id);
        if changed.all || changed.configs {
            self.env.cleaner.configure(self.settings.cleaner);
        }
        let reconfigured = match (changed.all, changed.configs) {
            (true, _) => None,
            (false, true) => settings.changed_topics(&before),
            (false, false) => Some(Vec::new()),
        };
        let mut ids: Vec<PartitionId> = Vec::new();
        if let Some(topics) = reconfigured {
            let changed_ids = changed.partitions.iter().copied();
            ids.extend(changed_ids.filter(|id| self.owns(*id)));
            let topics = topics.iter().filter_map(|name| image.topic_ids.get(*name));
            for topic_id in topics.chain(&changed.removed_topics) {
                ids.extend(self.hosted_of(*topic_id));
            }
            if changed.brokers {
                let hosted = self.slots.hosted_ids(..);
                ids.extend(hosted.filter(|id| !self.follows_as_before(&before.image, *id)));
            }
        } else {
            let assigned = image.partitions_of(self.env.config.broker_id);
            ids.extend(assigned.map(|(id, _)| id).filter(|id| self.owns(*id)));
            ids.extend(self.slots.hosted_ids(..));
        }
        // `ids` consists of a few sorted runs, which the stable sort merges quickly.
        ids.sort();
        ids.dedup();
        // Process deleted partitions first, because a re-created topic reuses their directory names
        // (guarantee `epoch-fencing`).
        let (existing, deleted): (Vec<_>, Vec<_>) = ids
            .into_iter()
            .partition(|id| image.partition(*id).is_some());
        for ids in [deleted, existing] {
            self.assign(now, &image, &ids, changed.all || changed.configs);
        }
        self.publish_registry();
        self.retry_waiting_subscriptions(now);
    }

    /// Returns whether the replica is a follower, and the registrations of this broker and of its
    /// leader are unchanged since `before`. Such a replica can skip the update, because only a
    /// leader needs to know about the other brokers.
    fn follows_as_before(&self, before: &Image, id: PartitionId) -> bool {
        let local = self.env.config.broker_id;
        let is_same = |broker| before.brokers.get(&broker) == self.image.brokers.get(&broker);
        let leader = self.image.partition(id).and_then(|record| record.leader());
        leader.is_some_and(|leader| leader != local && is_same(leader) && is_same(local))
    }

    /// Creates, updates or deletes the given partitions to match the metadata image.
    pub(super) fn assign(
        &mut self,
        now: Now,
        image: &Arc<Image>,
        ids: &[PartitionId],
        configs: bool,
    ) {
        for id in ids {
            if !self.is_assigned(image, *id) {
                self.delete(now, *id, false);
            }
        }
        self.release_offline(now, image, ids);
        self.change_directories(now, ids);
        for id in ids {
            if self.is_assigned(image, *id) {
                let settings = Arc::clone(&self.settings);
                self.with(*id, |partition, env| {
                    super::update::apply(partition, env, now, &settings, configs);
                });
            }
            self.check_owner(*id);
        }
    }

    pub(super) fn adopt(&mut self, disk: usize, mut recovered: RecoveredLog) {
        self.env.mailbox.count_visit();
        let id = recovered.id;
        let settings = Arc::clone(&self.settings.of(&recovered.topic).for_replicas);
        self.env.replica_errors.clear(id);
        self.env.unopened_logs.remove(id);
        let (topic, metrics) = self.registry.topic(recovered.topic);
        recovered.topic = topic;
        let mut partition = Partition::new(
            &self.env,
            Arc::<Disk>::clone(&self.disks[disk]),
            recovered,
            settings,
            SubscriptionId(self.siblings.first_subscription.load(Ordering::Relaxed)),
            metrics,
        );
        partition.claim_rejected(self.now(), &mut self.unclaimed);
        self.added.push(Arc::clone(partition.handle()));
        self.ticks.wake(id, &mut partition);
        self.slots.on_opened(id, Box::new(partition));
    }

    pub(super) fn publish_registry(&mut self) {
        let added = std::mem::take(&mut self.added);
        let removed = std::mem::take(&mut self.removed);
        self.registry.change(&added, &removed);
    }

    pub(super) fn is_assigned(&self, image: &Image, id: PartitionId) -> bool {
        image
            .partition(id)
            .is_some_and(|record| record.replicas().contains(&self.env.config.broker_id))
    }

    /// Returns what the current metadata says about this broker's replica.
    pub(super) fn placement(&self, id: PartitionId) -> Placement {
        let image = &self.image;
        let broker_id = self.env.config.broker_id;
        let record = image.partition(id);
        if let Some(record) = record.filter(|record| record.replicas().contains(&broker_id)) {
            Placement::Assigned(Expectations {
                must_be_complete: self.must_be_complete(id),
                is_offline: record.is_offline_on(broker_id) && !self.has_undeleted_log(id, record),
            })
        } else if image.soft_deleted_topics.contains_key(&id.topic_id) {
            Placement::SoftDeleted
        } else if image.deleted_topics.contains(&id.topic_id) {
            Placement::Deleted
        } else {
            let removal = image.last_removal(id, broker_id);
            removal.map_or(Placement::Unknown, Placement::Reassigned)
        }
    }

    /// Returns whether a disk that an offline replica waits for has its log, still under the name that a
    /// soft deletion gave it. Recovery has then not opened the log.
    fn has_undeleted_log(&self, id: PartitionId, record: &PartitionRecord) -> bool {
        let Some(DiskFault::Offline { directories, .. }) =
            record.disk_fault(self.env.config.broker_id)
        else {
            return false;
        };
        record.inherited().undeleted
            && self.disks.iter().any(|disk| {
                directories.contains(&disk.opened.directory_id)
                    && !disk.log_dir.failed()
                    && disk
                        .log_dir
                        .with_soft_deleted(|logs| logs.contains_key(&id))
            })
    }

    fn hosted_of(&self, topic_id: TopicId) -> impl Iterator<Item = PartitionId> {
        let id = |index| PartitionId {
            topic_id,
            partition: PartitionIndex(index),
        };
        self.slots.hosted_ids(id(0)..=id(i32::MAX))
    }

    pub(super) fn owns(&self, id: PartitionId) -> bool {
        let siblings = &self.siblings;
        match self.member {
            Member::Home => {
                group_of(id, siblings.count) == siblings.number
                    && siblings.group.owner(id) == Member::Home
            }
            // A disk's shard ignores partitions that are still being handed over or opened. They
            // get the latest metadata when that ends.
            Member::Disk(_) => self.slots.get(id).is_some(),
        }
    }
}

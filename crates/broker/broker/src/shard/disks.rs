//! A shard's part in running on several disks: failures and moves
//! (docs/internals/storage.md#several-disks).
//!
//! # Invariant
//! A replica on a failed disk stays hosted until the metadata marks it as offline, and no log is
//! created for a replica marked as offline. So an empty log never replaces a log that the cluster
//! relies on (guarantee `disk-failure-isolation`).

use std::sync::Arc;

use ottla_metadata::{BrokerRecord, Image};
use ottla_partition::Now;
use ottla_storage::DiskError;
use ottla_types::PartitionId;

use super::Shard;
use crate::{disk::Disk, mailbox::Switch};

impl Shard {
    pub(super) fn on_disk_failed(&mut self, disk: usize) {
        self.with_all(|partition, env| {
            if partition.disk().number() == disk {
                partition.fail(env, &DiskError::DirectoryFailed);
            }
        });
    }

    /// Forgets the replicas of failed disks that the controller has taken offline, so that they can
    /// be rebuilt on other disks.
    pub(super) fn release_offline(&mut self, now: Now, image: &Image, ids: &[PartitionId]) {
        let broker_id = self.env.config.broker_id;
        // Wait until the failed directory is no longer in the broker's registration. Until then, a
        // delayed disk report could bring its replicas back online in the metadata.
        let is_gone = |disk: &Disk| {
            let is_unlisted =
                |own: &BrokerRecord| !own.directory_ids.contains(&disk.opened.directory_id);
            disk.log_dir.failed() && image.broker(broker_id).is_some_and(is_unlisted)
        };
        if !self.disks.iter().any(|disk| is_gone(disk)) {
            return;
        }
        for id in ids {
            // The command that removed the directory from the registration also marked every
            // unopened replica as offline, so no further check is needed.
            if self
                .slots
                .unopened(*id)
                .is_some_and(|unopened| is_gone(&unopened.place.disk))
            {
                self.slots.on_gone(*id);
            }
            if self
                .slots
                .hosted(*id)
                .is_some_and(|partition| is_gone(&self.disks[partition.disk().number()]))
                && image
                    .partition(*id)
                    .is_some_and(|record| record.is_offline_on(broker_id))
            {
                self.delete(now, *id, false);
            }
        }
    }

    pub(super) fn on_switch(&mut self, now: Now, switch: Switch) {
        let Switch {
            id,
            target,
            mut copy,
            reply,
        } = switch;
        let target = Arc::clone(&self.disks[target]);
        let mut result = Ok(());
        self.with(id, |partition, env| {
            result = partition.move_to(env, now, target, &mut copy)
        });
        if self.slots.hosted(id).is_some() {
            self.check_owner(id);
        }
        let _ = reply.send((copy, result));
    }
}

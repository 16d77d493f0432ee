//! A shard's part in running on several disks: failures and moves (ADR 47).
//!
//! # Invariant
//! A replica on a failed disk stays hosted until the metadata marks it as offline, and no log is
//! created for a marked replica. So an empty log never takes the place of one that counts (P-60).

use std::sync::Arc;

use ottla_metadata::{BrokerRecord, Image};
use ottla_storage::DiskError;
use ottla_types::PartitionId;

use super::Shard;
use crate::{disk::Disk, mailbox::Switch, partition::Now};

impl Shard {
    pub(super) fn on_disk_failed(&mut self, disk: usize) {
        self.with_all(|partition, env| {
            if partition.disk().number == disk {
                partition.fail(env, &DiskError::DirectoryFailed);
            }
        });
    }

    /// Forgets the replicas of failed disks that the controller has taken offline, so that they can
    /// be rebuilt on other disks.
    pub(super) fn release_offline(&mut self, now: Now, image: &Image, ids: &[PartitionId]) {
        let broker_id = self.env.config.broker_id;
        // While a directory is registered, a delayed report could still end a mark.
        let is_gone = |disk: &Disk| {
            let is_unlisted =
                |own: &BrokerRecord| !own.directory_ids.contains(&disk.opened.directory_id);
            disk.log_dir.failed() && image.broker(broker_id).is_some_and(is_unlisted)
        };
        if !self.disks.iter().any(|disk| is_gone(disk)) {
            return;
        }
        for id in ids {
            // The command that unlisted the directory marked all replicas that were not open.
            if self.missing.get(id).is_some_and(|at| is_gone(&at.disk)) {
                self.missing.remove(id);
                self.retry_open_at.remove(id);
            }
            if self
                .partitions
                .get(id)
                .is_some_and(|partition| is_gone(partition.disk()))
                && image
                    .partition(*id)
                    .is_some_and(|record| record.is_offline_on(broker_id))
            {
                self.delete(now, *id, false);
            }
        }
    }

    /// Returns whether the replica's log may be on a disk that is gone.
    pub(super) fn awaits_disk(&self, image: &Image, id: PartitionId) -> bool {
        let is_marked = (image.partition(id))
            .is_some_and(|record| record.is_offline_on(self.env.config.broker_id));
        is_marked && !self.missing.contains_key(&id)
    }

    pub(super) fn on_switch(&mut self, now: Now, switch: Switch) {
        let Switch {
            id,
            target,
            mut copy,
            reply,
        } = switch;
        let (target, mut result) = (Arc::clone(&self.disks[target]), Ok(()));
        self.with(id, |partition, env| {
            result = partition.move_to(env, now, target, &mut copy)
        });
        let _ = reply.send((copy, result));
    }
}

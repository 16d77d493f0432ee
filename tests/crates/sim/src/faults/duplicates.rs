//! Simulates the operator who repairs a broker that refuses to start because two of its disks have
//! a copy of one partition (docs/internals/storage.md#several-disks).

use ottla_types::PartitionId;

use crate::{cluster::crashes::End, disks::Disk, params::MS, world::World};

impl World {
    /// Ends a broker that cannot start, as the server does. Returns whether it did.
    pub(crate) fn exit_on_start_error(&mut self, node: usize) -> bool {
        let broker = self.nodes[node].broker.as_ref();
        let Some(reason) = broker.and_then(|broker| broker.handle().start_error()) else {
            return false;
        };
        let id = self.nodes[node].id;
        self.trace
            .line(self.now, || format!("broker {id} does not start: {reason}"));
        self.end(node, End::Kill, 500 * MS);
        let all = Vec::from_iter(self.controllers.image().partitions().map(|(id, _)| id));
        for id in all {
            let name = format!(
                "{}-{}",
                self.controllers.topic_name(id).unwrap_or_default(),
                id.partition
            );
            if reason.starts_with(&format!("partition {name} is in several log directories")) {
                self.remove_other_copies(node, id, &name);
            }
        }
        true
    }

    /// Keeps the copy on the disk that has worked longest, because the replica was rebuilt there.
    fn remove_other_copies(&mut self, node: usize, id: PartitionId, name: &str) {
        if !self.params.mix.recovers_quorum() {
            let message = format!("the metadata does not show which copy of {id} is current");
            return self.violated("stale-disks-detected", message);
        }
        self.trace.reach("an operator removed an outdated copy");
        let files = |disk: &Disk| disk.files.paths(&disk.path.join(name));
        let mut holders = Vec::from_iter(&self.nodes[node].disks);
        holders.retain(|disk| !files(disk).is_empty());
        holders.sort_by_key(|disk| disk.failed_at);
        for disk in holders.into_iter().skip(1) {
            disk.remove_directory(&disk.path.join(name));
        }
    }
}

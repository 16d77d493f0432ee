//! DeleteRecords in the model: advancing, persisting and acknowledging log start offsets.

use ottla_types::BrokerId;

use super::{
    cluster::Cluster,
    node::{index, offset},
};

impl Cluster {
    /// Deletes a random prefix of the leader's committed records.
    pub(super) fn delete(&mut self, id: BrokerId) {
        let now = self.now;
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(leader) = node.replica.leader().filter(|_| node.up) else {
            return;
        };
        let deletable = index(leader.high_watermark()).saturating_sub(index(node.log_start));
        let to = offset(index(node.log_start) + self.rng.below(deletable + 1));
        node.move_log_start(to);
        node.deleting = node.deleting.max(Some(to));
        let mut effects = Vec::new();
        node.replica.on_log(now, node.marks(), &mut effects);
        self.perform(id, effects);
    }

    pub(super) fn persist_log_start(&mut self, id: BrokerId) {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.up && node.persisted_start != node.log_start {
            node.persisted_start = node.log_start;
            self.report(id);
            self.ack_deletion(id);
        }
    }

    /// Acknowledges the pending DeleteRecords once the low watermark has reached its offset.
    pub(super) fn ack_deletion(&mut self, id: BrokerId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(leader) = node.replica.leader() else {
            node.deleting = None;
            return;
        };
        let reached = leader.low_watermark(node.persisted_start);
        if let Some(deleting) = node.deleting.filter(|to| reached >= Some(*to)) {
            node.deleting = None;
            node.replica.on_low_watermark_acked(deleting);
            self.acked_deletion = self.acked_deletion.max(deleting);
        }
    }
}

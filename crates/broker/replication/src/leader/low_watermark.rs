//! The low watermark: the smallest log start offset among live replicas, which DeleteRecords waits
//! for.

use ottla_types::{BrokerId, Offset};

use super::{Leader, Stored};

impl Leader {
    /// Returns the smallest log start offset among the replicas that are in service or in the
    /// maximal ISR, or `None` until all have reported. `local` is the leader's persisted log start
    /// offset.
    pub fn low_watermark(&self, local: Offset) -> Option<Offset> {
        let others = self.replicas.iter().filter(|id| **id != self.local);
        let mut live = others.filter(|id| self.is_live(**id));
        live.try_fold(local, |lowest, id| {
            Some(lowest.min(self.reported(*id)?.log_start_offset?))
        })
    }

    /// Records a low watermark returned to a client. A replica with a lower log start offset can no
    /// longer join the ISR, because electing it would bring deleted records back.
    pub fn on_low_watermark_acked(&mut self, low_watermark: Offset) {
        self.acked_low_watermark = self.acked_low_watermark.max(low_watermark);
    }

    fn is_live(&self, broker: BrokerId) -> bool {
        let registered = self.registered.get(&broker);
        registered.is_some_and(|registered| registered.eligible) || self.isr.in_maximal(broker)
    }

    /// Returns whether the follower has applied every acknowledged DeleteRecords. A follower that
    /// reports no log start offset passes.
    pub(super) fn has_applied_deletions(&self, stored: Stored) -> bool {
        stored
            .log_start_offset
            .is_none_or(|start| start >= self.acked_low_watermark)
    }
}

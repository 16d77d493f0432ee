//! Checks that records are committed only by enough replicas, and that the whole ISR has them
//! (guarantees `acked-means-replicated`, `isr-completeness`, `leader-completeness`).

use ottla_invariants::Violation;
use ottla_metadata::PartitionRecord;
use ottla_types::{BrokerId, PartitionId};

use super::Checker;
use crate::state::replicas::{ReplicaState, facts_of};

impl Checker<'_> {
    /// Checks that the high watermark does not advance while the ISR is below
    /// `min.insync.replicas`.
    pub(super) fn check_min_isr(
        &mut self,
        node: usize,
        id: PartitionId,
        before: &ReplicaState,
        after: &ReplicaState,
    ) {
        let same_leadership =
            before.leads && after.leads && before.leader_epoch == after.leader_epoch;
        // If the leader skipped a partition epoch, it may have committed under an ISR that was
        // never observed here.
        let all_seen = after.partition_epoch <= before.partition_epoch + 1;
        let too_few = all_seen && before.isr.max(after.isr) < self.params.min_isr;
        // After a restart, retention can raise an outdated high watermark past records that were
        // already committed.
        let deleted_below = after.log_start.min(self.checks.committed.end(id));
        if same_leadership
            && too_few
            && after.high_watermark > before.high_watermark.max(deleted_below)
        {
            let from = before.high_watermark;
            let to = after.high_watermark;
            let isr = after.isr;
            let broker = node + 1;
            let message = format!("broker {broker} {id} commits {from}..{to} with {isr} in sync");
            self.violated("acked-means-replicated", message);
        }
    }

    /// Checks that the leader and every other ISR member hold all committed records, and with fsync
    /// have synced them (guarantees `leader-completeness`, `isr-completeness` and
    /// `acked-means-replicated`).
    pub(crate) fn check_members(&mut self, id: PartitionId) {
        let image = self.controllers.image();
        let Some(record) = image.partition(id) else {
            return;
        };
        if record.leader().is_none() && self.checks.losses.rewound.contains_key(&id) {
            return;
        }
        let mut found = Vec::new();
        let end = self.checks.committed.end(id);
        for (node, at) in self.nodes.iter().enumerate() {
            if !record.isr().contains(&at.id)
                || (record.is_offline_on(at.id) && record.leader().is_none())
            {
                continue;
            }
            let Some(seen) = self.checks.seen.get_mut(&(node, id)) else {
                continue;
            };
            let registered = image.broker(at.id).map(|broker| broker.epoch);
            let own = at
                .broker
                .as_ref()
                .and_then(|broker| broker.controller_client().broker_epoch());
            if own.is_none()
                || own != registered
                || at.incarnation != seen.incarnation
                || seen.unreadable
            {
                continue;
            }
            let facts = facts_of(seen, at.id, id);
            let leads = record.leader() == Some(at.id);
            let is_behind_bucket = record.possible_loss()
                && image
                    .remote_log(id)
                    .is_some_and(|log| log.end.get() > seen.log_end);
            if leads
                && !seen.leads
                && (self.checks.losses.rewound.contains_key(&id) || is_behind_bucket)
            {
                continue; // It skips to the end of the bucket when it takes the role.
            }
            if leads && seen.leads && seen.leader_epoch == record.leader_epoch().get() {
                let promises = &self.clients.promises;
                promises.led_from(id, seen.log_start, &mut found);
            }
            let statement = if leads {
                "leader-completeness"
            } else {
                "isr-completeness"
            };
            let floor = seen.verified_up_to;
            self.checks
                .committed
                .check_holds(statement, &facts, floor, &mut found);
            if !self.params.page && seen.flushed < end {
                found.push(Violation::new(
                    "acked-means-replicated",
                    format!(
                        "broker {} {id} has flushed up to {}, committed is {end}",
                        at.id, seen.flushed
                    ),
                ));
            }
            seen.verified_up_to = end;
        }
        self.found(found);
    }

    /// Checks that enough replicas, and enough in-sync replicas, remain when the balancer removes
    /// one (guarantee `safe-reassignment`).
    pub(super) fn check_move(
        &mut self,
        id: PartitionId,
        before: &PartitionRecord,
        after: &PartitionRecord,
    ) {
        let is_removed = |broker: &BrokerId| !after.replicas().contains(broker);
        if !before.balancing() || !before.replicas().iter().any(is_removed) {
            return;
        }
        self.trace.reach("a move of the balancer ended");
        // A replica that stays assigned can leave the ISR in the same command for an unrelated
        // reason.
        let removed = before
            .isr()
            .iter()
            .filter(|broker| is_removed(broker) && !before.adding_replicas().contains(broker))
            .count();
        let added = after
            .isr()
            .iter()
            .filter(|broker| {
                before.adding_replicas().contains(broker) || !before.isr().contains(broker)
            })
            .count();
        if after.replicas().len() < self.params.replicas
            || (removed > added && after.isr().len() < after.replicas().len())
        {
            self.violated(
                "safe-reassignment",
                format!("{id} went from {before:?} to {after:?}"),
            );
        }
    }
}

//! Checks that no replica truncates committed records, or is asked to (guarantee
//! `safe-truncation`).

use ottla_metadata::Command;
use ottla_types::PartitionId;

use super::Checker;
use crate::state::replicas::ReplicaState;

impl Checker<'_> {
    /// Checks a log that has become shorter while its broker was running.
    pub(super) fn check_truncation(
        &mut self,
        node: usize,
        id: PartitionId,
        before: &ReplicaState,
        after: &ReplicaState,
        has_rereplicated: bool,
    ) {
        if before.log_start == before.log_end {
            // An empty log was reset, so no records were lost. `isr-completeness` still applies if
            // it is in the ISR.
            self.trace.reach("an empty replica was reset");
        } else if after.log_end < before.high_watermark && self.is_corrupt(node, id) {
            self.trace.reach("a corrupt replica was reset");
        } else if after.log_end < before.high_watermark
            && !(has_rereplicated && self.may_rereplicate(node, id, before))
            && !(self.had_unclean_election(id)
                && self
                    .checks
                    .losses
                    .permits_truncation(id, node, after.leader_epoch))
        {
            let end = after.log_end;
            let mark = before.high_watermark;
            let message = format!(
                "broker {} {id} truncates to {end}, below high watermark {mark}",
                node + 1
            );
            self.violated("safe-truncation", message);
        }
    }

    fn had_unclean_election(&self, id: PartitionId) -> bool {
        self.controllers
            .image()
            .partition(id)
            .is_none_or(|record| record.last_unclean_epoch().is_some())
    }

    /// Returns whether a replica may discard its log because it has missed tombstones. An eligible
    /// leader replica (ELR) may not.
    pub(super) fn may_rereplicate(
        &self,
        node: usize,
        id: PartitionId,
        seen: &ReplicaState,
    ) -> bool {
        let record = self.controllers.image().partition(id);
        let broker = self.nodes[node].id;
        let is_eligible = record
            .is_some_and(|record| record.elr().contains(&broker) && !record.is_offline_on(broker));
        let compaction = self.checks.compaction.as_ref();
        !is_eligible
            && compaction
                .is_some_and(|compaction| compaction.originals.may_rereplicate(id, seen.log_end))
    }

    /// Checks that followers report a stale leader only after a log was rewound. Any other report
    /// is a false alarm or hides data loss.
    pub(crate) fn check_report(&mut self, command: &Command) {
        let Command::ReportStaleLeaders { partitions, .. } = command else {
            return;
        };
        self.trace.reach("a follower reported a stale leader");
        if partitions.iter().any(|(id, epoch)| {
            self.checks
                .losses
                .suspect_epochs
                .get(id)
                .is_none_or(|last| epoch.get() > *last)
        }) {
            self.violated(
                "safe-truncation",
                format!("a leader asked to truncate committed records: {command:?}"),
            );
        }
    }
}

//! Checks the metadata after each command, and each election in it.

use ottla_metadata::{Image, PartitionRecord, Record, violations_between};
use ottla_types::PartitionId;

use super::Checker;

impl Checker<'_> {
    /// Checks the metadata records of one command, and the image that results from them.
    pub(crate) fn check_metadata(&mut self, records: &[Record], before: &Image, after: &Image) {
        if records.iter().any(|record| record.since() > after.level()) {
            self.violated(
                "rollback-until-finalized",
                format!("{records:?} have a newer format"),
            );
        }
        let mut directories = after
            .brokers
            .values()
            .flat_map(|broker| &broker.directory_ids);
        if directories.any(|directory| after.decommissioned.contains_key(directory)) {
            self.violated(
                "safe-reassignment",
                "a decommissioned directory is registered".to_owned(),
            );
        }
        for message in after.violations() {
            self.violated("consistent-metadata", message);
        }
        for message in violations_between(before, after) {
            let named = ["unique-node-identity", "ids-never-reused"]
                .into_iter()
                .find(|id| message.starts_with(*id));
            self.violated(named.unwrap_or("ids-never-reused"), message);
        }
    }

    /// Checks a partition that a command has changed, and counts what has happened to it.
    pub(crate) fn check_transition(
        &mut self,
        id: PartitionId,
        before: &Image,
        record: &PartitionRecord,
    ) {
        let old = before.partition(id);
        let mut found = Vec::new();
        self.checks
            .watch
            .named(id, record.leader_epoch().get(), record.leader(), &mut found);
        self.found(found);
        let was_recovering = old
            .or(before.soft_deleted_partition(id))
            .is_some_and(|old| old.recovering());
        if record.recovering()
            && !was_recovering
            && !record.possible_loss()
            && !self.checks.losses.may_need_operator.contains(&id)
        {
            self.violated("leader-completeness", format!("{id} was elected uncleanly"));
        }
        let Some(old) = old else { return };
        self.check_move(id, old, record);
        if record.isr().len() < old.isr().len() {
            self.trace.reach("an isr shrank");
        } else if record.isr().len() > old.isr().len() {
            self.trace.reach("an isr grew");
        }
        if record.leader_epoch() != old.leader_epoch() {
            self.trace.reach("a leader was elected");
            if record
                .leader()
                .is_some_and(|leader| !old.isr().contains(&leader))
            {
                self.trace
                    .reach("a leader was elected from outside the isr");
            }
        }
        if record.leader().is_none() && old.leader().is_some() {
            self.trace.reach("a partition lost its leader");
        }
        if old.awaits_all_logs() && record.leader().is_some() {
            self.trace
                .reach("a leader was elected after a quorum recovery");
        }
        for broker in old.replicas() {
            if old.is_offline_on(*broker) && !record.is_offline_on(*broker) {
                self.trace
                    .reach(if record.rereplicating().contains(broker) {
                        "an offline replica was rebuilt"
                    } else {
                        "an offline replica was found"
                    });
            }
        }
        if old
            .log_comparison()
            .is_some_and(|log_comparison| record.leader() == Some(log_comparison.candidate))
        {
            self.trace.reach("a challenger was elected");
        }
        if !record.elr().is_empty() {
            self.trace.reach("eligible leader replicas existed");
        }
        if record.replicas() != old.replicas() {
            self.trace.reach("replicas were reassigned");
            // A replica that has missed an outage keeps its log when it is removed (guarantee
            // `safe-truncation`).
            self.checks.losses.may_have_strays |= old
                .uncompared()
                .iter()
                .any(|broker| !record.replicas().contains(broker));
        }
    }
}

//! Applies the reports of a challenge: see [`crate::elections::comparison`].

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId};

use super::Draft;
use crate::elections::{Electable, bump_epochs, comparison, elect, electable, lead, replace_isr};
use crate::{Comparison, Outcome, PartitionRecord, Record};

impl Draft<'_> {
    /// Begins or decides challenges. A report from another leader epoch changes nothing.
    pub(super) fn compare_logs(
        &mut self,
        reporter: BrokerId,
        broker_epoch: BrokerEpoch,
        reports: &[Comparison],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        if let Err(error) = self.current(reporter, broker_epoch) {
            return Outcome::Refused(error);
        }
        let electable = electable(self.image, live);
        for report in reports {
            if let Some(state) = self.after_comparison(reporter, report, &electable) {
                self.emit(Record::Partition {
                    id: report.id,
                    state,
                });
            }
        }
        Outcome::Done
    }

    fn after_comparison(
        &self,
        reporter: BrokerId,
        report: &Comparison,
        electable: &Electable,
    ) -> Option<PartitionRecord> {
        let before = self
            .image
            .partition(report.id)
            .filter(|record| record.leader_epoch == report.leader_epoch)?;
        let available = electable.for_partition(before);
        let is_electable = |id| available.brokers.contains(&id);
        let mut after = before.clone();
        let Some(challenge) = &before.challenge else {
            comparison::begin(&mut after, reporter, report.leader_log);
            let has_begun = comparison::is_pending(&mut after, is_electable);
            return bump_epochs(before, after).filter(|_| has_begun);
        };
        if reporter != challenge.leader {
            return None;
        }
        let rules = self
            .image
            .topic_rules(self.image.topic_name(report.id.topic_id)?);
        let min_isr = rules.min_isr_of(before);
        let is_won = comparison::is_pending(&mut after, is_electable)
            && report.leader_log == challenge.leader_log;
        after.challenge = None;
        if is_won {
            lead(&mut after, challenge.challenger);
            replace_isr(&mut after, vec![challenge.challenger], min_isr);
        }
        elect(
            &mut after,
            electable,
            min_isr,
            rules.unclean_leader_election,
        );
        bump_epochs(before, after)
    }
}

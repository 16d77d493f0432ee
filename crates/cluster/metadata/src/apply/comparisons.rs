//! Applies the reports with which a follower and its leader compare their logs after an outage. The
//! rules are in `partition/comparison.rs`.

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId};

use super::MetadataDelta;
use crate::elections::electable;
use crate::partition::ReplicaEvent;
use crate::{Comparison, Outcome};

impl MetadataDelta<'_> {
    /// Starts or decides a log comparison for each report. A report from another leader epoch
    /// changes nothing.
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
            let record = self.image.partition(report.id);
            if record.is_some_and(|record| record.leader_epoch() == report.leader_epoch) {
                let event = ReplicaEvent::Compared(report.leader_log);
                self.on_replica(report.id, reporter, event, &electable);
            }
        }
        Outcome::Done
    }
}

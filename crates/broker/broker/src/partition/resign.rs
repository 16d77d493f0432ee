//! Answers the requests that are pending when this replica's leadership ends.

use ottla_replication::lineage;
use ottla_types::{LeaderEpoch, Offset};

use super::{Now, Partition};
use crate::{api::ProduceError, completion::Resend};

impl Partition {
    /// Fails all pending requests, except the appended batches that a retry would store twice.
    pub(super) fn on_leadership_ended(&mut self, now: Now) {
        let mut undecided = std::mem::take(&mut self.produces.undecided);
        for batch in std::mem::take(&mut self.produces.waiting) {
            match batch.ticket.resend {
                Resend::Duplicates => undecided.push(batch, now.at),
                Resend::Harmless => self.produces.waiting.push_back(batch),
            }
        }
        self.abort_requests(&ProduceError::OutcomeUnknown);
        self.produces.undecided = undecided;
    }

    /// Answers those of the excepted batches whose outcome is now known.
    pub(super) fn decide_undecided(&mut self, now: Now) {
        if self.produces.undecided.is_empty() {
            return;
        }
        let mut undecided = std::mem::take(&mut self.produces.undecided);
        undecided.decide(now.at, self.replica.high_watermark(), |offset| {
            self.epoch_of_record(offset)
        });
        self.produces.undecided = undecided;
    }

    fn epoch_of_record(&self, offset: Offset) -> Option<LeaderEpoch> {
        let log = self.log.as_ref()?;
        let is_stored = (log.log_start_offset()..log.log_end_offset()).contains(&offset);
        lineage::epoch_at(&self.epochs, offset).filter(|_| is_stored)
    }
}

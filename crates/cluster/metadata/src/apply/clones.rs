//! Marks where a clone's own producers and records begin, and stores the brokers' reports of that.

use std::collections::BTreeSet;

use ottla_types::{PartitionId, ProducerId};

use super::MetadataDelta;
use crate::decision::Decision;
use crate::{CloneCut, CloneReport, Cloned, Outcome, Record};

const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// A clone skips as many producer ids as a hundred controller failovers would, because some logs may
/// have been copied later than the metadata.
const SKIPPED_PRODUCER_IDS: i64 = 1 << 43;

impl MetadataDelta<'_> {
    /// Separates the original's producer ids and leader epochs from the clone's. No partition may have
    /// a leader.
    pub(super) fn cut_from_original(&mut self) {
        if !Decision::CutCloneFromOriginal.applies_at(self.image.level()) {
            return;
        }
        let next = self.image.next_producer_id.get();
        let next = ProducerId(next.saturating_add(SKIPPED_PRODUCER_IDS));
        self.emit(Record::ProducerIds { next });
        let transactions = self.image.topic_ids.get(TRANSACTIONS_TOPIC);
        let ids = self.image.partitions().map(|(id, _)| id);
        let busy_coordinators =
            BTreeSet::from_iter(ids.filter(|id| Some(&id.topic_id) == transactions));
        self.emit(Record::Cloned(Cloned {
            first_producer_id: next,
            busy_coordinators,
        }));
        let soft_deleted = self.image.soft_deleted_topics.iter();
        let soft_deleted = soft_deleted.flat_map(|(&topic_id, topic)| {
            let records = topic.partitions.iter();
            records.map(move |(&partition, record)| {
                let id = PartitionId {
                    topic_id,
                    partition,
                };
                (id, record)
            })
        });
        // A mirrored log has its source's leader epochs, and is cut by its promotion.
        let own = self.image.partitions().chain(soft_deleted);
        let own = own.filter(|(id, _)| !self.image.mirrored.contains_key(&id.topic_id));
        for (id, last_epoch) in Vec::from_iter(own.map(|(id, record)| (id, record.leader_epoch())))
        {
            let mut cuts = self.image.clone_cuts_of(id).to_vec();
            cuts.push(CloneCut {
                last_epoch,
                end: None,
            });
            self.emit(Record::CloneCuts(id, cuts));
        }
    }

    pub(super) fn report_clone(&mut self, report: &CloneReport) -> Outcome {
        for &(id, found) in &report.cuts {
            let mut cuts = self.image.clone_cuts_of(id).to_vec();
            let mut open = cuts.iter_mut().filter(|cut| cut.end.is_none());
            if let Some(cut) = open.find(|cut| cut.last_epoch == found.last_epoch) {
                *cut = found;
                self.emit(Record::CloneCuts(id, cuts));
            }
        }
        if let Some(before) = self.image.cloned.clone() {
            let mut cloned = Cloned::clone(&before);
            for id in &report.coordinators {
                cloned.busy_coordinators.remove(id);
            }
            if cloned != *before {
                self.emit(Record::Cloned(cloned));
            }
        }
        Outcome::Done
    }
}

//! Importing stray directories as the logs of new partitions.
//!
//! # Invariants
//! * Only a partition created by the same command gets a stray: an import never replaces records.
//! * The broker with the stray directory is the first leader and the only ISR member, in a leader
//!   epoch above the stray log's. So no empty replica can be elected cleanly before it has copied
//!   the records.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use ottla_types::{BrokerId, LeaderEpoch, PartitionIndex};
use uuid::Uuid;

use super::MetadataDelta;
use crate::elections::startable;
use crate::partition::{Event, InheritEvent};
use crate::{CommandError, ImportTarget, Outcome, PartitionRecord, Record, StraySource};

/// The highest leader epoch accepted from an existing log. It leaves headroom for later elections.
pub(super) const LAST_EPOCH_MAX: i32 = i32::MAX / 2;

type Sources = BTreeMap<PartitionIndex, StraySource>;

/// Why strays cannot become the logs of new partitions. The text is part of the outcome.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    #[error("broker {0} is not in service")]
    BrokerNotInService(BrokerId),
    #[error("leader epoch {0} is too large")]
    EpochTooLarge(LeaderEpoch),
    #[error("stray {} is already imported", .0.simple())]
    AlreadyImported(Uuid),
    #[error("partition {0} is not created by this request")]
    NotCreated(PartitionIndex),
}

impl MetadataDelta<'_> {
    pub(super) fn import_strays(
        &mut self,
        target: &ImportTarget,
        sources: &Sources,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        // Run a normal creation on a copy of the image, then amend the new partition records.
        let mut scratch = self.image.clone();
        let mut plain = MetadataDelta::new(&mut scratch);
        let outcome = match target {
            ImportTarget::Topic(topic) => plain.create_topics(slice::from_ref(topic), live),
            ImportTarget::Partitions(added) if self.is_imported(&added.name, sources) => {
                Outcome::CreatedPartitions(vec![Ok(())])
            }
            ImportTarget::Partitions(added) => {
                plain.create_partitions(slice::from_ref(added), live)
            }
        };
        let mut records = plain.records;
        if records.is_empty() {
            return outcome; // The creation was rejected or is a retry.
        }
        if let Err(reason) = self.attach(&mut records, sources, live) {
            return Outcome::Refused(CommandError::InvalidRequest(reason.to_string()));
        }
        for record in records {
            self.emit(record);
        }
        // Skip producer ids: the imported logs may come from another cluster, whose producer ids
        // this cluster must not issue again (guarantee `ids-never-reused`).
        if let Some(source) = sources.values().next() {
            self.skip_producer_ids(source.stray_id);
        }
        outcome
    }

    fn is_imported(&self, topic: &str, sources: &Sources) -> bool {
        let origin = |index| {
            self.image
                .topic(topic)?
                .partitions
                .get(index)?
                .inherited()
                .imported_from
        };
        !sources.is_empty()
            && sources
                .iter()
                .all(|(index, source)| origin(index) == Some(source.stray_id))
    }

    fn attach(
        &self,
        records: &mut [Record],
        sources: &Sources,
        live: &BTreeSet<BrokerId>,
    ) -> Result<(), ImportError> {
        let startable = startable(self.image, live).brokers;
        let existing = self.image.partitions();
        let mut used: BTreeSet<Uuid> = existing
            .filter_map(|(_, state)| state.inherited().imported_from)
            .collect();
        let mut remaining = sources.clone();
        for record in records {
            let Record::Partition { id, state } = record else {
                continue;
            };
            let Some(source) = remaining.remove(&id.partition) else {
                continue;
            };
            if !startable.contains(&source.broker_id) {
                return Err(ImportError::BrokerNotInService(source.broker_id));
            }
            if source.last_epoch.get() > LAST_EPOCH_MAX {
                return Err(ImportError::EpochTooLarge(source.last_epoch));
            }
            if !used.insert(source.stray_id) {
                return Err(ImportError::AlreadyImported(source.stray_id));
            }
            self.lead_from(state, source);
        }
        match remaining.keys().next() {
            Some(index) => Err(ImportError::NotCreated(*index)),
            None => Ok(()),
        }
    }

    fn lead_from(&self, state: &mut PartitionRecord, source: StraySource) {
        let leader = source.broker_id;
        let rack = |id| self.image.broker(id).map(|broker| &broker.rack);
        // Replacing a replica in the leader's rack keeps the spread over racks.
        let replaced = state
            .replicas()
            .iter()
            .position(|id| *id == leader)
            .or_else(|| {
                state
                    .replicas()
                    .iter()
                    .position(|id| rack(*id) == rack(leader))
            });
        let event = InheritEvent::Imported {
            leader,
            replaces: replaced.unwrap_or(0),
            stray_id: source.stray_id,
            topic_id: source.topic_id,
            last_epoch: source.last_epoch,
        };
        if let Some(imported) = state.after(Event::Inherit(event)) {
            *state = imported;
        }
    }
}

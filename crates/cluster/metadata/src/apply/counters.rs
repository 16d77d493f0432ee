//! Producer ids and leader epochs, which are never issued twice (guarantee `ids-never-reused`).
//!
//! Controllers that were restored from a backup do not know which values they issued after the
//! backup, and a broker that has seen those values may be down. So the controllers skip a random
//! number of values. They skip producer ids whenever a controller becomes active. They skip leader
//! epochs, which have only 31 bits, only when a registering broker shows that the metadata is
//! outdated.

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, ProducerId};
use uuid::Uuid;

use super::{MetadataDelta, imports::LAST_EPOCH_MAX};
use crate::partition::Event;
use crate::{CommandError, Outcome, Record, Registration};

/// The number of producer ids in one allocated block (guarantee `ids-never-reused`).
pub const PRODUCER_ID_BLOCK: i32 = 1000;
/// The minimum number of producer id blocks in one random skip; the maximum is twice this. The
/// 63-bit ids last for about 90 million controller activations.
const SKIPPED_BLOCKS: u32 = 1 << 25;
/// The minimum number of leader epochs in one random skip; the maximum is twice this.
const SKIPPED_EPOCHS: u16 = 2 * LeaderEpoch::JUMP_MIN;

impl MetadataDelta<'_> {
    /// Returns whether the broker's log directory stores a newer broker epoch than the metadata
    /// has, which means that the controllers were restored from a backup.
    pub(super) fn is_ahead(&self, registration: &Registration) -> bool {
        let known = self.image.broker(registration.broker_id);
        known.is_some_and(|known| registration.directory_epoch.recorded > Some(known.epoch))
    }

    pub(super) fn skip_producer_ids(&mut self, random: Uuid) {
        let blocks = SKIPPED_BLOCKS + random.as_fields().0 % SKIPPED_BLOCKS;
        let skipped = i64::from(blocks) * i64::from(PRODUCER_ID_BLOCK);
        let next = ProducerId(self.image.next_producer_id.get().saturating_add(skipped));
        self.emit(Record::ProducerIds { next });
    }

    pub(super) fn skip_leader_epochs(&mut self, random: Uuid) {
        let skipped = i32::from(SKIPPED_EPOCHS + random.as_fields().1 % SKIPPED_EPOCHS);
        let all = self.image.partitions();
        let epochs: Vec<_> = all.map(|(id, state)| (id, state.leader_epoch())).collect();
        for (id, epoch) in epochs {
            self.raise_leader_epoch(id, epoch, skipped);
        }
    }

    fn raise_leader_epoch(&mut self, id: PartitionId, used: LeaderEpoch, skipped: i32) {
        if used.get() <= LAST_EPOCH_MAX {
            let epoch = LeaderEpoch::saturating(used.get() + skipped);
            self.transition(id, Event::LeaderEpochRaised(epoch));
        }
    }

    pub(super) fn advance_counters(
        &mut self,
        producer_id: Option<ProducerId>,
        leader_epochs: &[(PartitionId, LeaderEpoch)],
    ) -> Outcome {
        if let Some(used) = producer_id.filter(|used| *used >= self.image.next_producer_id) {
            // Skip a whole block: later ids may belong to producers that have not written to this
            // broker.
            let next = ProducerId(used.get().saturating_add(i64::from(PRODUCER_ID_BLOCK)));
            self.emit(Record::ProducerIds { next });
        }
        for &(id, used) in leader_epochs {
            let known = self.image.partition(id);
            if known.is_some_and(|known| known.leader_epoch() < used) {
                // Skip ahead, because other replicas may have seen later leader epochs than this
                // broker.
                self.raise_leader_epoch(id, used, SKIPPED_EPOCHS.into());
            }
        }
        Outcome::Done
    }

    pub(super) fn allocate_producer_ids(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
    ) -> Outcome {
        if self
            .image
            .broker(broker_id)
            .is_none_or(|broker| broker.epoch != broker_epoch)
        {
            return Outcome::Refused(CommandError::StaleBrokerEpoch);
        }
        let first = self.image.next_producer_id;
        let Some(next) = first.get().checked_add(i64::from(PRODUCER_ID_BLOCK)) else {
            let reason = "producer ids are exhausted".to_owned();
            return Outcome::Refused(CommandError::PolicyViolation(reason));
        };
        self.emit(Record::ProducerIds {
            next: ProducerId(next),
        });
        Outcome::ProducerIds {
            first,
            count: PRODUCER_ID_BLOCK,
        }
    }
}

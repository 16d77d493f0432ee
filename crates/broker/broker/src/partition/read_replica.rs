//! Tracks which followers serve consumers (KIP-392, ADR 46).
//!
//! A follower decides for itself, and sends that offer to its leader with each acknowledgement. The
//! leader redirects consumers only to followers that have made one.
//!
//! # Invariant
//! A follower serves consumers only while its leader has confirmed that their logs match (P-58).

use std::sync::Arc;

use ottla_metadata::{Image, PartitionRecord};
use ottla_types::{BrokerId, Offset};

use super::Partition;
use crate::env::Env;

/// Returns whether the metadata lets `broker` serve consumers as a follower: it is in sync and not
/// offline, and neither the replica nor the broker is leaving.
pub(super) fn may_serve(image: &Image, record: &PartitionRecord, broker: BrokerId) -> bool {
    record.isr().contains(&broker)
        && !record.is_offline_on(broker)
        && !record.removing_replicas().contains(&broker)
        && image.broker(broker).is_some_and(|own| own.in_service())
}

impl Partition {
    /// Updates this follower's offer, or this leader's list of offers, for the next view.
    pub(super) fn refresh_read_replicas(&mut self, env: &Env) {
        let serves_from = self.offer();
        if serves_from != self.read_replicas.serves_from {
            self.read_replicas.serves_from = serves_from;
            self.follower.ack_due = true;
            self.changes.view = true;
            self.changes.readable = true;
        }
        if !env.config.server.replication.is_rack_aware {
            return;
        }
        let offers = || {
            let sessions = self.leading.sessions.iter();
            sessions.filter_map(|(follower, session)| Some((*follower, session.serves_from?)))
        };
        if !offers().eq(self.read_replicas.offers().iter().copied()) {
            self.read_replicas.offers = Some(Arc::from_iter(offers()));
            self.changes.view = true;
        }
    }

    /// Returns the first offset that this replica serves as a follower, or `None` if consumers
    /// might wait in vain here.
    fn offer(&self) -> Option<Offset> {
        let is_current = self.metadata.may_serve && self.replica.follower()?.is_accepted();
        // Without its producer state, a log has no stable records for `read_committed`.
        let is_healthy = self.damage.report.is_none()
            && !self.follower.stalled
            && self.log.get().is_none_or(|log| log.has_producer_state());
        (is_current && is_healthy).then(|| self.replica.marks().log_start_offset)
    }
}

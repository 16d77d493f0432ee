//! What keeps this broker from doing its work, and whom it reaches, for health checks and metrics.
//!
//! # Invariant
//! Nothing here waits for a disk or a shard.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use ottla_metadata::{Impairment, detector::Reading};
use ottla_types::{BrokerId, Level};

use crate::handle::BrokerHandle;

impl BrokerHandle {
    /// Returns this broker's hangs and demotions, worst first.
    pub fn impairments(&self) -> Vec<Impairment> {
        let image = self.image();
        let own = image.broker(self.broker_id());
        let own = own.filter(|own| Some(own.epoch) == self.broker_epoch());
        let session_ms = self.shared.config.server.cluster.broker_session_timeout_ms;
        (self.vitals()).impairments(own.map_or(&[], |own| &own.demotions), session_ms)
    }

    /// Returns the index of the last image in which this broker or one of its disks was demoted, or zero.
    pub fn demoted_at(&self) -> u64 {
        self.shared.gauges.demoted_at.load(Ordering::SeqCst)
    }

    /// Returns a reading for each broker that this one should be pinging, even before the first ping.
    pub fn links(&self) -> BTreeMap<BrokerId, Reading> {
        let (image, own, measured) = (self.image(), self.broker_id(), self.vitals().links);
        let serves = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.in_service());
        if image.level() < Level::V2 || !serves(&own) {
            return BTreeMap::new();
        }
        let peers = image.brokers.keys().filter(|id| **id != own && serves(id));
        (peers.map(|id| (*id, measured.get(id).copied().unwrap_or_default()))).collect()
    }
}

//! Reports failing replicas, degradations and the reachability of other brokers, for health checks
//! and metrics.
//!
//! # Invariant
//! Nothing here waits for a disk or a shard.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use ottla_metadata::{Degradation, PartitionRecord, Saturation, detector::Reading};
use ottla_types::{BrokerId, PartitionId};

use crate::{handle::BrokerHandle, published::replica_errors::ReplicaError};

impl BrokerHandle {
    /// Returns up to `count_max` replicas that cannot open, write, replicate or serve their log.
    /// Each reason completes a sentence that starts with "broker 1", such as "cannot open the log".
    pub fn failing_replicas(&self, count_max: usize) -> Vec<(PartitionId, String)> {
        let mut errors = self.shared.replica_errors.all();
        let image = self.image();
        image
            .partitions_of(self.broker_id())
            .filter_map(|(id, record)| Some((id, self.failure_of(id, record, errors.remove(&id))?)))
            .take(count_max)
            .collect()
    }

    fn failure_of(
        &self,
        id: PartitionId,
        record: &PartitionRecord,
        error: Option<ReplicaError>,
    ) -> Option<String> {
        let view = self
            .shared
            .registry
            .get(id)
            .map(|handle| handle.view.load());
        let Some(view) = view.filter(|view| !view.failed) else {
            return Some(error?.reason);
        };
        if view.has_lost_records {
            return Some("cannot serve corrupt records that no other replica has".to_owned());
        }
        let leader = record.leader()?;
        if leader != self.broker_id() && record.isr().contains(&self.broker_id()) {
            return None;
        }
        let now = self.shared.clock.now();
        let is_current = |error: &ReplicaError| {
            error.log_end_offset == view.log_end_offset && error.is_recent(now)
        };
        if let Some(error) = error.filter(is_current) {
            return Some(error.reason);
        }
        let error = self.shared.fetchers.upgrade()?.persistent_error(leader)?;
        Some(format!("cannot replicate from broker {leader}: {error}"))
    }

    /// Returns this broker's hangs and demotions, worst first.
    pub fn degradations(&self) -> Vec<Degradation> {
        let image = self.image();
        let own = image.broker(self.broker_id());
        let own = own.filter(|own| Some(own.epoch) == self.broker_epoch());
        let session_ms = self.shared.config.server.cluster.broker_session_timeout_ms;
        self.probes()
            .degradations(own.map_or(&[], |own| &own.demotions), session_ms)
    }

    /// Returns the resources that are slow because of this broker's own load. Returns none while
    /// the broker is degraded.
    pub fn saturations(&self) -> Vec<Saturation> {
        let session_ms = self.shared.config.server.cluster.broker_session_timeout_ms;
        let settings = self
            .image()
            .detector_settings(Duration::from_millis(session_ms));
        let settings = settings.filter(|_| self.degradations().is_empty());
        let disks = self.shared.disks();
        let explain = |id| {
            let disk = disks.iter().find(|disk| disk.opened.directory_id == id);
            disk.map(|disk| (disk.slowest_volume(), disk.remedy()))
                .unwrap_or_default()
        };
        settings.map_or_else(Vec::new, |settings| {
            self.probes().saturations(settings, explain)
        })
    }

    /// Returns the index of the last image in which this broker or one of its disks was demoted, or
    /// zero.
    pub fn demoted_at(&self) -> u64 {
        self.shared.gauges.demoted_at.load(Ordering::SeqCst)
    }

    /// Returns the ping latency to each other broker in service, with an empty reading before the
    /// first ping. Returns nothing while this broker is not in service.
    pub fn links(&self) -> BTreeMap<BrokerId, Reading> {
        let image = self.image();
        let own = self.broker_id();
        let measured = self.probes().links;
        let serves = |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.in_service());
        if !serves(&own) {
            return BTreeMap::new();
        }
        let peers = image.brokers.keys().filter(|id| **id != own && serves(id));
        peers
            .map(|id| (*id, measured.get(id).copied().unwrap_or_default()))
            .collect()
    }
}

//! Metrics of a node's disk and network probes, and of the degradations found by them
//! (docs/internals/replication.md#slow-nodes).

use std::{fmt, time::Duration};

use prometheus_client::encoding::DescriptorEncoder;

use ottla_broker::BrokerHandle;
use ottla_controller::ControllerHandle;
use ottla_metadata::detector::{DiskReading, Reading};
use ottla_types::{BrokerId, DegradationKind, SaturatedResource};

use super::encode::gauge_family;

/// A node's readings for one scrape.
#[derive(Debug, Default)]
pub(crate) struct ProbeMetrics {
    /// The broker's current degradations; `None` on a node without a broker.
    pub(super) degradations: Option<Vec<DegradationKind>>,
    pub(super) saturated: Vec<SaturatedResource>,
    pub(super) disks: Vec<DiskReading>,
    pub(super) links: Vec<LinkReading>,
}

#[derive(Debug, Default)]
pub(super) struct LinkReading {
    role: &'static str,
    peer: String,
    reading: Reading,
}

impl ProbeMetrics {
    pub(crate) fn read(
        broker: Option<&BrokerHandle>,
        controller: Option<&ControllerHandle>,
    ) -> ProbeMetrics {
        let link = |role| {
            move |(peer, reading): (BrokerId, Reading)| LinkReading {
                role,
                peer: peer.to_string(),
                reading,
            }
        };
        let of_broker = broker.into_iter().flat_map(BrokerHandle::links);
        let of_controller = controller.into_iter().flat_map(ControllerHandle::links);
        let kinds = |broker: &BrokerHandle| {
            broker
                .degradations()
                .iter()
                .map(|found| found.kind)
                .collect()
        };
        ProbeMetrics {
            degradations: broker.map(kinds),
            saturated: broker
                .into_iter()
                .flat_map(BrokerHandle::saturations)
                .map(|found| found.resource)
                .collect(),
            disks: broker.map_or_else(Vec::new, BrokerHandle::disk_probes),
            links: of_broker
                .map(link("broker"))
                .chain(of_controller.map(link("controller")))
                .collect(),
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let seconds = |ms| Duration::from_millis(ms).as_secs_f64();
        if let Some(found) = &self.degradations {
            let degraded = DegradationKind::ALL
                .map(|kind| ([("kind", kind.name())], u64::from(found.contains(&kind))));
            gauge_family(
                encoder,
                "ottla_broker_degraded",
                "1 while this broker has a stalled disk, is blocked, is demoted or has a demoted disk.",
                degraded,
            )?;
            let is_saturated = |resource| u64::from(self.saturated.contains(&resource));
            gauge_family(
                encoder,
                "ottla_broker_saturated",
                "1 while this broker's own load uses up a disk, its CPU time or its network.",
                SaturatedResource::ALL
                    .map(|resource| ([("resource", resource.name())], is_saturated(resource))),
            )?;
            gauge_family(
                encoder,
                "ottla_log_dir_sync_seconds",
                "Time that the probe of the log directory takes to write and sync a page.",
                self.disks
                    .iter()
                    .map(|disk| ([("path", &*disk.path)], seconds(disk.reading.typical_ms()))),
            )?;
        }
        let links = self.links.iter();
        gauge_family(
            encoder,
            "ottla_link_round_trip_seconds",
            "Time that a ping to another broker or voter takes; it grows while there is no response.",
            links.map(|link| {
                let labels = [("role", link.role), ("peer", &*link.peer)];
                (labels, seconds(link.reading.typical_ms()))
            }),
        )
    }
}

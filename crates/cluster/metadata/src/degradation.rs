//! Turns a broker's probe results and demotions into health findings for an operator (guarantee
//! `accurate-health`).
//!
//! The detector demotes a broker only if other brokers do better. This module reports a hang
//! without that comparison, so also in a cluster of one broker, or if all brokers hang.

use uuid::Uuid;

use ottla_types::{DegradationKind, LinkState, SaturatedResource};

use crate::{
    Demotion,
    detector::{DetectorSettings, DiskLoad, NodeLoad, Probes, Reading},
};

/// A ping counts as late after twice the median round trip plus this many milliseconds.
const LATE_MS: u64 = 250;

/// A problem, such as a stalled disk or a demotion, that keeps a running broker from doing its
/// work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Degradation {
    pub kind: DegradationKind,
    /// What was measured, as a lowercase clause that names the disk or the link.
    pub evidence: String,
}

/// A resource that a broker uses to its limit. That slows its clients, but is no fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saturation {
    pub resource: SaturatedResource,
    /// What was measured, and for a disk what would help, as lowercase clauses.
    pub evidence: String,
}

impl Probes {
    /// Returns the resources that are both slow and in heavy use. For the disk with a directory
    /// id, `explain` names the slow volume, and says what would relieve it.
    pub fn saturations(
        &self,
        settings: DetectorSettings,
        explain: impl Fn(Uuid) -> (String, String),
    ) -> Vec<Saturation> {
        let mut found = Vec::new();
        let mut add = |resource, evidence| found.push(Saturation { resource, evidence });
        let median_ms = |reading: &Reading| reading.recent.map_or(0, |recent| recent.median_ms);
        for disk in &self.disks {
            let sync_ms = median_ms(&disk.reading);
            let is_busy = disk.load.exceeds(DiskLoad::default())
                || disk.load.queued_service_ms(sync_ms).is_some();
            if sync_ms >= settings.disks.floor_ms && is_busy {
                let (volume, remedy) = explain(disk.directory_id);
                let evidence = format!(
                    "a sync of {volume} takes {sync_ms} ms, at {} MiB/s and {} operations/s; {remedy}",
                    disk.load.bytes.per_s >> 20,
                    disk.load.operations.per_s,
                );
                add(SaturatedResource::Disk, evidence);
            }
        }
        let ping_ms = self.links.values().map(median_ms).min().unwrap_or(0);
        if self.load.cpu_exceeds(NodeLoad::default()) {
            let percent = self.load.cpu_ms_per_s / 10;
            let evidence =
                format!("it needs more CPU time than the {percent} % of a core that it gets");
            add(SaturatedResource::Cpu, evidence);
        } else if ping_ms >= settings.links.floor_ms
            && self.load.network_exceeds(NodeLoad::default())
        {
            let mebibytes = self.load.network_bytes.per_s >> 20;
            let evidence =
                format!("a ping to another broker takes {ping_ms} ms, at {mebibytes} MiB/s");
            add(SaturatedResource::Network, evidence);
        }
        found
    }

    /// Returns what is wrong with the broker that has these probe results and demotions, worst
    /// first.
    pub fn degradations(&self, demotions: &[Demotion], session_ms: u64) -> Vec<Degradation> {
        let mut found = Vec::new();
        let mut add = |kind, evidence| found.push(Degradation { kind, evidence });
        for disk in &self.disks {
            let path = &disk.path;
            let waiting_ms = disk.reading.waiting_ms;
            if waiting_ms >= session_ms {
                let evidence = format!("a sync of {path} has not ended after {waiting_ms} ms");
                add(DegradationKind::StalledDisk, evidence);
            }
        }
        let waiting_ms = self.shards.waiting_ms;
        if waiting_ms >= session_ms {
            let evidence = format!("a shard has handled nothing for {waiting_ms} ms");
            add(DegradationKind::Blocked, evidence);
        }
        for demotion in demotions {
            let kind = match demotion.directory {
                None => DegradationKind::Demoted,
                Some(_) => DegradationKind::DemotedDisk,
            };
            add(kind, demotion.evidence.clone());
        }
        found.sort_by_key(|degradation| degradation.kind);
        found
    }
}

impl Reading {
    /// Returns the state of a network link, given this reading of its pings.
    pub fn link_state(self, session_ms: u64) -> LinkState {
        match self.recent {
            _ if self.waiting_ms >= session_ms => LinkState::Silent,
            Some(recent) if self.waiting_ms < 2 * recent.median_ms + LATE_MS => LinkState::Up,
            Some(_) | None => LinkState::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::detector::{DiskReading, Recent};

    fn reading(median_ms: Option<u64>, waiting_ms: u64) -> Reading {
        let recent = median_ms.map(|median_ms| Recent {
            median_ms,
            ..Recent::default()
        });
        Reading { recent, waiting_ms }
    }

    #[test]
    fn a_link_is_up_only_with_a_measurement_and_silent_only_after_a_session() {
        for (median_ms, waiting_ms, expected) in [
            (None, 0, LinkState::Unknown),
            (Some(1), 100, LinkState::Up),
            (Some(600), 900, LinkState::Up),
            (Some(1), 900, LinkState::Unknown),
            (Some(1), 2_500, LinkState::Silent),
            (None, 2_500, LinkState::Silent),
        ] {
            assert_eq!(reading(median_ms, waiting_ms).link_state(2_500), expected);
        }
    }

    #[test]
    fn a_hung_disk_or_shard_is_a_degradation_even_without_a_demotion() {
        let probes = |waiting_ms| Probes {
            disks: vec![DiskReading {
                directory_id: Uuid::max(),
                path: "/data".to_owned(),
                reading: reading(Some(1), waiting_ms),
                load: DiskLoad::default(),
            }],
            shards: reading(Some(0), waiting_ms),
            ..Probes::default()
        };
        assert_eq!(probes(2_499).degradations(&[], 2_500), []);
        let found = probes(2_500).degradations(&[], 2_500);
        assert_eq!(
            Vec::from_iter(found.iter().map(|degradation| degradation.kind)),
            [DegradationKind::StalledDisk, DegradationKind::Blocked]
        );
        assert!(found[0].evidence.contains("/data"));
    }
}

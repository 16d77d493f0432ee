//! The slow-node detector: decides which brokers and disks are demoted, and when a demotion ends
//! (docs/internals/replication.md#slow-nodes).
//!
//! Brokers measure their disks, shards and links with [`Gauge`]s and report [`Probes`]. The active
//! controller compares them. This is a pure state machine: events carry their time.
//!
//! # Invariants
//! * A broker or disk is demoted only if others do better (guarantee `slow-nodes-demoted`), and not
//!   for being slow under more load than the others have.
//! * A demotion ends after a healthy period, which doubles with each repeated demotion. If the
//!   cluster is short of healthy brokers, it ends as soon as the broker or disk is healthy.

mod comparison;
mod diagnosis;
mod gauge;
mod load;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use ottla_types::BrokerId;

use self::diagnosis::{Diagnosis, Subject, Symptom};
use crate::{Demotion, Image};

pub use comparison::{DemotionState, Finding, Thresholds};
pub(crate) use diagnosis::Report;
pub use gauge::{DiskReading, Gauge, Probes, Reading, Recent};
pub use load::{DiskLoad, NodeLoad, Work};

/// How long a broker or disk must be healthy before its first demotion ends.
pub const HEALTHY_PERIOD_MIN: Duration = Duration::from_secs(5);
const HEALTHY_PERIOD_MAX: Duration = Duration::from_secs(320);
/// If a broker or disk is demoted again within this many healthy periods after a demotion ended,
/// its healthy period doubles.
const RELAPSE_PERIODS: u32 = 10;

/// The limits of the detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DetectorSettings {
    pub disks: Thresholds,
    pub links: Thresholds,
    /// For how long a symptom must last before it causes a demotion. After a pause of the whole
    /// machine, a single report can show a long wait for a probe that is about to complete.
    pub confirmation: Duration,
}

impl DetectorSettings {
    /// Returns whether any probe takes so long that its disk, shard or link could be found slow.
    pub(crate) fn has_slow_probe(&self, probes: &Probes) -> bool {
        let limit_ms = self
            .disks
            .floor_ms
            .min(self.links.floor_ms)
            .min(self.disks.hang_ms);
        let disks = probes.disks.iter().map(|disk| &disk.reading);
        let mut readings = disks.chain(probes.links.values()).chain([&probes.shards]);
        readings.any(|reading| reading.typical_ms() >= limit_ms)
    }
}

impl Image {
    /// Returns the detector's limits, or `None` until the cluster has formed. The hang limit and
    /// the confirmation time add up to `session`, the broker session timeout.
    pub fn detector_settings(&self, session: Duration) -> Option<DetectorSettings> {
        let confirmation = session / 5;
        let hang_ms = millis(session - confirmation);
        let thresholds = |key, default| {
            let floor_ms = self.cluster_wide(key);
            let floor_ms = floor_ms.and_then(|text| text.trim().parse().ok());
            let floor_ms = floor_ms.unwrap_or(default);
            Thresholds { floor_ms, hang_ms }
        };
        self.cluster_id.is_some().then(|| DetectorSettings {
            disks: thresholds("ottla.demotion.disk.latency.ms", 20),
            links: thresholds("ottla.demotion.link.latency.ms", 100),
            confirmation,
        })
    }
}

/// The brokers of a cluster, as one round of the detector sees them.
pub(crate) struct Census<'a> {
    pub(crate) reports: &'a [Report<'a>],
    /// The number of registered brokers.
    pub(crate) registered: usize,
    /// The number of registered brokers that are in service, whether or not they report.
    pub(crate) in_service: usize,
    pub(crate) controller: Option<BrokerId>,
}

/// What the detector remembers, for one period in which a controller is active.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    /// The current symptom of each suspected broker or disk, and since when it has had any symptom.
    suspects: BTreeMap<Subject, (Symptom, Instant)>,
    /// The time since which each demoted broker or disk has had no symptom.
    healthy_since: BTreeMap<Subject, Instant>,
    /// For each recently demoted broker or disk: its healthy period, and when it was last seen
    /// demoted.
    history: BTreeMap<Subject, (Duration, Instant)>,
}

impl Detector {
    /// Runs one round, and returns the demotions that each reporting broker should have.
    pub(crate) fn judge(
        &mut self,
        settings: DetectorSettings,
        census: &Census<'_>,
        now: Instant,
    ) -> BTreeMap<BrokerId, Vec<Demotion>> {
        let diagnosis = Diagnosis {
            reports: census.reports,
            disks: settings.disks,
            links: settings.links,
            controller: census.controller,
        };
        self.note_symptoms(diagnosis.symptoms(), now);
        self.note_demotions(census.reports, now);
        let is_degraded = |report: &&Report<'_>| {
            let subject = (report.broker_id, None);
            self.suspects.contains_key(&subject) || self.healthy_since.contains_key(&subject)
        };
        let degraded = census.reports.iter().filter(is_degraded).count();
        let is_short = 2 * census.in_service.saturating_sub(degraded) <= census.registered;
        let mut verdicts = BTreeMap::new();
        for report in census.reports {
            let mut demotions = report.demotions.to_vec();
            demotions.retain(|demotion| !self.may_return(report, demotion, is_short, now));
            self.add_confirmed(report.broker_id, &mut demotions, settings, now);
            verdicts.insert(report.broker_id, demotions);
        }
        verdicts
    }

    /// Returns the evidence against a whole broker, even if it is not confirmed yet.
    pub(crate) fn suspicion(&self, broker_id: BrokerId) -> Option<&str> {
        let (symptom, _) = self.suspects.get(&(broker_id, None))?;
        Some(&symptom.evidence)
    }

    fn note_symptoms(&mut self, symptoms: BTreeMap<Subject, Symptom>, now: Instant) {
        let before = std::mem::take(&mut self.suspects);
        for (subject, symptom) in symptoms {
            let since = before.get(&subject).map_or(now, |(_, since)| *since);
            self.suspects.insert(subject, (symptom, since));
        }
    }

    fn note_demotions(&mut self, reports: &[Report<'_>], now: Instant) {
        let before = std::mem::take(&mut self.healthy_since);
        for report in reports {
            for demotion in report.demotions {
                let subject = (report.broker_id, demotion.directory);
                let period = Duration::from_millis(demotion.healthy_period_ms);
                self.history.insert(subject, (period, now));
                if !self.suspects.contains_key(&subject) {
                    let since = before.get(&subject).copied().unwrap_or(now);
                    self.healthy_since.insert(subject, since);
                }
            }
        }
        self.history
            .retain(|_, (period, ended)| now < *ended + *period * RELAPSE_PERIODS);
    }

    /// Returns whether a demotion may end. `is_short` is set if at most half of the brokers are in
    /// service and neither demoted nor suspected; the healthy period is then skipped.
    fn may_return(
        &self,
        report: &Report<'_>,
        demotion: &Demotion,
        is_short: bool,
        now: Instant,
    ) -> bool {
        let period = Duration::from_millis(demotion.healthy_period_ms);
        let since = self
            .healthy_since
            .get(&(report.broker_id, demotion.directory));
        since.is_some_and(|since| is_short || now >= *since + period)
    }

    fn add_confirmed(
        &self,
        broker_id: BrokerId,
        demotions: &mut Vec<Demotion>,
        settings: DetectorSettings,
        now: Instant,
    ) {
        for (subject, (symptom, since)) in &self.suspects {
            if subject.0 != broker_id || now < *since + settings.confirmation {
                continue;
            }
            let known = demotions
                .iter_mut()
                .find(|known| known.directory == subject.1);
            if let Some(known) = known {
                if symptom.cause.outweighs(known.cause) {
                    known.cause = symptom.cause;
                    known.evidence = symptom.evidence.clone();
                }
                continue;
            }
            let last = self.history.get(subject).map(|(period, _)| *period);
            let period = last.map_or(HEALTHY_PERIOD_MIN, |last| HEALTHY_PERIOD_MAX.min(last * 2));
            demotions.push(Demotion {
                directory: subject.1,
                cause: symptom.cause,
                evidence: symptom.evidence.clone(),
                healthy_period_ms: millis(period),
            });
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

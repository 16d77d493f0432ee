//! Finds slow or hung brokers and disks in one set of reports. It keeps no state between rounds.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use ottla_types::{BrokerId, DemotionCause};

use super::{
    comparison::{DemotionState, FACTOR, Finding, Thresholds},
    gauge::{DiskReading, Probes, Reading},
    load::NodeLoad,
};
use crate::Demotion;

/// A broker, or one of its several log directories.
pub(super) type Subject = (BrokerId, Option<Uuid>);

/// Why a broker or disk should be demoted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Symptom {
    pub(super) cause: DemotionCause,
    pub(super) evidence: String,
}

/// A broker in service whose heartbeats arrive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a> {
    pub(crate) broker_id: BrokerId,
    pub(crate) probes: &'a Probes,
    /// The broker's demotions in the committed metadata.
    pub(crate) demotions: &'a [Demotion],
}

/// What one diagnosis works from.
pub(super) struct Diagnosis<'a> {
    pub(super) reports: &'a [Report<'a>],
    pub(super) disks: Thresholds,
    pub(super) links: Thresholds,
    /// The node of the active controller. If two brokers are equally to blame for a bad link, the
    /// other one is demoted.
    pub(super) controller: Option<BrokerId>,
}

/// One direction of the path between two brokers.
#[derive(Clone, Copy)]
struct Link {
    from: BrokerId,
    to: BrokerId,
    reading: Reading,
}

/// The slow or dead network links that start or end at one broker.
#[derive(Default)]
struct Blame {
    /// The brokers at the other ends of this broker's bad links.
    peers: BTreeSet<BrokerId>,
    /// The number of brokers whose calls to this broker are slow or unanswered.
    callers: usize,
}

impl Link {
    fn touches(&self, broker_id: BrokerId) -> bool {
        self.from == broker_id || self.to == broker_id
    }
}

impl Report<'_> {
    fn demotion_state(&self, directory: Option<Uuid>) -> DemotionState {
        let mut demotions = self.demotions.iter();
        match demotions.any(|demotion| demotion.directory == directory) {
            true => DemotionState::Demoted,
            false => DemotionState::Trusted,
        }
    }

    /// Returns the directory to demote for a slow disk, or `None` to demote the whole broker if
    /// this is its only disk.
    fn directory(&self, disk: &DiskReading) -> Option<Uuid> {
        (self.probes.disks.len() > 1).then_some(disk.directory_id)
    }
}

impl Diagnosis<'_> {
    /// Returns the most serious symptom of each broker and disk. A hung disk also blocks the
    /// shards, so disks are checked first.
    pub(super) fn symptoms(&self) -> BTreeMap<Subject, Symptom> {
        let mut found = Vec::new();
        if self.reports.len() > 1 {
            self.find_disks(&mut found);
            self.find_links(&mut found);
            self.find_blocked(&mut found);
        }
        let mut gravest = BTreeMap::<Subject, Symptom>::new();
        for (subject, symptom) in found {
            if gravest
                .get(&subject)
                .is_none_or(|known| symptom.cause.outweighs(known.cause))
            {
                gravest.insert(subject, symptom);
            }
        }
        gravest
    }

    fn others(&self, of: BrokerId) -> impl Iterator<Item = &Report<'_>> {
        self.reports
            .iter()
            .filter(move |report| report.broker_id != of)
    }

    fn find_disks(&self, found: &mut Vec<(Subject, Symptom)>) {
        for report in self.reports {
            for disk in &report.probes.disks {
                let directory = report.directory(disk);
                let state = report.demotion_state(directory);
                if !self.disks.is_exceeded(disk.reading, state) {
                    continue;
                }
                let others = self.disks_to_compare(report.broker_id);
                let path = &disk.path;
                let symptom = match self.disks.judge(disk.reading, state, &others) {
                    None => continue,
                    // Load excuses only a disk that is not demoted: a demoted disk has more to
                    // write only because it has fallen behind.
                    Some(Finding::Slow { own_ms, others_ms })
                        if state == DemotionState::Trusted
                            && (self.is_saturated(report, disk, own_ms)
                                || self.has_only_deeper_queue(disk, own_ms, others_ms)) =>
                    {
                        continue;
                    }
                    Some(Finding::Hung { waiting_ms }) => Symptom {
                        cause: DemotionCause::HungDisk,
                        evidence: format!("a sync of {path} has not ended after {waiting_ms} ms"),
                    },
                    Some(Finding::Slow { own_ms, others_ms }) => Symptom {
                        cause: DemotionCause::SlowDisk,
                        evidence: format!(
                            "a sync of {path} takes {own_ms} ms, and at most {others_ms} ms on the \
                             other brokers"
                        ),
                    },
                };
                found.push(((report.broker_id, directory), symptom));
            }
        }
    }

    /// Returns whether the broker's own load explains why the probes of a disk take `probe_ms`.
    fn is_saturated(&self, report: &Report<'_>, disk: &DiskReading, probe_ms: u64) -> bool {
        let mut others = self
            .others(report.broker_id)
            .flat_map(|other| &other.probes.disks);
        // If a lack of CPU time delays the disk probe, it delays the shard probe about as much.
        let shards_ms = report
            .probes
            .shards
            .recent
            .map_or(0, |recent| recent.high_ms);
        others.all(|other| disk.load.exceeds(other.load))
            || (shards_ms >= probe_ms / FACTOR && self.is_busiest(report, NodeLoad::cpu_exceeds))
    }

    /// Returns whether the disk is slower only because more operations are queued on it, while the
    /// other brokers' disks are at their limit too.
    fn has_only_deeper_queue(&self, disk: &DiskReading, own_ms: u64, others_ms: u64) -> bool {
        let service_ms = disk.load.queued_service_ms(own_ms);
        service_ms.is_some_and(|service_ms| others_ms >= service_ms.max(self.disks.floor_ms))
    }

    fn is_busiest(&self, report: &Report<'_>, exceeds: fn(NodeLoad, NodeLoad) -> bool) -> bool {
        self.others(report.broker_id)
            .all(|other| exceeds(report.probes.load, other.probes.load))
    }

    /// Returns whether the broker's own load explains slow pings to and from it.
    fn explains_slow_pings(&self, report: &Report<'_>) -> bool {
        report.demotion_state(None) == DemotionState::Trusted
            && (self.is_busiest(report, NodeLoad::cpu_exceeds)
                || self.is_busiest(report, NodeLoad::network_exceeds))
    }

    /// Returns the disk readings of the other brokers. Demoted disks are left out, so that they do
    /// not hide a second slow disk, as long as at least half of the brokers would stay undemoted.
    fn disks_to_compare(&self, broker_id: BrokerId) -> Vec<Reading> {
        let mut readings = Vec::new();
        let trusted = self
            .others(broker_id)
            .filter(|other| other.demotions.is_empty());
        let has_majority = 2 * trusted.count() >= self.reports.len();
        for other in self.others(broker_id) {
            for disk in &other.probes.disks {
                let is_demoted =
                    other.demotion_state(other.directory(disk)) == DemotionState::Demoted;
                if !is_demoted || !has_majority {
                    readings.push(disk.reading);
                }
            }
        }
        readings
    }

    fn find_blocked(&self, found: &mut Vec<(Subject, Symptom)>) {
        for report in self.reports {
            let own = report.probes.shards;
            if own.waiting_ms < self.disks.hang_ms {
                continue;
            }
            let others = self.others(report.broker_id);
            let others = Vec::from_iter(others.map(|other| other.probes.shards));
            if let Some(Finding::Hung { waiting_ms }) =
                self.disks.judge(own, report.demotion_state(None), &others)
            {
                let symptom = Symptom {
                    cause: DemotionCause::Blocked,
                    evidence: format!("a shard has handled nothing for {waiting_ms} ms"),
                };
                found.push(((report.broker_id, None), symptom));
            }
        }
    }

    /// Finds the brokers that cause slow or dead links. Either end of a link may be at fault, so
    /// this blames the broker with the most bad links, and repeats without that broker.
    fn find_links(&self, found: &mut Vec<(Subject, Symptom)>) {
        let is_reported = |id| self.reports.iter().any(|report| report.broker_id == id);
        let mut links = Vec::new();
        for report in self.reports {
            let from = report.broker_id;
            let own = report
                .probes
                .links
                .iter()
                .filter(|(to, _)| is_reported(**to));
            links.extend(own.map(|(&to, &reading)| Link { from, to, reading }));
        }
        let is_dead = |reading: Reading| self.is_dead(reading);
        let is_slow = |reading: Reading| {
            reading
                .recent
                .is_some_and(|recent| recent.median_ms >= self.links.floor_ms)
        };
        for is_bad in [&is_dead as &dyn Fn(Reading) -> bool, &is_slow] {
            while let Some(suspect) = self.most_to_blame(&links, is_bad)
                && let Some(symptom) = self.judge_links(suspect, &links)
            {
                if symptom.cause.is_hang() || !self.explains_slow_pings(suspect) {
                    found.push(((suspect.broker_id, None), symptom));
                }
                links.retain(|link| !link.touches(suspect.broker_id));
            }
        }
    }

    /// Returns whether a link counts as dead when assigning blame. The limit is half of the hang
    /// limit, because the brokers' reports of one fault arrive at different times.
    fn is_dead(&self, reading: Reading) -> bool {
        reading.waiting_ms >= self.links.hang_ms / 2
    }

    /// Returns the broker with the most bad links. Of two brokers with one bad link between them,
    /// it picks the broker that cannot be called, because that broker can still follow the other.
    fn most_to_blame(
        &self,
        links: &[Link],
        is_bad: &dyn Fn(Reading) -> bool,
    ) -> Option<&Report<'_>> {
        let mut blames = BTreeMap::<BrokerId, Blame>::new();
        for link in links.iter().filter(|link| is_bad(link.reading)) {
            blames.entry(link.from).or_default().peers.insert(link.to);
            let callee = blames.entry(link.to).or_default();
            callee.peers.insert(link.from);
            callee.callers += 1;
        }
        let has_dead_link = links.iter().any(|link| self.is_dead(link.reading));
        let rank = |report: &Report<'_>| {
            let id = report.broker_id;
            let blame = blames.get(&report.broker_id)?;
            let is_demoted = report.demotion_state(None) == DemotionState::Demoted;
            let is_spared = self.controller == Some(id);
            // A slow link of a saturated broker is not the fault of its other end.
            let is_saturated = !has_dead_link && self.explains_slow_pings(report);
            Some((
                blame.peers.len(),
                is_demoted,
                is_saturated,
                blame.callers,
                !is_spared,
                id,
            ))
        };
        self.reports
            .iter()
            .max_by_key(|report| rank(report))
            .filter(|_| !blames.is_empty())
    }

    fn judge_links(&self, suspect: &Report<'_>, links: &[Link]) -> Option<Symptom> {
        let id = suspect.broker_id;
        let state = suspect.demotion_state(None);
        let others = links.iter().filter(|link| !link.touches(id));
        let others = Vec::from_iter(others.map(|link| link.reading));
        let judge = |link: &Link| {
            let Link { from, to, reading } = *link;
            Some(match self.links.judge(reading, state, &others)? {
                Finding::Hung { waiting_ms } => Symptom {
                    cause: DemotionCause::Unreachable,
                    evidence: format!(
                        "broker {from} has had no response from broker {to} for {waiting_ms} ms"
                    ),
                },
                Finding::Slow { own_ms, others_ms } => Symptom {
                    cause: DemotionCause::SlowResponses,
                    evidence: format!(
                        "broker {from} waits {own_ms} ms for broker {to}, and the other brokers at \
                         most {others_ms} ms for each other"
                    ),
                },
            })
        };
        let symptoms = links
            .iter()
            .filter(|link| link.touches(id))
            .filter_map(judge);
        symptoms.max_by_key(|symptom| symptom.cause.is_hang())
    }
}

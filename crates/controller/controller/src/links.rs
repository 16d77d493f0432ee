//! What a controller knows about the network links between the voters: its own pings, and the pings
//! that the other voters report in their responses (docs/internals/replication.md#slow-nodes).
//!
//! # Invariants
//! * A voter's report is used only while that voter responds.
//! * The quorum's timeouts grow only because of slow responses, never missing ones, and only if no
//!   faster majority responds. So one slow or silent voter never delays the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use ottla_metadata::detector::{DemotionState, DetectorSettings, Finding, Gauge, Reading};
use ottla_tasks::AdaptiveTimeout;
use ottla_types::{BrokerId, MonotonicMs};

/// The time slot of the ping gauge. The slowest ping in each slot counts, so that a voter which
/// pauses in every second looks slow.
const SLOT_MS: u64 = 1_000;
/// The interval between two probes of the store's disk.
pub(crate) const DISK_SLOT_MS: u64 = 400;
/// The bounds of the adaptive time after which a ping is overdue. Up to the minimum, the quorum's
/// timeouts need no extension.
const PING_TIMEOUT_MIN: Duration = Duration::from_millis(150);
const PING_TIMEOUT_MAX: Duration = Duration::from_millis(2_650);
/// A link counts as down once a ping has waited this long beyond its timeout.
const LINK_DOWN_AFTER: Duration = Duration::from_millis(750);
/// Another voter's report about its links and disk is ignored after this long.
const REPORT_AGE_MAX: Duration = Duration::from_millis(2_500);

/// What one voter has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterReport {
    /// The round trip to each other voter.
    pub(crate) links: BTreeMap<BrokerId, Reading>,
    /// The time to write and sync a page beside the controller's store.
    pub(crate) disk: Reading,
    /// Whether the voter's node also has the broker role, so that a new cluster knows to wait for
    /// that broker.
    pub(crate) has_broker: bool,
}

impl VoterReport {
    /// Returns the round trip that this voter needs to reach a majority: with five voters, its
    /// second fastest link.
    fn majority_link(&self) -> Option<Reading> {
        let mut links = Vec::from_iter(self.links.values().copied());
        links.sort_by_key(|link| link.typical_ms());
        links.get(majority_position(links.len())?).copied()
    }
}

/// Returns the index of the link that completes a majority, in a list of `links` links sorted by
/// speed.
fn majority_position(links: usize) -> Option<usize> {
    links.div_ceil(2).checked_sub(1)
}

/// The links from this controller to the other voters, and its own disk.
pub(crate) struct Links {
    me: BrokerId,
    /// See [`VoterReport::has_broker`].
    pub(crate) has_broker: bool,
    origin: Instant,
    links: BTreeMap<BrokerId, Link>,
    disk: Gauge,
}

struct Link {
    gauge: Gauge,
    timeout: AdaptiveTimeout,
    /// Whether the last completed ping got a response.
    is_up: bool,
    /// The voter's latest report and when it arrived; `None` until the first response, and after a
    /// failed ping.
    report: Option<(VoterReport, Instant)>,
}

impl Links {
    pub(crate) fn new(me: BrokerId, now: Instant) -> Links {
        Links {
            me,
            has_broker: false,
            origin: now,
            links: BTreeMap::new(),
            disk: Gauge::new(DISK_SLOT_MS),
        }
    }

    /// Forgets the links to all nodes but `voters`.
    pub(crate) fn retain(&mut self, voters: &BTreeSet<BrokerId>) {
        self.links.retain(|id, _| voters.contains(id));
    }

    pub(crate) fn on_ping(&mut self, voter: BrokerId, now: Instant) {
        let now = self.clock(now);
        let link = self.links.entry(voter).or_insert_with(|| Link {
            gauge: Gauge::new(SLOT_MS),
            timeout: AdaptiveTimeout::new(PING_TIMEOUT_MIN, PING_TIMEOUT_MAX),
            is_up: false,
            report: None,
        });
        link.gauge.begin(now);
    }

    pub(crate) fn on_response(&mut self, voter: BrokerId, report: VoterReport, now: Instant) {
        let clock = self.clock(now);
        let Some(link) = self.links.get_mut(&voter) else {
            return;
        };
        if link.is_up {
            link.timeout
                .on_response(Duration::from_millis(link.gauge.read(clock).waiting_ms));
            link.gauge.end(clock);
        } else {
            // An outage and the setup of a connection say nothing about the latency.
            link.gauge = Gauge::new(SLOT_MS);
            link.is_up = true;
        }
        link.report = Some((report, now));
    }

    pub(crate) fn on_failure(&mut self, voter: BrokerId) {
        if let Some(link) = self.links.get_mut(&voter) {
            link.is_up = false;
            link.report = None;
        }
    }

    pub(crate) fn on_disk_probe(&mut self, now: Instant) {
        self.disk.begin(self.clock(now));
    }

    pub(crate) fn on_disk_probed(&mut self, now: Instant) {
        self.disk.end(self.clock(now));
    }

    /// Returns the extra time that this controller needs to reach a majority.
    pub(crate) fn extension(&self, now: Instant) -> Duration {
        let is_timely = |link: &&Link| {
            let waiting = Duration::from_millis(link.gauge.read(self.clock(now)).waiting_ms);
            link.is_up && waiting <= link.timeout.get()
        };
        let extension = |link: &Link| link.timeout.extension();
        let mut timely = Vec::from_iter(self.links.values().filter(is_timely).map(extension));
        timely.sort_unstable();
        let majority = majority_position(self.links.len()).and_then(|at| timely.get(at).copied());
        let slowest = || {
            self.links
                .values()
                .filter(|link| link.is_up)
                .map(extension)
                .max()
        };
        majority.or_else(slowest).unwrap_or_default()
    }

    /// Returns the extra time that a call needs to the first voter for which `is_wanted` is true.
    pub(crate) fn extension_to(&self, is_wanted: impl Fn(BrokerId) -> bool) -> Option<Duration> {
        let (_, link) = self.links.iter().find(|(id, _)| is_wanted(**id))?;
        Some(link.timeout.extension())
    }

    /// Returns how many voters `voter` reaches, including itself. A link counts unless it is known
    /// to be down in either direction.
    pub(crate) fn reach(&self, voter: BrokerId, now: Instant) -> usize {
        let limit = PING_TIMEOUT_MIN + self.extension(now) + LINK_DOWN_AFTER;
        let is_down = |from, to| {
            let link = self
                .report_of(from, now)
                .and_then(|report| report.links.get(&to).copied());
            link.is_some_and(|link| Duration::from_millis(link.waiting_ms) >= limit)
        };
        let is_connected = |other: &BrokerId| !is_down(*other, voter) && !is_down(voter, *other);
        self.voters().filter(is_connected).count()
    }

    /// Returns whether another voter reports that it reaches more voters than this one does.
    pub(crate) fn has_better_connected_voter(&self, now: Instant) -> bool {
        let own = self.reach(self.me, now);
        let mut reporting = self
            .links
            .keys()
            .filter(|id| self.report_of(**id, now).is_some());
        reporting.any(|other| self.reach(*other, now) > own)
    }

    /// Returns why `voter` would be a worse leader than the other voters, as a lowercase clause, or
    /// `None`. Without `settings`, only reachability is checked, not speed.
    pub(crate) fn penalty(
        &self,
        voter: BrokerId,
        settings: Option<DetectorSettings>,
        now: Instant,
    ) -> Option<String> {
        if 2 * self.reach(voter, now) <= self.voters().count() {
            return Some("it is cut off from most voters".to_owned());
        }
        let settings = settings?;
        let own = self.report_of(voter, now)?;
        let others = self.voters().filter(|other| *other != voter);
        let others = Vec::from_iter(others.filter_map(|other| self.report_of(other, now)));
        if others.is_empty() {
            return None;
        }
        let disks = Vec::from_iter(others.iter().map(|other| other.disk));
        if let Some(finding) = settings
            .disks
            .judge(own.disk, DemotionState::Trusted, &disks)
        {
            return Some(describe("a sync of its metadata disk", finding));
        }
        let links = Vec::from_iter(others.iter().filter_map(VoterReport::majority_link));
        let finding = settings
            .links
            .judge(own.majority_link()?, DemotionState::Trusted, &links)?;
        Some(describe("a round trip to most voters", finding))
    }

    fn voters(&self) -> impl Iterator<Item = BrokerId> {
        self.links.keys().copied().chain([self.me])
    }

    pub(crate) fn own_report(&self, now: Instant) -> VoterReport {
        let links = self.links.iter();
        VoterReport {
            disk: self.disk.read(self.clock(now)),
            has_broker: self.has_broker,
            links: links
                .map(|(id, link)| (*id, link.gauge.read(self.clock(now))))
                .collect(),
        }
    }

    /// Returns what `voter` has measured, or `None` if that is unknown or outdated.
    pub(crate) fn report_of(&self, voter: BrokerId, now: Instant) -> Option<VoterReport> {
        if voter == self.me {
            return Some(self.own_report(now));
        }
        let (report, at) = self.links.get(&voter)?.report.as_ref()?;
        (now < *at + REPORT_AGE_MAX).then(|| report.clone())
    }

    fn clock(&self, now: Instant) -> MonotonicMs {
        let elapsed = now.saturating_duration_since(self.origin);
        MonotonicMs(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }
}

fn describe(probe: &str, finding: Finding) -> String {
    match finding {
        Finding::Hung { waiting_ms } => format!("{probe} has not ended after {waiting_ms} ms"),
        Finding::Slow { own_ms, others_ms } => {
            format!("{probe} takes {own_ms} ms, and {others_ms} ms on the others")
        }
    }
}

#[cfg(test)]
mod tests;

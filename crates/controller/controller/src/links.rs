//! What a controller knows of the links between the voters: its own pings, and those that the others
//! report in their responses (ADR 58).
//!
//! # Invariant
//! A voter's report is used only while that voter responds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use ottla_metadata::detector::{Gauge, Reading};
use ottla_types::{BrokerId, MonotonicMs};

/// The slowest ping in this time counts, so that a voter which stops in every second is slow.
const SLOT_MS: u64 = 1_000;
/// A report is outdated after this long.
const REPORT_AGE_MAX: Duration = Duration::from_millis(2_500);

/// What one voter has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VoterReport {
    /// The round trip to each other voter.
    pub(crate) links: BTreeMap<BrokerId, Reading>,
}

/// The links from this controller to the other voters.
pub(crate) struct Links {
    me: BrokerId,
    origin: Instant,
    links: BTreeMap<BrokerId, Link>,
}

struct Link {
    gauge: Gauge,
    /// Whether the last ping that has ended was answered.
    is_up: bool,
    /// `None` for release 0.2.0, which reports nothing.
    report: Option<(VoterReport, Instant)>,
}

impl Links {
    pub(crate) fn new(me: BrokerId, now: Instant) -> Links {
        Links {
            me,
            origin: now,
            links: BTreeMap::new(),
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
            is_up: false,
            report: None,
        });
        link.gauge.begin(now);
    }

    pub(crate) fn on_response(
        &mut self,
        voter: BrokerId,
        report: Option<VoterReport>,
        now: Instant,
    ) {
        let clock = self.clock(now);
        let Some(link) = self.links.get_mut(&voter) else {
            return;
        };
        if link.is_up {
            link.gauge.end(clock);
        } else {
            // An outage and the setup of a connection say nothing about the latency.
            (link.gauge, link.is_up) = (Gauge::new(SLOT_MS), true);
        }
        link.report = report.map(|report| (report, now));
    }

    pub(crate) fn on_failure(&mut self, voter: BrokerId) {
        if let Some(link) = self.links.get_mut(&voter) {
            (link.is_up, link.report) = (false, None);
        }
    }

    pub(crate) fn own_report(&self, now: Instant) -> VoterReport {
        let links = self.links.iter();
        VoterReport {
            links: (links.map(|(id, link)| (*id, link.gauge.read(self.clock(now))))).collect(),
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

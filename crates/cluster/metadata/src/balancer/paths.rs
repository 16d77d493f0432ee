//! Tracks the brokers that are demoted and the links that do not work
//! (docs/internals/replication.md#slow-nodes).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_types::BrokerId;

use crate::Image;

/// A move gets another target once it has been blocked this long by a demoted target or a failing
/// network link. A shorter fault does not justify discarding the bytes already copied.
const OBSTRUCTION_WAIT: Duration = Duration::from_secs(15);

/// One direction of the replication path between two brokers. A follower calls its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    pub from: BrokerId,
    pub to: BrokerId,
}

#[derive(Debug, Default)]
pub(super) struct Paths {
    pub(super) working: BTreeSet<Link>,
    /// The links between brokers in service that do not work, each with the time since which it has
    /// failed.
    failing: BTreeMap<Link, Duration>,
    /// Since when each broker has been demoted as a whole.
    demoted: BTreeMap<BrokerId, Duration>,
}

impl Paths {
    pub(super) fn observe(&mut self, image: &Image, now: Duration) {
        let serving = || image.brokers.values().filter(|broker| broker.in_service());
        let failing = std::mem::take(&mut self.failing);
        let demoted = std::mem::take(&mut self.demoted);
        for broker in serving() {
            let from = broker.broker_id;
            if broker.demotion().is_some() {
                self.demoted
                    .insert(from, demoted.get(&from).copied().unwrap_or(now));
            }
            for to in serving().map(|other| other.broker_id) {
                let link = Link { from, to };
                if from != to && !self.working.contains(&link) {
                    self.failing
                        .insert(link, failing.get(&link).copied().unwrap_or(now));
                }
            }
        }
    }

    pub(super) fn failing(&self) -> impl Iterator<Item = Link> + Clone {
        self.failing.keys().copied()
    }

    pub(super) fn fails(&self, link: Link) -> bool {
        self.failing.contains_key(&link)
    }

    /// Returns whether other brokers are in service, and none of them can connect to the broker
    /// `to`.
    pub(super) fn is_cut_off(&self, image: &Image, to: BrokerId) -> bool {
        let serving = image.brokers.values().filter(|broker| broker.in_service());
        let others = serving.map(|broker| broker.broker_id);
        let mut others = others.filter(|from| *from != to).peekable();
        others.peek().is_some() && others.all(|from| self.fails(Link { from, to }))
    }

    /// Returns whether the link has been failing, or the follower at its start has been demoted,
    /// for [`OBSTRUCTION_WAIT`].
    pub(super) fn is_overdue(&self, link: Link, now: Duration) -> bool {
        let began = [self.failing.get(&link), self.demoted.get(&link.from)];
        began
            .into_iter()
            .flatten()
            .any(|since| now >= *since + OBSTRUCTION_WAIT)
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Duration> {
        self.failing
            .values()
            .chain(self.demoted.values())
            .map(|since| *since + OBSTRUCTION_WAIT)
    }
}

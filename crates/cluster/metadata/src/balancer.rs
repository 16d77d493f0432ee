//! Decides which replicas the active controller moves, and when
//! (docs/internals/metadata.md#the-balancer).
//!
//! No plan is stored: each round plans from the metadata, in which moves in progress count as done,
//! and starts as many moves as the limits allow. A controller failover only restarts the timers.
//!
//! # Invariants
//! * Optional (load balancing) moves start only while every broker that is not leaving is in
//!   service, is not demoted, reaches the other brokers and has reported its disk usage.
//! * No replica goes to a broker that is demoted, or does not reach the partition's leader.
//! * A round on unchanged inputs, before [`Round::recheck_at`], decides nothing new.

mod disk_faults;
mod inputs;
mod outlook;
mod paths;
mod progress;
mod round;
mod slots;
mod status;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

pub use self::inputs::{BalancerSettings, ReplicaUsage, Usage};
pub use self::paths::Link;
pub use self::status::{BrokerBalance, PartitionBalance, Request, Scope, Status, Survey, Totals};
use self::{disk_faults::DiskFaults, paths::Paths, progress::Progress};
use crate::{BalanceCommand, BrokerFlag, BrokerRecord, Image, PartitionRecord};
pub use ottla_types::MoveState;

/// The longest time that all moves wait for a newly started broker to report its disk usage and to
/// answer the other brokers' pings.
const USAGE_WAIT: Duration = Duration::from_secs(10);
/// A started or planned move gets another target once its target broker has been down this long.
const TARGET_WAIT: Duration = Duration::from_secs(30);
/// A drained broker is unregistered this long after its fencing, which gives its process time to
/// exit.
const REMOVAL_WAIT: Duration = Duration::from_secs(5);
/// The maximum number of load balancing moves of one partition in [`MOVE_WINDOW`], counted
/// separately for replica moves and leader changes.
const LOAD_BALANCING_MOVES_MAX: usize = 4;
const MOVE_WINDOW: Duration = Duration::from_hours(24);

/// How long the balancer remembers the size of a moved partition. The old replicas may report their
/// deletion before the new replicas report their size, so that the partition would look empty.
const SIZE_MEMORY: Duration = Duration::from_secs(600);

/// A broker as the balancer last saw it. Any change restarts the delay before load balancing.
#[derive(Debug, PartialEq, Eq)]
struct Member {
    id: BrokerId,
    epoch: BrokerEpoch,
    is_available: bool,
}

/// The balancer's state while one controller is active. All times are measured from the moment that
/// controller became active.
#[derive(Debug, Default)]
pub struct Balancer {
    usage: BTreeMap<BrokerId, Usage>,
    /// For each broker: whether it is down, and since when it has been in that state.
    since: BTreeMap<BrokerId, (bool, Duration)>,
    paths: Paths,
    progress: Progress,
    disk_faults: DiskFaults,
    /// The brokers that are not leaving the cluster.
    members: Vec<Member>,
    /// When `members` last changed; `None` if an operator has asked not to wait.
    changed_at: Option<Duration>,
    /// Whether most brokers are down. The balancer then rebuilds no replicas on the few that
    /// remain.
    is_outage: bool,
    /// Whether moves have begun. Load balancing then continues until the narrower tolerance is met.
    is_load_balancing: bool,
    /// The times of each partition's recent moves, since a broker last changed.
    load_balancing_moves: BTreeMap<(PartitionId, LoadBalancing), Vec<Duration>>,
    /// When each partition was last seen moving, with its size and write rate.
    moved: BTreeMap<PartitionId, (Duration, (u64, u64))>,
}

/// What one run of the balancer has decided, and when the next run is due.
#[derive(Debug, Default)]
pub struct Round {
    /// The commands that the controller must propose, in this order.
    pub commands: Vec<BalanceCommand>,
    pub survey: Survey,
    /// The cluster's numbers of blocked, moving and planned partitions, without moves that may not
    /// start yet.
    pub totals: Totals,
    /// When a delay ends, so that another round is due even if nothing has changed.
    pub recheck_at: Option<Duration>,
}

/// The kinds of load balancing move. They are rate-limited, because any tenant can trigger them by
/// changing its load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LoadBalancing {
    Replicas,
    Leaders,
}

/// Why some moves may not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// This broker has just started, and no move starts until it has reported.
    Starting(BrokerId),
    /// An operator has paused the balancer. Only decommissions and changes of the replication
    /// factor go on.
    Paused,
    /// Most brokers are down. No load balancing starts, and no broker is declared lost.
    Outage,
    Unavailable(BrokerId),
    Maintenance(BrokerId),
    NoUsage(BrokerId),
    Unreachable(Link),
    Demoted(BrokerId),
    /// `ottla.balancer.delay.ms` has not passed since a broker changed; holds the remaining time.
    Delay(Duration),
    /// Every partition that should move has already made [`LOAD_BALANCING_MOVES_MAX`] moves today.
    MoveLimit,
}

impl Balancer {
    /// Stores a broker's disk usage. Returns whether this is its first report since it registered,
    /// which moves may have been waiting for.
    pub fn report(&mut self, usage: Usage) -> bool {
        let earlier = self.usage.get(&usage.broker_id);
        let is_news = earlier.is_none_or(|earlier| earlier.broker_epoch != usage.broker_epoch);
        self.usage.insert(usage.broker_id, usage);
        is_news
    }

    /// Stores the result of [`Sessions::working_links`](crate::sessions::Sessions::working_links),
    /// and returns whether the set of working network links has changed.
    pub fn set_working_links(&mut self, links: BTreeSet<Link>) -> bool {
        std::mem::replace(&mut self.paths.working, links) != self.paths.working
    }

    /// Lets optional moves start without `ottla.balancer.delay.ms`, until a broker next changes.
    pub fn start_now(&mut self, image: &Image, now: Duration) {
        self.observe(image, now);
        self.changed_at = None;
        self.is_load_balancing = true;
        self.reset_limits();
    }

    fn reset_limits(&mut self) {
        self.load_balancing_moves.clear();
        self.disk_faults.end_backoffs();
    }

    /// Returns the times of the moves of each partition that has reached its limit.
    fn limited(&self) -> impl Iterator<Item = &Vec<Duration>> {
        self.load_balancing_moves
            .values()
            .filter(|times| times.len() >= LOAD_BALANCING_MOVES_MAX)
    }

    fn observe(&mut self, image: &Image, now: Duration) {
        self.since.retain(|id, _| image.brokers.contains_key(id));
        self.usage.retain(|id, _| image.brokers.contains_key(id));
        self.paths.observe(image, now);
        let staying = || image.brokers.values().filter(|broker| !broker.is_leaving());
        let is_outage =
            staying().filter(|broker| broker.may_be_lost()).count() * 2 > staying().count();
        let had_outage = std::mem::replace(&mut self.is_outage, is_outage);
        let mut members = Vec::new();
        for (&id, broker) in &image.brokers {
            let is_down = broker.may_be_lost();
            let since = self.since.entry(id).or_insert((is_down, now));
            if since.0 != is_down || (is_down && had_outage && !is_outage) {
                *since = (is_down, now);
            }
            if !broker.is_leaving() {
                let is_available = broker.in_service()
                    && !broker.has(BrokerFlag::Maintenance)
                    && broker.demotions.is_empty();
                members.push(Member {
                    id,
                    epoch: broker.epoch,
                    is_available,
                });
            }
        }
        if self.members != members {
            self.members = members;
            self.changed_at = Some(now);
            self.reset_limits();
        }
        self.moved.retain(|_, (at, _)| now < *at + SIZE_MEMORY);
        self.load_balancing_moves.retain(|_, times| {
            times.retain(|time| now < *time + MOVE_WINDOW);
            !times.is_empty()
        });
    }

    /// Returns the time at which the broker will have been in its present state for `wait`.
    fn after(&self, id: BrokerId, wait: Duration) -> Duration {
        let since = self.since.get(&id).map_or(Duration::ZERO, |state| state.1);
        since.saturating_add(wait)
    }

    /// Returns whether the broker is unsuitable as the target of a move: it has been down for
    /// [`TARGET_WAIT`], is full, or is in maintenance.
    fn is_unfit(&self, broker: &BrokerRecord, now: Duration) -> bool {
        let is_gone = broker.may_be_lost() && now >= self.after(broker.broker_id, TARGET_WAIT);
        is_gone || broker.no_space || broker.has(BrokerFlag::Maintenance)
    }

    /// Returns whether the balancer should abandon its move of this partition to this broker.
    fn gives_up(&self, record: &PartitionRecord, broker: &BrokerRecord, now: Duration) -> bool {
        let from = broker.broker_id;
        let is_overdue = |to| self.paths.is_overdue(Link { from, to }, now);
        record.balancing()
            && (self.is_unfit(broker, now)
                || record.is_full_on(from)
                || record.leader().is_some_and(is_overdue))
    }

    /// Returns whether the broker came into service, or went down, less than [`USAGE_WAIT`] ago.
    fn is_new(&self, id: BrokerId, now: Duration) -> bool {
        now < self.after(id, USAGE_WAIT)
    }

    /// Returns whether a network link fails although both brokers have run long enough to ping each
    /// other.
    fn is_broken(&self, link: Link, now: Duration) -> bool {
        self.paths.fails(link) && !self.is_new(link.from, now) && !self.is_new(link.to, now)
    }

    fn hold(&self, image: &Image, settings: &BalancerSettings, now: Duration) -> Option<Hold> {
        let staying = || image.brokers.values().filter(|broker| !broker.is_leaving());
        let unreported =
            staying().filter(|broker| broker.in_service() && self.usage_of(broker).is_none());
        let mut unreported = unreported.map(|broker| broker.broker_id);
        let unmeasured = self.paths.failing().flat_map(|link| [link.to, link.from]);
        let stays = |id| image.broker(id).is_some_and(|broker| !broker.is_leaving());
        let broken = self
            .paths
            .failing()
            .find(|link| stays(link.from) && stays(link.to));
        let demoted = staying().find(|broker| !broker.demotions.is_empty());
        let resting = staying().find(|broker| broker.has(BrokerFlag::Maintenance));
        let down = staying().find(|broker| !broker.in_service());
        let end = self.changed_at.map(|at| at.saturating_add(settings.delay));
        unreported
            .clone()
            .chain(unmeasured)
            .find(|id| self.is_new(*id, now))
            .map(Hold::Starting)
            .or((!settings.is_enabled).then_some(Hold::Paused))
            .or(self.is_outage.then_some(Hold::Outage))
            .or(resting.map(|broker| Hold::Maintenance(broker.broker_id)))
            .or(down.map(|broker| Hold::Unavailable(broker.broker_id)))
            .or(unreported.next().map(Hold::NoUsage))
            .or(broken.map(Hold::Unreachable))
            .or(demoted.map(|broker| Hold::Demoted(broker.broker_id)))
            .or(end
                .filter(|end| now < *end)
                .map(|end| Hold::Delay(end - now)))
    }

    /// Returns the next time at which a delay ends.
    fn next_deadline(&self, settings: &BalancerSettings, now: Duration) -> Option<Duration> {
        let brokers = self.since.iter().flat_map(|(&id, &(is_down, _))| {
            let waits = if is_down {
                [REMOVAL_WAIT, TARGET_WAIT, settings.repair_delay]
            } else {
                [USAGE_WAIT; 3]
            };
            waits.map(|wait| self.after(id, wait))
        });
        let deadlines = brokers
            .chain(self.disk_faults.deadlines(settings.repair_delay))
            .chain(self.paths.deadlines())
            .chain(self.progress.deadlines())
            .chain(self.changed_at.map(|at| at.saturating_add(settings.delay)))
            .chain(self.limited().map(|times| times[0] + MOVE_WINDOW));
        deadlines.filter(|at| *at > now).min()
    }
}

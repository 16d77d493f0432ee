//! Decides from the collected observations whether a cluster is healthy, and whether a node is safe
//! to stop. This module does no I/O.
//!
//! # Invariant
//! Anything that could not be checked counts as a problem, and makes it unsafe to stop a node
//! (guarantee `accurate-health`).

mod links;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use ottla_types::{BrokerId, DegradationKind, LinkState};

use self::links::connected;
pub use self::links::{Link, LinkKind, UncheckedLogin};
use crate::metadata::TopicPartition;

/// Maximum number of [`Problem::Obstacle`]s to report. Obstacles are grouped by their reason, but a
/// reason that contains a file name is different for every partition.
const OBSTACLES_MAX: usize = 10;
/// Maximum number of failing logins between nodes to report, because a single cause, such as an
/// expired certificate, can affect every pair of nodes.
const LOGINS_MAX: usize = 5;

/// What is known about a cluster's nodes and partitions: see
/// [`Admin::health`](crate::Admin::health).
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// Whether the controller quorum is unavailable: no broker reaches an active controller that a
    /// majority of the voters follows.
    pub lacks_quorum: bool,
    /// The active controller, if known.
    pub active_controller: Option<BrokerId>,
    /// The registered brokers.
    pub brokers: BTreeMap<BrokerId, NodeStatus>,
    /// The flags of brokers, such as `maintenance`. A flag alone is not a health problem.
    pub flags: BTreeMap<BrokerId, Vec<String>>,
    /// The hangs and demotions that brokers report about themselves, with each broker's worst
    /// first.
    pub degradations: Vec<Degradation>,
    /// The network links between the responding nodes. Empty for Apache Kafka, which measures no
    /// links.
    pub links: Vec<Link>,
    /// Why replicas fail or partitions have no leader, as lowercase clauses. Each broker reports a
    /// limited number of partitions.
    pub obstacles: BTreeSet<(String, TopicPartition)>,
    /// The replicas that are failing for a reason in [`Health::obstacles`], even if they are still
    /// in the ISR.
    pub failing_replicas: BTreeSet<(BrokerId, TopicPartition)>,
    /// The reassignments that have begun and make no progress, with the reasons.
    pub blocked_moves: Vec<(String, TopicPartition)>,
    /// Each Ottla broker's log directories that are `failed`, `stalled`, `full` or `demoted`, by
    /// path.
    pub degraded_dirs: BTreeMap<BrokerId, BTreeMap<String, String>>,
    /// The brokers that cannot use `ottla.journal.dir`, each with a clause that begins with the path.
    pub journal_volume_problems: BTreeMap<BrokerId, String>,
    /// The brokers that cannot use their object storage bucket, or have not yet shown that they
    /// can, with the reasons.
    pub bucket_problems: BTreeMap<BrokerId, Vec<String>>,
    /// The first problem of each mirror that has one. The text may quote the source cluster.
    pub mirror_problems: Vec<String>,
    /// The brokers that enforce no ACLs, although another broker does.
    pub open_brokers: BTreeSet<BrokerId>,
    /// The test logins between nodes that fail now or would fail after a restart, as lowercase
    /// clauses. Existing connections may still work.
    pub login_problems: BTreeSet<String>,
    /// The test logins between nodes that got no answer, and so were neither accepted nor rejected.
    pub unchecked_logins: BTreeSet<UncheckedLogin>,
    /// The brokers that truncated records which may have been acknowledged, and keep those records
    /// as a stray of kind [`ottla_types::StrayKind::PossibleLoss`].
    pub possible_losses: Vec<BrokerId>,
    /// Set while brokers delete no records by retention or compaction.
    pub retention_hold: Option<RetentionHold>,
    /// Notes for the operator that do not make the cluster unhealthy, as lowercase clauses.
    pub notices: Vec<String>,
    /// The controllers; empty if the quorum could not be described.
    pub controllers: BTreeMap<BrokerId, NodeStatus>,
    /// The partitions, including internal ones; empty if no broker has current metadata.
    pub partitions: Vec<PartitionHealth>,
    /// What could not be checked and why, as clauses that follow "could not check".
    pub unchecked: Vec<String>,
}

/// A condition that keeps a running broker from working normally, such as a stalled disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Degradation {
    /// The degraded broker.
    pub broker: BrokerId,
    /// What is wrong.
    pub kind: DegradationKind,
    /// What was measured, as a lowercase clause that names the disk or the link.
    pub evidence: String,
}

/// Retention and compaction are on hold, because the metadata went back in time and its configs may be
/// outdated. The disks fill up until an operator releases the hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionHold {
    /// What happened to the metadata, as a lowercase clause.
    pub reason: String,
    /// The free space of each broker's fullest disk, if it is known.
    pub free_bytes: BTreeMap<BrokerId, u64>,
}

impl RetentionHold {
    fn evidence(&self) -> String {
        let free = self.free_bytes.iter();
        let free = free.map(|(id, bytes)| format!("{} MiB on broker {id}", bytes >> 20));
        let free = Some(Vec::from_iter(free).join(", ")).filter(|free| !free.is_empty());
        format!(
            "{}, so first check retention.* and cleanup.policy of the topics. Free space: {}",
            self.reason,
            free.as_deref().unwrap_or("unknown")
        )
    }
}

/// The condition of a broker or a controller, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeStatus {
    /// The controller has fenced the broker.
    Down,
    /// The node is a voter with the broker role, and its broker has yet to join the cluster.
    NotRegistered,
    /// The node does not respond. Either the controller has not fenced the broker yet, or only the
    /// caller cannot reach it.
    Unreachable,
    /// The broker responds, but its metadata is not current.
    Stale,
    /// A log directory is offline.
    FailedDisk,
    /// The broker or one of its disks hangs, or is demoted for being slow.
    Degraded(DegradationKind),
    /// A disk of the broker is full.
    FullDisk,
    /// The broker is in a controlled shutdown.
    ShuttingDown,
    /// The controller lacks committed entries of the metadata log.
    Lagging,
    /// The controller has yet to be added to the voters.
    NotVoter,
    /// Nothing is wrong.
    Up,
}

impl NodeStatus {
    /// Returns the status as text that completes "broker 1 is ...", such as "down".
    pub const fn label(self) -> &'static str {
        match self {
            NodeStatus::Down => "down",
            NodeStatus::NotRegistered => "not registered",
            NodeStatus::Unreachable => "unreachable",
            NodeStatus::Stale => "cut off from the quorum",
            NodeStatus::FailedDisk => "on a failed disk",
            NodeStatus::Degraded(DegradationKind::StalledDisk) => "on a stalled disk",
            NodeStatus::Degraded(DegradationKind::Blocked) => "blocked",
            NodeStatus::Degraded(DegradationKind::Demoted) => "demoted",
            NodeStatus::Degraded(DegradationKind::DemotedDisk) => "on a demoted disk",
            NodeStatus::FullDisk => "on a full disk",
            NodeStatus::ShuttingDown => "shutting down",
            NodeStatus::Lagging => "catching up",
            NodeStatus::NotVoter => "not voting",
            NodeStatus::Up => "up",
        }
    }
}

/// The availability of a partition, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionStatus {
    /// The partition's state is unknown, because the metadata is stale.
    Unknown,
    /// The partition has no leader.
    Offline,
    /// The ISR is smaller than `min.insync.replicas`, so writes with `acks=all` are rejected.
    BelowMinIsr,
    /// A replica is out of sync.
    UnderReplicated,
    /// Only replicas that a reassignment adds are out of sync.
    Reassigning,
    /// All replicas are in sync.
    InSync,
}

impl PartitionStatus {
    /// Classifies a partition by its replica counts. `adding` is the number of replicas that a
    /// reassignment is adding and that are not in sync yet; `replicas` includes them.
    pub const fn of(
        has_leader: bool,
        replicas: usize,
        in_sync: usize,
        adding: usize,
        min_isr: usize,
    ) -> PartitionStatus {
        if !has_leader {
            PartitionStatus::Offline
        } else if in_sync == replicas {
            PartitionStatus::InSync
        } else if in_sync < min_isr {
            PartitionStatus::BelowMinIsr
        } else if in_sync + adding < replicas {
            PartitionStatus::UnderReplicated
        } else {
            PartitionStatus::Reassigning
        }
    }

    /// Returns the status as text that completes "the partition is ...", such as "offline".
    pub const fn label(self) -> &'static str {
        match self {
            PartitionStatus::Unknown => "unknown",
            PartitionStatus::Offline => "offline",
            PartitionStatus::BelowMinIsr => "below min ISR",
            PartitionStatus::UnderReplicated => "under-replicated",
            PartitionStatus::Reassigning => "reassigning",
            PartitionStatus::InSync => "in sync",
        }
    }
}

/// The replication state of one partition.
#[derive(Clone, Debug)]
pub struct PartitionHealth {
    /// The topic and index.
    pub partition: TopicPartition,
    /// The result of [`PartitionStatus::of`].
    pub status: PartitionStatus,
    /// The leader, if any.
    pub leader: Option<BrokerId>,
    /// The assigned replicas.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// The eligible leader replicas: replicas outside the ISR that have every committed record
    /// (KIP-966). Empty if they are unknown.
    pub elr: Vec<BrokerId>,
    /// `min.insync.replicas`, capped by the replication factor; `None` if it could not be read.
    pub min_isr: Option<usize>,
}

/// A reason why a cluster is not healthy, or why a node must not be stopped. It displays as a
/// lowercase clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// Leaders cannot be elected, and the state of the partitions is unknown.
    NoQuorum,
    /// These brokers have this status, which is not `Up`.
    Brokers(NodeStatus, Vec<BrokerId>),
    /// These controllers have this status, which is not `Up`. Omits a node whose broker is already
    /// reported as absent.
    Controllers(NodeStatus, Vec<BrokerId>),
    /// An entry of [`Health::degradations`].
    Degraded(Degradation),
    /// An entry of [`Health::journal_volume_problems`].
    JournalVolume(BrokerId, String),
    /// Pings on these network links get no response. All the links lead to the same listener.
    Silent(Vec<Link>),
    /// An entry of [`Health::login_problems`].
    Login(String),
    /// These brokers are in [`Health::open_brokers`].
    NoAuthorizer(Vec<BrokerId>),
    /// The entries of [`Health::obstacles`] with this reason.
    Obstacle(String, Vec<TopicPartition>),
    /// The reassignments of these partitions make no progress, for this reason.
    BlockedMoves(String, Vec<TopicPartition>),
    /// Fewer brokers have registered than the caller expects.
    TooFewBrokers {
        /// The number of brokers that have registered.
        registered: usize,
        /// The number of brokers that the caller expects.
        expected: usize,
    },
    /// These partitions have this unhealthy status.
    Partitions(PartitionStatus, Vec<TopicPartition>),
    /// These brokers are in [`Health::bucket_problems`].
    Bucket(Vec<BrokerId>),
    /// [`Health::mirror_problems`] is not empty.
    Mirror,
    /// These brokers are in [`Health::possible_losses`].
    PossibleLoss(Vec<BrokerId>),
    /// [`Health::retention_hold`] is set.
    RetentionHeld(RetentionHold),
    /// An entry of [`Health::unchecked`].
    Unchecked(String),
    /// Without the node, too few voters would be up to date.
    WouldLoseQuorum {
        /// The number of voters that would remain and are up to date.
        remaining: usize,
        /// The total number of voters.
        voters: usize,
    },
    /// Without the node, these partitions would be offline or below min ISR.
    WouldDegrade(PartitionStatus, Vec<TopicPartition>),
}

impl Health {
    /// Returns whether everything was checked, and nothing is wrong.
    pub fn is_healthy(&self) -> bool {
        self.problems().is_empty()
    }

    /// Returns all problems: those of the quorum first, then those of nodes, links, partitions, the
    /// bucket and mirrors, and finally what could not be checked.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.lacks_quorum.then_some(Problem::NoQuorum));
        let degraded = |nodes: &BTreeMap<BrokerId, NodeStatus>| {
            let all = nodes.iter().map(|(id, status)| (*status, *id));
            Vec::from_iter(all.filter(|(status, _)| *status != NodeStatus::Up))
        };
        let mut brokers = degraded(&self.brokers);
        let mut controllers = degraded(&self.controllers);
        brokers.retain(|(status, id)| self.worst_degradation(*id) != Some(*status));
        // Report an absent node with both roles only once, as a broker.
        controllers.retain(|(_, id)| !self.is_absent(*id));
        problems.extend(group(brokers, Problem::Brokers));
        problems.extend(group(controllers, Problem::Controllers));
        problems.extend(self.degradations.iter().cloned().map(Problem::Degraded));
        let volumes = self.journal_volume_problems.clone().into_iter();
        problems.extend(volumes.map(|(broker, clause)| Problem::JournalVolume(broker, clause)));
        problems.extend(self.link_problems(|id| !self.is_absent(id)));
        problems.extend(self.problems_with_logins(|_| true));
        if !self.open_brokers.is_empty() {
            let ids = self.open_brokers.iter().copied().collect();
            problems.push(Problem::NoAuthorizer(ids));
        }
        let partitions = self
            .partitions
            .iter()
            .filter(|partition| partition.status < PartitionStatus::Reassigning)
            .map(|partition| (partition.status, partition.partition.clone()));
        problems.extend(group(partitions.collect(), Problem::Partitions));
        let obstacles = group(self.obstacles.iter().cloned().collect(), Problem::Obstacle);
        problems.extend(obstacles.into_iter().take(OBSTACLES_MAX));
        problems.extend(group(self.blocked_moves.clone(), Problem::BlockedMoves));
        if !self.possible_losses.is_empty() {
            problems.push(Problem::PossibleLoss(self.possible_losses.clone()));
        }
        problems.extend(self.retention_hold.clone().map(Problem::RetentionHeld));
        if !self.bucket_problems.is_empty() {
            problems.push(Problem::Bucket(
                self.bucket_problems.keys().copied().collect(),
            ));
        }
        problems.extend((!self.mirror_problems.is_empty()).then_some(Problem::Mirror));
        problems.extend(self.unchecked.iter().cloned().map(Problem::Unchecked));
        problems
    }

    /// Returns the status for a broker's worst degradation, or `None` if it reports no degradation.
    pub fn worst_degradation(&self, id: BrokerId) -> Option<NodeStatus> {
        let own = self.degradations.iter().filter(|found| found.broker == id);
        own.map(|found| NodeStatus::Degraded(found.kind)).min()
    }

    /// Returns whether a node's broker is down, not registered, unreachable or stale. Further
    /// problems of such a node are consequences, and are not reported.
    fn is_absent(&self, id: BrokerId) -> bool {
        self.brokers
            .get(&id)
            .is_some_and(|status| *status <= NodeStatus::Stale)
    }

    /// Returns the problems of links that are not up, if `counts` is true for the nodes at both
    /// ends.
    fn link_problems(&self, counts: impl Fn(BrokerId) -> bool) -> Vec<Problem> {
        let mut silent = Vec::new();
        let mut unknown = Vec::new();
        for link in self
            .links
            .iter()
            .filter(|link| counts(link.from) && counts(link.to))
        {
            match link.state {
                LinkState::Silent => silent.push(((link.kind, link.to), link.clone())),
                LinkState::Unknown => unknown.push(((link.kind, link.to), link.from)),
                LinkState::Up => {}
            }
        }
        let mut problems = group(silent, |_, links| Problem::Silent(links));
        problems.extend(group(unknown, |(kind, to), callers| {
            let role = kind.role();
            let callers = nodes(kind.role(), &callers);
            Problem::Unchecked(format!(
                "the link from {callers} to {role} {to}: no response yet"
            ))
        }));
        problems
    }

    /// Returns whether a node responds as a broker (for replication links) or as a controller (for
    /// quorum links). The links and logins of a node that does not respond are not reported.
    pub(crate) fn responds(&self, kind: LinkKind, id: BrokerId) -> bool {
        let nodes = match kind {
            LinkKind::Replication => &self.brokers,
            LinkKind::Quorum => &self.controllers,
        };
        nodes
            .get(&id)
            .is_some_and(|status| *status > NodeStatus::Stale)
    }

    /// Returns the failing logins between nodes. If no login fails, returns the unanswered logins
    /// for which `counts` is true for both nodes.
    fn problems_with_logins(&self, counts: impl Fn(BrokerId) -> bool) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.login_problems.iter().cloned().map(Problem::Login));
        if problems.is_empty() {
            for login in &self.unchecked_logins {
                if counts(login.from) && counts(login.to) && !self.explains(login) {
                    problems.push(Problem::Unchecked(login.what.clone()));
                }
            }
        }
        problems.truncate(LOGINS_MAX);
        problems
    }

    /// Returns whether `login` got no answer because of a node or link problem that is reported
    /// separately.
    fn explains(&self, login: &UncheckedLogin) -> bool {
        let UncheckedLogin { kind, from, to, .. } = *login;
        let links = self.broken_links(kind);
        let is_cut_off = links.iter().any(|link| link.from == from && link.to == to);
        // A controller that is not a voter may never have been started.
        let is_outside_quorum =
            kind == LinkKind::Quorum && self.controllers.get(&to) == Some(&NodeStatus::NotVoter);
        is_cut_off || is_outside_quorum || self.is_absent(from) || !self.responds(kind, to)
    }

    fn broken_links(&self, kind: LinkKind) -> Vec<&Link> {
        let broken = self.links.iter().filter(|link| link.state != LinkState::Up);
        broken.filter(|link| link.kind == kind).collect()
    }

    /// Returns the reasons why stopping `node` now could lose the controller quorum or make a
    /// partition unavailable. The node is safe to stop if the result is empty. The remaining nodes
    /// count only if they can reach each other.
    pub fn risks_of_stopping(&self, node: BrokerId) -> Vec<Problem> {
        let mut risks = Vec::from_iter(self.lacks_quorum.then_some(Problem::NoQuorum));
        risks.extend(self.unchecked.iter().cloned().map(Problem::Unchecked));
        let is_known = self.brokers.contains_key(&node) || self.controllers.contains_key(&node);
        if risks.is_empty() && !is_known {
            risks.push(Problem::Unchecked(format!(
                "node {node}: the cluster has no such node"
            )));
        }
        let voters = || {
            self.controllers
                .iter()
                .filter(|(_, status)| **status != NodeStatus::NotVoter)
        };
        let leaves = |id| id == node || self.brokers.get(&id) == Some(&NodeStatus::ShuttingDown);
        let remaining = voters().filter(|(id, status)| !leaves(**id) && **status == NodeStatus::Up);
        let remaining = remaining.map(|(id, _)| *id).collect();
        let remaining = connected(remaining, &self.broken_links(LinkKind::Quorum)).len();
        let voters = voters().count();
        if !self.lacks_quorum && self.controllers.contains_key(&node) && 2 * remaining <= voters {
            risks.push(Problem::WouldLoseQuorum { remaining, voters });
        }
        risks.extend(self.risks_to_partitions(node));
        // Logins between nodes must work, because both the failover and the node's restart open new
        // connections. But if `node` is not up, ignore its own unanswered logins: a degraded node
        // may never finish a login, and stopping it is the remedy.
        let roles = [self.brokers.get(&node), self.controllers.get(&node)];
        let is_up = roles.into_iter().flatten().min() == Some(&NodeStatus::Up);
        risks.extend(self.problems_with_logins(|id| id != node || is_up));
        if !risks.is_empty() {
            risks.extend(self.link_problems(|id| id != node && !self.is_absent(id)));
        }
        risks
    }

    fn risks_to_partitions(&self, node: BrokerId) -> Vec<Problem> {
        let broken = self.broken_links(LinkKind::Replication);
        let mut degraded = Vec::new();
        let mut unknown = None;
        for partition in self
            .partitions
            .iter()
            .filter(|partition| partition.isr.contains(&node))
        {
            let name = || partition.partition.clone();
            // Do not count a replica that is failing or whose broker is not up: it will soon leave
            // the ISR.
            let stays = |id: &BrokerId| {
                *id != node
                    && self.brokers.get(id) == Some(&NodeStatus::Up)
                    && !self.failing_replicas.contains(&(*id, name()))
            };
            if !partition.isr.iter().chain(&partition.elr).any(stays) {
                degraded.push((PartitionStatus::Offline, name()));
                continue;
            }
            let left = |ids: &[BrokerId]| {
                connected(ids.iter().copied().filter(stays).collect(), &broken).len()
            };
            match partition.min_isr {
                None => unknown = Some(&partition.partition.topic),
                Some(min_isr) if left(&partition.isr) >= min_isr => {}
                Some(min_isr)
                    if left(&partition.replicas) >= min_isr
                        && self.holds_up(node, partition, &broken) => {}
                Some(_) => degraded.push((PartitionStatus::BelowMinIsr, name())),
            }
        }
        let mut risks = group(degraded, Problem::WouldDegrade);
        risks.extend(unknown.map(|topic| {
            Problem::Unchecked(format!(
                "min.insync.replicas of {topic}: it needs DESCRIBE_CONFIGS on the topic"
            ))
        }));
        risks
    }

    /// Returns whether `node` is the reason why a partition accepts no writes now, so that stopping
    /// the node would help. A healthy node is never the reason, even below min ISR, because the
    /// other replicas are about to catch up from it.
    fn holds_up(&self, node: BrokerId, partition: &PartitionHealth, broken: &[&Link]) -> bool {
        let silent_links = broken.iter().filter(|link| {
            link.state == LinkState::Silent
                && partition.leader == Some(link.to)
                && link.touches(node)
        });
        let mut disconnected_followers = silent_links.map(|link| link.from);
        if partition.status == PartitionStatus::BelowMinIsr {
            self.worst_degradation(node).is_some()
                || disconnected_followers.any(|id| partition.elr.contains(&id))
        } else {
            // With an ISR larger than min ISR, the leader could drop the disconnected follower and
            // keep accepting writes.
            Some(partition.isr.len()) == partition.min_isr
                && disconnected_followers.any(|id| partition.isr.contains(&id))
        }
    }

    /// Returns whether a majority of the voters is in contact with the active controller.
    pub fn has_majority(controllers: &BTreeMap<BrokerId, NodeStatus>) -> bool {
        let voters = controllers
            .values()
            .filter(|status| **status != NodeStatus::NotVoter);
        let silent = voters
            .clone()
            .filter(|status| **status == NodeStatus::Unreachable);
        2 * silent.count() < voters.count()
    }
}

/// Groups `items` by their key, such as a status, and returns one problem per group in key order.
fn group<S: Ord, T>(items: Vec<(S, T)>, problem: fn(S, Vec<T>) -> Problem) -> Vec<Problem> {
    let mut groups: BTreeMap<S, Vec<T>> = BTreeMap::new();
    for (status, item) in items {
        groups.entry(status).or_default().push(item);
    }
    let groups = groups.into_iter();
    groups.map(|(status, all)| problem(status, all)).collect()
}

impl Problem {
    /// Returns the partitions that the problem is about, if any.
    pub fn partitions(&self) -> &[TopicPartition] {
        match self {
            Problem::Partitions(_, partitions)
            | Problem::Obstacle(_, partitions)
            | Problem::BlockedMoves(_, partitions)
            | Problem::WouldDegrade(_, partitions) => partitions,
            Problem::NoQuorum
            | Problem::Degraded(_)
            | Problem::JournalVolume(..)
            | Problem::Silent(_)
            | Problem::TooFewBrokers { .. }
            | Problem::Brokers(..)
            | Problem::Controllers(..)
            | Problem::Bucket(_)
            | Problem::Login(_)
            | Problem::NoAuthorizer(_)
            | Problem::Mirror
            | Problem::PossibleLoss(_)
            | Problem::RetentionHeld(_)
            | Problem::Unchecked(_)
            | Problem::WouldLoseQuorum { .. } => &[],
        }
    }

    /// Returns the measurement behind the problem, if any. It is separate from the problem's text
    /// because it changes with every check, as in "a ping has waited for 1200 ms".
    pub fn evidence(&self) -> Option<String> {
        match self {
            Problem::Degraded(degradation) => Some(degradation.evidence.clone()),
            Problem::RetentionHeld(hold) => Some(hold.evidence()),
            Problem::Silent(links) => {
                let waiting_ms = links.iter().map(|link| link.waiting_ms).max()?;
                Some(format!("a ping has waited for {waiting_ms} ms"))
            }
            _ => None,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.partitions().len();
        let plural = if count == 1 { "" } else { "s" };
        let are = if count == 1 { "is" } else { "are" };
        match self {
            Problem::NoQuorum => f.write_str("the controller quorum is unavailable"),
            Problem::Brokers(status, ids) => write_nodes(f, "broker", ids, *status),
            Problem::Controllers(status, ids) => write_nodes(f, "controller", ids, *status),
            Problem::Degraded(Degradation { broker, kind, .. }) => {
                write_nodes(f, "broker", &[*broker], NodeStatus::Degraded(*kind))
            }
            Problem::Silent(links) => {
                let Some(Link {
                    kind, to, address, ..
                }) = links.first()
                else {
                    return Ok(());
                };
                let role = kind.role();
                let callers = nodes(role, &Vec::from_iter(links.iter().map(|link| link.from)));
                write!(f, "{callers} cannot reach {role} {to} at {address}")
            }
            Problem::JournalVolume(broker, clause) => {
                write!(f, "broker {broker}'s journal volume {clause}")
            }
            Problem::Obstacle(reason, _) => f.write_str(reason),
            Problem::BlockedMoves(reason, _) => {
                write!(f, "{count} move{plural} {are} blocked ({reason})")
            }
            Problem::TooFewBrokers {
                registered,
                expected,
            } => {
                write!(f, "{registered} of {expected} brokers have registered")
            }
            Problem::Partitions(status, _) => {
                write!(f, "{count} partition{plural} {are} {}", status.label())
            }
            Problem::Bucket(ids) => write!(
                f,
                "the bucket or the backup needs attention on {}",
                nodes("broker", ids)
            ),
            Problem::PossibleLoss(ids) => write!(
                f,
                "{} truncated records that may have been acknowledged (see `ottla stray list`)",
                nodes("broker", ids)
            ),
            Problem::RetentionHeld(_) => f.write_str(
                "retention and compaction are on hold until you run \
                 `ottla config set brokers ottla.restore.retention.hold=false`",
            ),
            Problem::Login(clause) => f.write_str(clause),
            Problem::NoAuthorizer(ids) => write!(
                f,
                "no ACL is enforced on {}: set authorizer.class.name as on the other brokers",
                nodes("broker", ids)
            ),
            Problem::Mirror => f.write_str("a mirror has a problem"),
            Problem::Unchecked(what) => write!(f, "could not check {what}"),
            Problem::WouldLoseQuorum { remaining, voters } => write!(
                f,
                "the controller quorum would lose its majority, with {remaining} of {voters} voters up to date"
            ),
            Problem::WouldDegrade(status, _) => {
                write!(f, "{count} partition{plural} would be {}", status.label())
            }
        }
    }
}

/// Writes a clause such as "brokers 2 and 3 are down".
fn write_nodes(
    f: &mut fmt::Formatter<'_>,
    role: &str,
    ids: &[BrokerId],
    status: NodeStatus,
) -> fmt::Result {
    let are = if ids.len() == 1 { "is" } else { "are" };
    write!(f, "{} {are} {}", nodes(role, ids), status.label())
}

/// Returns a subject such as "brokers 2 and 3".
fn nodes(role: &str, ids: &[BrokerId]) -> String {
    match ids {
        [] => format!("no {role}s"),
        [id] => format!("{role} {id}"),
        [others @ .., last] => {
            let others = Vec::from_iter(others.iter().map(ToString::to_string)).join(", ");
            format!("{role}s {others} and {last}")
        }
    }
}

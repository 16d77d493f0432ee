//! What the balancer does, would do and cannot do, and the requests that brokers send to it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_placement::{Mobility, Obstacle, Plan, Reason};
use ottla_types::{BrokerCondition, BrokerId, MoveState, PartitionId, PartitionIndex, TopicId};

use super::{Balancer, Hold, Link, Usage, outlook::within, view::View};
use crate::{BrokerFlag, BrokerRecord, Image, PartitionRecord};

/// The number of partitions in each state that a status lists.
const LISTED_MAX: usize = 1_000;

/// A broker's call to the balancer of the active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reports a broker's disk usage. The response is an empty [`Status`].
    Report(Usage),
    Describe(Scope),
    /// Starts load balancing without its delay ([`Balancer::start_now`]), and describes the
    /// cluster.
    Start,
    /// Asks for the sizes of the partitions that this broker must copy. The response has only
    /// [`Status::sizes`].
    Sizes(BrokerId),
}

/// The part of the cluster that a balancer status covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Cluster,
    /// The partitions that keep this broker from being drained, or from giving up its leaders.
    Broker(BrokerId),
    /// The changes of this topic's replication factor, and its moves in progress.
    Topic(TopicId),
}

/// The balancer's report to an operator: the load of the brokers, and the moves that are blocked,
/// in progress or planned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Why some moves may not start.
    pub waiting: Option<String>,
    pub is_paused: bool,
    pub brokers: Vec<BrokerBalance>,
    pub totals: Totals,
    /// The first 1,000 partitions of each state: blocked, moving and planned.
    pub partitions: Vec<PartitionBalance>,
    /// See [`Balancer::sizes`].
    pub sizes: BTreeMap<TopicId, Vec<(PartitionIndex, u64)>>,
}

/// How many partitions are blocked, moving or planned to move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub blocked: u64,
    pub moving: u64,
    pub planned: u64,
    /// The bytes that the moving and planned partitions copy, including those already copied.
    pub bytes: u64,
    /// The number of partitions in the whole cluster that load balancing skips, for example because
    /// a client assigned their replicas.
    pub unmanaged: u64,
}

/// One broker's load and conditions in the balancer's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerBalance {
    pub broker_id: BrokerId,
    pub rack: Option<String>,
    /// The broker's [`BrokerRecord::conditions`], plus conditions that only the balancer knows,
    /// such as `Drained`.
    pub conditions: Vec<BrokerCondition>,
    pub replicas: u64,
    pub leaders: u64,
    pub bytes: u64,
    pub disk_percent: Option<u64>,
    /// A sentence about when the broker's replicas will be rebuilt, if it is down and not declared
    /// lost yet.
    pub outlook: Option<String>,
}

/// One partition that the balancer moves, plans to move or cannot move, with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionBalance {
    pub id: PartitionId,
    pub state: MoveState,
    pub replicas: Vec<BrokerId>,
    /// The replicas after the move. Empty if the move is blocked before it has begun.
    pub target: Vec<BrokerId>,
    /// The bytes to copy.
    pub bytes: u64,
    pub reason: String,
}

/// The findings of one round, from which a [`Status`] of any scope is made.
#[derive(Debug, Default)]
pub struct Survey {
    hold: Option<Hold>,
    is_paused: bool,
    brokers: Vec<BrokerBalance>,
    unmanaged: u64,
    rows: Vec<Row>,
    /// The moves that would be planned without any [`Hold`]. Only the status of the whole cluster
    /// shows them, because a command that waits for a broker or a topic must not wait for moves
    /// that do not start.
    preview: Option<Vec<Row>>,
}

#[derive(Debug)]
struct Row {
    id: PartitionId,
    replicas: Vec<BrokerId>,
    target: Vec<BrokerId>,
    bytes: u64,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Planned(Reason),
    Balancing,
    Reassigning,
    Obstacle(Obstacle),
    Offline,
    Unsafe,
    BelowMinIsr,
    TargetDown(BrokerId),
    TargetDemoted(BrokerId),
    /// A target replica on this broker is out of sync, and its disk is demoted.
    DiskDemoted(BrokerId),
    /// A new replica's broker cannot connect to the leader.
    Unreachable(Link),
    NoProgress(BrokerId),
    /// A replica is rebuilt because its disk has been demoted for the repair delay.
    Evacuated(BrokerId),
    NoSuccessor(BrokerId),
}

impl Survey {
    pub(super) fn new(
        balancer: &Balancer,
        view: &View<'_>,
        plan: Plan,
        hold: Option<Hold>,
    ) -> Self {
        let mut rows = Vec::new();
        let mut add = |at: usize, target: Vec<BrokerId>, cause| {
            let (id, record) = view.records[at];
            let replicas = record.original_replicas();
            let copies = target.iter().filter(|id| !replicas.contains(id)).count();
            rows.push(Row {
                bytes: view.partitions[at].bytes * copies as u64,
                id,
                replicas,
                target,
                cause,
            });
        };
        let blocked = BTreeSet::from_iter(plan.blocked.iter().map(|(at, _)| *at));
        for (at, obstacle) in plan.blocked {
            add(at, Vec::new(), Cause::Obstacle(obstacle));
        }
        for (at, (_, record)) in view.records.iter().enumerate() {
            if let Some(cause) =
                obstruction(balancer, view, record).filter(|_| !blocked.contains(&at))
            {
                add(at, record.target_replicas(), cause);
            } else if let Some(cause) = standstill(view.image, record) {
                add(at, Vec::new(), cause);
            } else if record.is_reassigning() && record.leader().is_some() && !blocked.contains(&at)
            {
                let cause = if record.balancing() {
                    Cause::Balancing
                } else {
                    Cause::Reassigning
                };
                add(at, record.target_replicas(), cause);
            }
        }
        for step in plan.moves {
            let is_sure = view.partitions[step.partition].mobility == Mobility::Free
                && step.reason.is_optional();
            if is_sure
                || view
                    .checked(step.partition, Some(step.replicas.clone()))
                    .is_some()
            {
                let cause = planned(view.image, view.records[step.partition].1, step.reason);
                add(step.partition, step.replicas, cause);
            } else if !blocked.contains(&step.partition) {
                add(step.partition, Vec::new(), Cause::Unsafe);
            }
        }
        Survey {
            hold,
            is_paused: !view.image.balancer_settings().is_enabled,
            brokers: brokers(balancer, view),
            unmanaged: view
                .records
                .iter()
                .filter(|(_, record)| !record.managed())
                .count() as u64,
            rows,
            preview: None,
        }
    }

    pub(super) fn add_preview(&mut self, preview: Survey) {
        self.hold = preview.hold;
        self.preview = Some(preview.rows);
    }

    pub fn totals(&self, scope: Scope) -> Totals {
        let mut totals = Totals {
            unmanaged: self.unmanaged,
            ..Totals::default()
        };
        for row in self.rows_in(scope) {
            totals.bytes += row.bytes;
            *match row.cause.state() {
                MoveState::Blocked => &mut totals.blocked,
                MoveState::Moving => &mut totals.moving,
                MoveState::Planned => &mut totals.planned,
            } += 1;
        }
        totals
    }

    pub fn status(&self, scope: Scope) -> Status {
        let listed = |state| {
            let rows = self
                .rows_in(scope)
                .filter(move |row| row.cause.state() == state);
            rows.take(LISTED_MAX).map(move |row| PartitionBalance {
                id: row.id,
                state,
                replicas: row.replicas.clone(),
                target: row.target.clone(),
                bytes: row.bytes,
                reason: row.cause.describe(),
            })
        };
        let states = [MoveState::Blocked, MoveState::Moving, MoveState::Planned];
        // Only `Hold::Starting` delays a decommission or a change of the replication factor, so the
        // status of a broker or topic shows no other hold.
        let hold = self
            .hold
            .filter(|hold| scope == Scope::Cluster || matches!(hold, Hold::Starting(_)));
        Status {
            waiting: hold.map(Hold::describe),
            is_paused: self.is_paused,
            brokers: self.brokers.clone(),
            totals: self.totals(scope),
            partitions: states.into_iter().flat_map(listed).collect(),
            sizes: BTreeMap::new(),
        }
    }

    fn rows_in(&self, scope: Scope) -> impl Iterator<Item = &Row> {
        let is_draining = self.brokers.iter().any(|broker| {
            scope == Scope::Broker(broker.broker_id)
                && broker
                    .conditions
                    .contains(&BrokerCondition::Decommissioning)
        });
        let preview = self.preview.as_ref().filter(|_| scope == Scope::Cluster);
        preview
            .unwrap_or(&self.rows)
            .iter()
            .filter(move |row| match (scope, row.cause) {
                (Scope::Cluster, _) => true,
                (Scope::Broker(id), Cause::NoSuccessor(leader)) => id == leader,
                (Scope::Broker(id), _) => {
                    is_draining && (row.replicas.contains(&id) || row.target.contains(&id))
                }
                (Scope::Topic(_), Cause::NoSuccessor(_)) => false,
                (Scope::Topic(_), Cause::Planned(reason)) if reason.is_optional() => false,
                (Scope::Topic(id), _) => row.id.topic_id == id,
            })
    }
}

fn planned(image: &Image, record: &PartitionRecord, reason: Reason) -> Cause {
    match reason {
        Reason::Unfit(id) if is_on_demoted_disk(image, record, id) => Cause::Evacuated(id),
        reason => Cause::Planned(reason),
    }
}

/// Returns whether the replica's disk is demoted. The partition's record shows that as
/// `DiskFault::Full`, so the broker's demotions must tell the two apart.
fn is_on_demoted_disk(image: &Image, record: &PartitionRecord, id: BrokerId) -> bool {
    record.is_full_on(id) && image.broker(id).is_some_and(BrokerRecord::has_demoted_disk)
}

/// Returns why a reassignment between running brokers makes no progress.
fn obstruction(balancer: &Balancer, view: &View<'_>, record: &PartitionRecord) -> Option<Cause> {
    let to = record.leader().filter(|_| record.is_reassigning())?;
    let mut awaited = Vec::from_iter(record.pending_replicas());
    if awaited.is_empty() {
        awaited = record.target_replicas();
        awaited.retain(|id| !record.isr().contains(id));
    }
    awaited.into_iter().find_map(|from| {
        let broker = view
            .image
            .broker(from)
            .filter(|broker| broker.in_service())?;
        let link = Link { from, to };
        let is_demoted = broker.demotion().is_some();
        if balancer.is_broken(link, view.now) {
            Some(Cause::Unreachable(link))
        } else if is_demoted && (record.balancing() || broker.is_stuck()) {
            Some(Cause::TargetDemoted(from))
        } else if is_on_demoted_disk(view.image, record, from) {
            Some(Cause::DiskDemoted(from))
        } else {
            balancer
                .progress
                .is_stalled(from, view.now)
                .then_some(Cause::NoProgress(from))
        }
    })
}

/// Returns why a partition cannot move, for causes that the planner does not know: no leader, a
/// target that is down, too few in-sync targets, or no successor for a leader in maintenance.
fn standstill(image: &Image, record: &PartitionRecord) -> Option<Cause> {
    let Some(leader) = record.leader() else {
        let leaves = |id: &BrokerId| image.broker(*id).is_some_and(BrokerRecord::is_leaving);
        let must_move = record.is_reassigning()
            || record.wanted_replicas().is_some()
            || record.replicas().iter().any(leaves);
        return must_move.then_some(Cause::Offline);
    };
    if record.is_reassigning() {
        // Only an operator's reassignment stays blocked by an offline target: the balancer cancels
        // its own.
        let mut added = record
            .adding_replicas()
            .iter()
            .filter(|_| !record.balancing());
        if let Some(id) = added.find(|id| image.is_replica_offline(**id)) {
            return Some(Cause::TargetDown(*id));
        }
        let has_copied = record
            .adding_replicas()
            .iter()
            .all(|id| record.isr().contains(id));
        return has_copied.then_some(Cause::BelowMinIsr);
    }
    let broker = image.broker(leader)?;
    (broker.has(BrokerFlag::Maintenance) && !broker.is_leaving())
        .then_some(Cause::NoSuccessor(leader))
}

fn brokers(balancer: &Balancer, view: &View<'_>) -> Vec<BrokerBalance> {
    let mut loads = BTreeMap::<BrokerId, [u64; 3]>::new();
    for ((_, record), partition) in view.records.iter().zip(&view.partitions) {
        for &id in record.replicas() {
            let [replicas, leaders, bytes] = loads.entry(id).or_default();
            *replicas += 1;
            *leaders += u64::from(record.leader() == Some(id));
            *bytes += partition.bytes;
        }
    }
    let brokers = view.image.brokers.iter().map(|(&broker_id, broker)| {
        let [replicas, leaders, bytes] = loads.get(&broker_id).copied().unwrap_or_default();
        let mut conditions = broker.conditions();
        conditions.extend(
            balancer
                .is_unreachable(view.image, broker_id, view.now)
                .then_some(BrokerCondition::Unreachable),
        );
        let has_failed_disk = balancer
            .usage_of(broker)
            .is_some_and(|usage| usage.has_failed_disk);
        conditions.extend(has_failed_disk.then_some(BrokerCondition::FailedDisk));
        if broker.has(BrokerFlag::Decommissioning) {
            conditions.extend((replicas == 0).then_some(BrokerCondition::Drained));
            let is_voter = view.image.quorum.voters.contains_key(&broker_id);
            conditions.extend(is_voter.then_some(BrokerCondition::Voter));
            let soft_deleted = view.image.soft_deleted_topics.values();
            let mut soft_deleted = soft_deleted.flat_map(|topic| topic.partitions.values());
            let has_deleted = soft_deleted.any(|record| record.replicas().contains(&broker_id));
            conditions.extend(has_deleted.then_some(BrokerCondition::HasDeletedTopics));
        }
        let disk_percent = balancer.usage_of(broker).and_then(|usage| {
            let used = usage.total_bytes.saturating_sub(usage.usable_bytes);
            used.saturating_mul(100).checked_div(usage.total_bytes)
        });
        BrokerBalance {
            broker_id,
            rack: broker.rack.clone(),
            conditions,
            replicas,
            leaders,
            bytes,
            disk_percent,
            outlook: balancer.outlook(view, broker),
        }
    });
    brokers.collect()
}

impl Cause {
    fn state(self) -> MoveState {
        match self {
            Cause::Planned(_) | Cause::Evacuated(_) => MoveState::Planned,
            Cause::Balancing | Cause::Reassigning => MoveState::Moving,
            Cause::Obstacle(_)
            | Cause::Offline
            | Cause::Unsafe
            | Cause::BelowMinIsr
            | Cause::TargetDown(_)
            | Cause::TargetDemoted(_)
            | Cause::DiskDemoted(_)
            | Cause::Unreachable(_)
            | Cause::NoProgress(_)
            | Cause::NoSuccessor(_) => MoveState::Blocked,
        }
    }

    fn describe(self) -> String {
        String::from(match self {
            Cause::Planned(Reason::Leaving(id)) => {
                return format!("broker {id} is lost or decommissioning");
            }
            Cause::Planned(Reason::Unfit(id)) => {
                return format!("the replica's disk on broker {id} is full or offline");
            }
            Cause::Evacuated(id) => return format!("the replica's disk on broker {id} is demoted"),
            Cause::TargetDemoted(id) => {
                return format!("the move waits for broker {id}, which is demoted");
            }
            Cause::DiskDemoted(id) => {
                return format!("the move waits for a demoted disk of broker {id}");
            }
            Cause::Unreachable(Link { from, to }) => {
                return format!("broker {from} gets no response from the leader, broker {to}");
            }
            Cause::NoProgress(id) => {
                return format!(
                    "broker {id} has copied nothing for over a minute: check its log and the \
                     replication throttles"
                );
            }
            Cause::TargetDown(id) => {
                return format!(
                    "a reassignment that the balancer did not start waits for broker {id}"
                );
            }
            Cause::NoSuccessor(id) => {
                return format!("broker {id} is in maintenance, but no other replica can lead");
            }
            Cause::Planned(Reason::ReplicationFactor) => "the replication factor changes",
            Cause::Planned(Reason::Racks) => "replicas share a rack",
            Cause::Planned(Reason::DiskSpace) => "a disk is above ottla.balancer.disk.percent.max",
            Cause::Planned(Reason::Bytes) => "bytes are uneven",
            Cause::Planned(Reason::Replicas) => "replica counts are uneven",
            Cause::Planned(Reason::Leaders) => "leader counts are uneven",
            Cause::Planned(Reason::Load) => "produce traffic is uneven",
            Cause::Balancing => "started by the balancer",
            Cause::Reassigning => "not started by the balancer",
            Cause::Obstacle(Obstacle::NoBroker) => {
                "no broker can take a replica: each has one, or is down, demoted, unreachable, \
                 cut off from the leader, leaving, cordoned, full or in maintenance"
            }
            Cause::Obstacle(Obstacle::NoSpace) => "no broker has enough free disk space",
            Cause::Offline => "the partition has no leader to copy from",
            Cause::BelowMinIsr => "too few of the target replicas are in sync to complete the move",
            Cause::Unsafe => "the move would leave fewer in-sync replicas",
        })
    }
}

impl Hold {
    fn describe(self) -> String {
        match self {
            Hold::Starting(id) => format!("all moves wait for broker {id}, which has just started"),
            Hold::Paused => "repair and load balancing are paused".to_owned(),
            Hold::Outage => "repair and load balancing wait while most brokers are down".to_owned(),
            Hold::Unavailable(id) => format!("load balancing waits while broker {id} is down"),
            Hold::Maintenance(id) => {
                format!("load balancing waits while broker {id} is in maintenance")
            }
            Hold::NoUsage(id) => format!("load balancing waits for the disk usage of broker {id}"),
            Hold::Unreachable(Link { from, to }) => format!(
                "load balancing waits while broker {from} cannot reach broker {to}: check the \
                 network, and the advertised.listeners of broker {to}"
            ),
            Hold::Demoted(id) => {
                format!("load balancing waits while broker {id}, or a disk of it, is demoted")
            }
            Hold::MoveLimit => "load balancing waits because these partitions have made their \
                                moves for the day: `ottla cluster balance` allows more"
                .to_owned(),
            Hold::Delay(left) => format!(
                "load balancing starts {} (ottla.balancer.delay.ms), or with \
                 `ottla cluster balance`",
                within(left)
            ),
        }
    }
}

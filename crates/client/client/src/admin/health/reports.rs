//! Reads what brokers report of themselves and of their links.

use ottla_types::{BrokerId, LinkState};
use ottla_wire::messages::{DescribeHealthResponse, describe_health_response::MeasuredLink};

use crate::health::{Health, Impairment, Link, LinkKind, NodeStatus};
use crate::metadata::TopicPartition;

/// Adds a broker's impairments, its failing replicas and logins, and its possible losses.
pub(super) fn add_own(health: &mut Health, broker: BrokerId, own: &DescribeHealthResponse) {
    for row in &own.impairments {
        let evidence = row.evidence.to_string();
        match row.kind.parse() {
            Ok(kind) => health.impairments.push(Impairment {
                broker,
                kind,
                evidence,
            }),
            Err(error) => (health.unchecked).push(format!("broker {broker}: {error}: {evidence}")),
        }
    }
    for row in &own.obstacles {
        let partition = TopicPartition::new(&*row.topic, row.partition);
        if row.is_own_replica {
            health.failing_replicas.insert((broker, partition.clone()));
        }
        health.obstacles.insert((row.reason.to_string(), partition));
    }
    health
        .login_problems
        .extend(own.login_problems.iter().map(ToString::to_string));
    if own.possible_losses > 0 {
        health.possible_losses.push(broker);
    }
}

pub(super) fn link(row: &MeasuredLink) -> Link {
    Link {
        kind: if row.is_quorum {
            LinkKind::Quorum
        } else {
            LinkKind::Replication
        },
        from: BrokerId(row.from),
        to: BrokerId(row.to),
        address: row.address.to_string(),
        state: row.state.parse().unwrap_or(LinkState::Unknown),
        round_trip_ms: row.round_trip_ms.try_into().ok(),
        waiting_ms: row.waiting_ms.try_into().unwrap_or(0),
    }
}

/// Returns whether a node has responded in this role. If not, that says more than its links could.
pub(super) fn responds(health: &Health, kind: LinkKind, id: BrokerId) -> bool {
    let nodes = match kind {
        LinkKind::Replication => &health.brokers,
        LinkKind::Quorum => &health.controllers,
    };
    (nodes.get(&id)).is_some_and(|status| *status > NodeStatus::Stale)
}

/// Adds the brokers that must be there, because their nodes vote and have both roles.
pub(super) fn add_unregistered(health: &mut Health, own: &DescribeHealthResponse) {
    for id in own.combined_voters.iter().copied().map(BrokerId) {
        health
            .brokers
            .entry(id)
            .or_insert(NodeStatus::NotRegistered);
    }
}

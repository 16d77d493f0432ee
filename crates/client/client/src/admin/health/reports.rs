//! Converts a broker's DescribeHealth response into the fields of [`Health`].

use ottla_types::{BrokerId, LinkState};
use ottla_wire::messages::{DescribeHealthResponse, describe_health_response::MeasuredLink};

use crate::health::{Degradation, Health, Link, LinkKind, NodeStatus, UncheckedLogin};
use crate::metadata::TopicPartition;

/// Adds what `broker` reports about itself to `health`: degradations, failing replicas, failing
/// logins to other nodes, and truncated records that may have been acknowledged.
pub(super) fn add_own(health: &mut Health, broker: BrokerId, own: &DescribeHealthResponse) {
    for row in &own.degradations {
        let evidence = row.evidence.to_string();
        match row.kind.parse() {
            Ok(kind) => health.degradations.push(Degradation {
                broker,
                kind,
                evidence,
            }),
            Err(error) => health
                .unchecked
                .push(format!("broker {broker}: {error}: {evidence}")),
        }
    }
    if let Some(clause) = &own.journal_volume_problem {
        health
            .journal_volume_problems
            .insert(broker, clause.to_string());
    }
    if let Some(reason) = &own.retention_hold {
        let hold = health.retention_hold.get_or_insert_default();
        hold.reason = reason.to_string();
        let free_bytes = u64::try_from(own.free_bytes).ok();
        hold.free_bytes
            .extend(free_bytes.map(|free| (broker, free)));
    }
    for evidence in &own.saturations {
        health
            .notices
            .push(format!("broker {broker} is saturated: {evidence}"));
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
    let open = own.open_brokers.iter().copied().map(BrokerId);
    health.open_brokers.extend(open);
    for row in &own.unchecked_logins {
        health.unchecked_logins.insert(UncheckedLogin {
            kind: link_kind(row.is_to_controller),
            from: BrokerId(row.from),
            to: BrokerId(row.to),
            what: row.what.to_string(),
        });
    }
    if own.possible_losses > 0 {
        health.possible_losses.push(broker);
    }
}

fn link_kind(is_to_controller: bool) -> LinkKind {
    if is_to_controller {
        LinkKind::Quorum
    } else {
        LinkKind::Replication
    }
}

pub(super) fn link(row: &MeasuredLink) -> Link {
    Link {
        kind: link_kind(row.is_quorum),
        from: BrokerId(row.from),
        to: BrokerId(row.to),
        address: row.address.to_string(),
        state: row.state.parse().unwrap_or(LinkState::Unknown),
        round_trip_ms: row.round_trip_ms.try_into().ok(),
        waiting_ms: row.waiting_ms.try_into().unwrap_or(0),
    }
}

/// Marks a broker as not registered if `health` lacks it although its node is a voter with the
/// broker role.
pub(super) fn add_unregistered(health: &mut Health, own: &DescribeHealthResponse) {
    for id in own.combined_voters.iter().copied().map(BrokerId) {
        health
            .brokers
            .entry(id)
            .or_insert(NodeStatus::NotRegistered);
    }
}

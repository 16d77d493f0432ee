//! Describes the cluster's health in words. [`ottla_client::Health`] decides what counts as a
//! problem.

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{BrokerId, DegradationKind, Health, NodeStatus, Problem, QuorumDescription};
use ottla_metadata::{BrokerRecord, DiskFault};

use super::replicas::Status;
use crate::{context::Context, format::series};

/// A voter counts as unreachable once the active controller has not heard from it for this long.
const VOTER_SILENCE: Duration = Duration::from_secs(3);

/// Returns the headline, its CSS class, and what the state means for clients. `is_complete` says
/// whether the user may see the quorum and every topic.
pub(super) fn summary(health: &Health, is_complete: bool) -> (String, &'static str, &'static str) {
    let problems = health.problems();
    let worst = health
        .partitions
        .iter()
        .map(|partition| partition.status)
        .min();
    let is_about_a_slow_node =
        |problem: &Problem| matches!(problem, Problem::Degraded(_) | Problem::Silent(_));
    let (tone, impact) = match worst {
        _ if problems.contains(&Problem::NoQuorum) => (
            "bad",
            "Leaders cannot be elected, and the state of the partitions is unknown.",
        ),
        Some(Status::Offline) => ("bad", "Offline partitions cannot be read or written."),
        Some(Status::BelowMinIsr) => (
            "bad",
            "Partitions below min ISR reject writes with acks=all.",
        ),
        _ if !health.unchecked.is_empty() => ("warn", "The state of some partitions is unknown."),
        _ if !health.failing_replicas.is_empty() || problems.iter().any(is_about_a_slow_node) => (
            "warn",
            "Partitions that still depend on these nodes may be slow or take no writes.",
        ),
        _ if !is_complete => (
            if problems.is_empty() { "" } else { "warn" },
            "Your ACLs hide the quorum or some topics.",
        ),
        _ if problems.is_empty() => (
            "ok",
            "All brokers are up and all partitions are fully replicated.",
        ),
        _ => (
            "warn",
            "Every partition has a leader and enough in-sync replicas.",
        ),
    };
    let mut sentence = match (problems.is_empty(), is_complete) {
        (true, true) => "the cluster is healthy.".to_owned(),
        (true, false) => "nothing that you may see has a problem.".to_owned(),
        (false, _) => format!("{}.", series(&problems)),
    };
    sentence[..1].make_ascii_uppercase();
    (sentence, tone, impact)
}

/// Returns a clause such as "brokers 2 and 3 are down", or `None` without ids.
pub(super) fn nodes_are(role: &str, ids: &[i32], state: &str) -> Option<String> {
    match ids {
        [] => None,
        [id] => Some(format!("{role} {id} is {state}")),
        _ => Some(format!("{role}s {} are {state}", series(ids))),
    }
}

/// Returns a broker's status. Call [`Context::set_unreachable`] first, so that unreachable brokers
/// are recognized.
pub(super) fn broker_status(cx: &Context, broker: &BrokerRecord) -> NodeStatus {
    let is_own = broker.broker_id.get() == cx.console.node_id;
    let full_disks = cx.full_disks.get_or_init(|| {
        let image = cx.image();
        let faults = image
            .partitions()
            .flat_map(|(_, partition)| partition.disk_faults());
        let full = faults.filter_map(|(id, fault)| match fault {
            DiskFault::Full => Some(id),
            DiskFault::Offline { .. } => None,
        });
        full.collect()
    });
    let conditions = [
        (is_own && cx.staleness().is_some(), NodeStatus::Stale),
        (broker.fenced, NodeStatus::Down),
        (cx.is_unreachable(broker.broker_id), NodeStatus::Unreachable),
        (
            !broker.offline_directories.is_empty()
                || cx
                    .failed_disks
                    .get()
                    .is_some_and(|ids| ids.contains(&broker.broker_id)),
            NodeStatus::FailedDisk,
        ),
        (
            broker.demotion().is_some(),
            NodeStatus::Degraded(DegradationKind::Demoted),
        ),
        // Check for a demoted disk first, because the metadata marks its replicas in the same way
        // as those of a full disk.
        (
            broker.has_demoted_disk(),
            NodeStatus::Degraded(DegradationKind::DemotedDisk),
        ),
        (
            broker.no_space || full_disks.contains(&broker.broker_id),
            NodeStatus::FullDisk,
        ),
        (broker.in_controlled_shutdown, NodeStatus::ShuttingDown),
    ];
    let found = conditions.into_iter().find(|(applies, _)| *applies);
    let found = found.map_or(NodeStatus::Up, |(_, status)| status);
    let reported = cx
        .self_reports
        .get()
        .and_then(|all| all.worst_degradation(broker.broker_id));
    reported.map_or(found, |reported| reported.min(found))
}

/// Returns what is wrong with a broker, in words that complete "broker 2 is ...". `None` if nothing
/// is wrong.
pub(super) fn broker_problem(cx: &Context, broker: &BrokerRecord) -> Option<&'static str> {
    let status = broker_status(cx, broker);
    (status != NodeStatus::Up).then(|| status.label())
}

/// Returns the status of each controller. No voter is reported as lagging, because a single
/// snapshot of the quorum cannot tell lag from a log entry that is in flight.
pub(super) fn controllers(quorum: &QuorumDescription) -> BTreeMap<BrokerId, NodeStatus> {
    quorum.statuses(VOTER_SILENCE, i64::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_who_sees_only_part_of_the_cluster_gets_warnings_but_never_a_green_status() {
        let mut health = Health::default();
        let tones =
            |health: &Health| [true, false].map(|is_complete| summary(health, is_complete).1);
        assert_eq!(tones(&health), ["ok", ""]);
        health.brokers.insert(BrokerId(2), NodeStatus::Down);
        assert_eq!(tones(&health), ["warn", "warn"]);
    }
}

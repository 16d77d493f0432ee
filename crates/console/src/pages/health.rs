//! Summarizes the cluster's health in one sentence.

use std::collections::BTreeMap;

use ottla_client::{QuorumDescription, QuorumReplica};
use ottla_metadata::BrokerRecord;

use super::replicas::Status;
use crate::format::{Figure, series};

/// A voter counts as unreachable once the active controller has not heard from it for this long.
const VOTER_SILENCE_MS: i64 = 3_000;

/// The facts that decide the cluster's health.
#[derive(Default)]
pub(super) struct Health {
    /// The ids of the impaired brokers, by [`broker_problem`].
    pub(super) brokers: BTreeMap<&'static str, Vec<i32>>,
    pub(super) unreachable_voters: Vec<i32>,
    pub(super) lacks_quorum: bool,
    /// The number of partitions in each status worse than reassigning.
    pub(super) partitions: BTreeMap<Status, usize>,
}

impl Health {
    pub(super) fn sentence(&self) -> String {
        let problems = self.problems();
        if problems.is_empty() {
            return "The cluster is healthy.".to_owned();
        }
        let mut sentence = format!("{}.", series(&problems));
        sentence[..1].make_ascii_uppercase();
        sentence
    }

    /// Returns a CSS class and what the state means for clients.
    pub(super) fn impact(&self) -> (&'static str, &'static str) {
        match self.partitions.keys().next() {
            _ if self.lacks_quorum => (
                "bad",
                "Leaders cannot be elected. This page shows the last known metadata.",
            ),
            Some(Status::Offline) => ("bad", "Offline partitions cannot be read or written."),
            Some(Status::BelowMinIsr) => (
                "bad",
                "Partitions below min ISR reject writes with acks=all.",
            ),
            _ if self.problems().is_empty() => (
                "ok",
                "All brokers are up and all partitions are fully replicated.",
            ),
            _ => (
                "warn",
                "Every partition has a leader and enough in-sync replicas.",
            ),
        }
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.lacks_quorum {
            problems.push("the controller quorum is unavailable".to_owned());
        }
        problems.extend(
            self.brokers
                .iter()
                .filter_map(|(state, ids)| nodes_are("broker", ids, state)),
        );
        // A node with both roles is named once.
        let mut voters = self.unreachable_voters.clone();
        voters.retain(|voter| !self.brokers.values().any(|ids| ids.contains(voter)));
        problems.extend(nodes_are("controller", &voters, "unreachable"));
        problems.extend(self.partitions.iter().map(|(status, count)| match count {
            1 => format!("1 partition is {}", status.label()),
            _ => format!("{} partitions are {}", count.grouped(), status.label()),
        }));
        problems
    }
}

/// Returns a clause such as "brokers 2 and 3 are down", or `None` without ids.
pub(super) fn nodes_are(role: &str, ids: &[i32], state: &str) -> Option<String> {
    match ids {
        [] => None,
        [id] => Some(format!("{role} {id} is {state}")),
        _ => Some(format!("{role}s {} are {state}", series(ids))),
    }
}

/// Returns what is wrong with a broker, in words that follow "is".
pub(super) fn broker_problem(broker: &BrokerRecord, unreachable: &[i32]) -> Option<&'static str> {
    let problems = [
        (broker.fenced, "down"),
        (unreachable.contains(&broker.broker_id.get()), "unreachable"),
        (!broker.offline_directories.is_empty(), "on a failed disk"),
        (broker.no_space, "on a full or stalled disk"),
        (broker.in_controlled_shutdown, "shutting down"),
    ];
    problems
        .into_iter()
        .find_map(|(applies, problem)| applies.then_some(problem))
}

/// Compares with the most recent contact, so that the nodes' clocks need not agree.
pub(super) fn is_reachable(quorum: &QuorumDescription, voter: &QuorumReplica) -> bool {
    let newest = quorum
        .voters
        .iter()
        .filter_map(|voter| voter.last_fetch_timestamp)
        .max();
    let contact = voter.last_fetch_timestamp.zip(newest);
    quorum.leader == Some(voter.id)
        || contact.is_some_and(|(last, newest)| newest - last < VOTER_SILENCE_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_names_each_failed_part_once() {
        let mut health = Health::default();
        assert_eq!(health.impact().0, "ok");
        health.brokers.insert("down", vec![2, 3]);
        health.unreachable_voters = vec![2, 101];
        assert_eq!(health.impact().0, "warn");
        health.partitions = [(Status::UnderReplicated, 1200), (Status::Offline, 1)].into();
        assert_eq!(health.impact().0, "bad");
        assert_eq!(
            health.sentence(),
            "Brokers 2 and 3 are down, controller 101 is unreachable, 1 partition is offline \
             and 1,200 partitions are under-replicated."
        );
    }
}

//! Decides whether a healthy cluster promises to survive a round (docs/reference/guarantees.md).
//!
//! The rules assume the worst target, because a role is resolved only when its fault starts.

use crate::fault::{Fault, Loss, Round, Target};

/// The properties of a cluster that decide which faults it promises to survive.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) voters: usize,
    pub(crate) topics: Vec<TopicFacts>,
}

#[derive(Clone, Debug)]
pub(crate) struct TopicFacts {
    /// How messages name the topic, such as "topic orders".
    pub(crate) name: String,
    /// The replica count of the topic's least replicated partition.
    pub(crate) replicas: usize,
    /// Whether replicas sync a record before they acknowledge it (`flush.messages=1`).
    pub(crate) is_synced: bool,
    pub(crate) allows_unclean_election: bool,
}

impl Facts {
    /// Predicts the facts of three new nodes that are started with `overrides`.
    pub(crate) fn of_new_cluster(overrides: &[(String, String)]) -> Facts {
        let value = |key: &str| {
            let mut overrides = overrides.iter().rev();
            overrides.find_map(|(name, value)| (name == key).then_some(value.trim()))
        };
        let replicas = value("default.replication.factor").and_then(|value| value.parse().ok());
        let topic = TopicFacts {
            name: "a new topic".to_owned(),
            replicas: replicas.unwrap_or(3),
            is_synced: value("log.flush.interval.messages").is_none_or(|value| value == "1"),
            allows_unclean_election: value("unclean.leader.election.enable")
                .is_some_and(|value| value.eq_ignore_ascii_case("true")),
        };
        Facts {
            voters: 3,
            topics: vec![topic],
        }
    }
}

/// Returns why the round may lose acknowledged records, if it may.
pub(crate) fn risk(round: &Round, facts: &Facts) -> Option<String> {
    let has = |loss| round.node_faults().any(|fault| fault.kind.loss == loss);
    let hits_several = round.node_faults().count() > 1
        || round.node_faults().any(|fault| fault.target == Target::All);
    if has(Loss::Disk) && hits_several {
        return Some(
            "a wipe is safe only while all other nodes are healthy (guarantee leader-completeness)"
                .to_owned(),
        );
    }
    let begins_at_once = |first: &Fault| first.kind.loss == Loss::Disk && first.after.is_zero();
    if has(Loss::Disk) && !round.faults.first().is_some_and(begins_at_once) {
        let reason = "a wipe must follow its health check at once: put it first, and use `wait`, not `after` (guarantee leader-completeness)";
        return Some(reason.to_owned());
    }
    if has(Loss::Disk) && facts.voters < 3 {
        return Some(format!(
            "the quorum has {} of the 3 voters that it needs to survive a lost disk (guarantee unique-node-identity)",
            facts.voters
        ));
    }
    facts.topics.iter().find_map(|topic| {
        let loses_tail = has(Loss::Unsynced) && !topic.is_synced;
        let reason = if has(Loss::Disk) && topic.replicas < 2 {
            "has replication factor 1, so a wipe may delete its only copy (guarantee leader-completeness)"
        } else if loses_tail && (hits_several || topic.replicas < 2) {
            "acknowledges records before fsync (flush.messages), so this power loss may lose \
             them (guarantee acked-records-survive)"
        } else if hits_several && topic.allows_unclean_election {
            "allows unclean elections, so several failures at once may lose records (guarantee leader-completeness)"
        } else {
            return None;
        };
        Some(format!("{} {reason}", topic.name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fault::KINDS, scenario};

    /// Returns the name of the guarantee that the round exceeds, or "" if it is safe.
    fn exceeded(line: &str, facts: &Facts) -> String {
        let (_, round) = scenario::parse(line, KINDS).unwrap().remove(0);
        let risk = risk(&round, facts).unwrap_or_default();
        let id = risk.rsplit("(guarantee ").next().unwrap();
        id.trim_end_matches(')').to_owned()
    }

    #[test]
    fn a_round_is_refused_only_if_the_cluster_does_not_promise_to_survive_it() {
        let none = "a=b";
        let page = "log.flush.interval.messages=1000";
        let single = "default.replication.factor=1";
        let unclean = "unclean.leader.election.enable=true";
        for (line, setting, promise) in [
            ("wipe leader for 1s", none, ""),
            ("power all for 1s", none, ""),
            ("kill 1 for 9s and kill 2 for 9s", none, ""),
            ("wipe all for 1s", none, "leader-completeness"),
            (
                "wipe 1 for 1s and wipe 2 for 1s",
                none,
                "leader-completeness",
            ),
            (
                "isolate 1 for 9s and wipe 2 for 1s",
                none,
                "leader-completeness",
            ),
            ("wipe 1 for 1s after 10m", none, "leader-completeness"),
            ("wipe 1 for 1s and kill app for 1s", none, ""),
            (
                "kill app for 1s and wipe 1 for 1s",
                none,
                "leader-completeness",
            ),
            ("wipe 1 for 1s", single, "leader-completeness"),
            ("power 1 for 1s", single, ""),
            ("power 1 for 1s", page, ""),
            ("kill all for 1s", page, ""),
            ("power all for 1s", page, "acked-records-survive"),
            (
                "isolate 1 for 9s and power 2 for 1s",
                page,
                "acked-records-survive",
            ),
            ("kill 1 for 1s", unclean, ""),
            (
                "isolate 1 for 9s and kill 2 for 1s",
                unclean,
                "leader-completeness",
            ),
        ] {
            let (key, value) = setting.split_once('=').unwrap();
            let facts = Facts::of_new_cluster(&[(key.to_owned(), value.to_owned())]);
            assert_eq!(exceeded(line, &facts), promise, "{line} with {setting}");
        }
    }

    #[test]
    fn a_fault_that_could_destroy_the_only_replica_is_refused() {
        let mut facts = Facts::of_new_cluster(&[]);
        facts.voters = 1;
        assert_eq!(exceeded("wipe 1 for 1s", &facts), "unique-node-identity");
        facts.topics[0].replicas = 1;
        facts.topics[0].is_synced = false;
        assert_eq!(exceeded("power 1 for 1s", &facts), "acked-records-survive");
    }
}

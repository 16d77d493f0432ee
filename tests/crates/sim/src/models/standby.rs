//! A standby controller that applies the same metadata log and periodically restarts from a
//! snapshot, to check that both are deterministic (guarantee `consistent-metadata`).

use std::collections::BTreeSet;

use ottla_invariants::Violation;
use ottla_metadata::{Applied, ClusterState, Command};
use ottla_types::BrokerId;

/// Number of commands between snapshots.
const SNAPSHOT_EVERY: usize = 40;
/// Number of commands between restarts. Coprime with `SNAPSHOT_EVERY`, so that every replay length
/// occurs.
const RESTART_EVERY: u64 = 17;

/// The standby controller's in-memory state and its persisted snapshot and log.
pub(crate) struct Standby {
    state: ClusterState,
    snapshot: Vec<u8>,
    /// Encoded commands since the last snapshot, with their log indexes and live brokers.
    tail: Vec<(u64, Vec<u8>, BTreeSet<BrokerId>)>,
}

impl Default for Standby {
    fn default() -> Standby {
        Standby::of(ClusterState::default())
    }
}

impl Standby {
    /// Creates a standby that has installed a snapshot of `state`.
    pub(crate) fn of(state: ClusterState) -> Standby {
        Standby {
            snapshot: state.encode(),
            tail: Vec::new(),
            state,
        }
    }

    /// Applies a command and checks that the result and state match the active controller's.
    pub(crate) fn follow(
        &mut self,
        index: u64,
        command: &Command,
        live: &BTreeSet<BrokerId>,
        applied: &Applied,
        leader: &ClusterState,
        found: &mut Vec<Violation>,
    ) {
        let entry = command.encode();
        match Command::decode(&entry) {
            Ok(command) if self.state.apply(index, &command, live) == *applied => {}
            read => found.push(Violation::new(
                "consistent-metadata",
                format!(
                    "entry {index}, read as {read:?}, has different results on two controllers"
                ),
            )),
        }
        self.tail.push((index, entry, live.clone()));
        if index.is_multiple_of(RESTART_EVERY) {
            self.restart(found);
        }
        if self.state != *leader {
            found.push(Violation::new(
                "consistent-metadata",
                format!("two controllers that applied {index} entries differ"),
            ));
        }
        if self.tail.len() >= SNAPSHOT_EVERY {
            self.snapshot = self.state.encode();
            self.tail.clear();
        }
    }

    /// Rebuilds the state from the snapshot and log, and checks that it is byte-identical.
    fn restart(&mut self, found: &mut Vec<Violation>) {
        let before = self.state.encode();
        self.state = ClusterState::decode(&self.snapshot).unwrap_or_default();
        for (index, entry, live) in &self.tail {
            if let Ok(command) = Command::decode(entry) {
                self.state.apply(*index, &command, live);
            }
        }
        if self.state.encode() != before {
            let index = self.state.image().index;
            let tail = self.tail.len();
            found.push(Violation::new(
                "consistent-metadata",
                format!("a snapshot and {tail} entries do not give the state at {index}"),
            ));
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_standby_controller_whose_metadata_diverged_is_detected() {
        let mut leader = ClusterState::default();
        let mut standby = Standby::default();
        let mut found = Vec::new();
        let live = BTreeSet::new();
        for index in 1..100 {
            let command = Command::UnregisterBroker {
                broker_id: BrokerId(1),
            };
            let applied = leader.apply(index, &command, &live);
            standby.follow(index, &command, &live, &applied, &leader, &mut found);
        }
        assert!(found.is_empty(), "{found:?}");
        let bootstrap = Command::Bootstrap {
            cluster_id: "c".to_owned(),
            features: std::collections::BTreeMap::new(),
            formation_id: uuid::Uuid::nil(),
        };
        let applied = leader.apply(100, &bootstrap, &live);
        standby.follow(
            100,
            &bootstrap,
            &live,
            &applied,
            &ClusterState::default(),
            &mut found,
        );
        assert_eq!(found.len(), 1, "{found:?}");
        // Dropping a log entry must be detected at the next restart.
        standby.tail.pop();
        standby.restart(&mut found);
        assert_eq!(
            found.last().map(|violation| violation.id),
            Some("consistent-metadata")
        );
    }
}

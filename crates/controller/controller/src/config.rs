//! The controller's settings, as passed in by the server.

use std::{collections::BTreeMap, fmt::Debug, path::PathBuf, sync::Arc, time::Duration};

use futures::future::BoxFuture;

use ottla_metadata::{ControllerAddress, Restoration, Restored};
use ottla_rpc::Connector;
use ottla_tasks::Supervisor;
use ottla_types::{BrokerId, Levels};

/// One entry of `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// `node.id` of the controller.
    pub node_id: BrokerId,
    pub host: String,
    /// The port of the voter's controller listener.
    pub port: u16,
}

impl Voter {
    pub(crate) fn address(&self) -> ControllerAddress {
        ControllerAddress {
            host: self.host.clone(),
            port: self.port,
        }
    }
}

/// What one controller needs to start: its identity, its voters, its store and its timeouts.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// This controller's `node.id`, which must be among `voters`.
    pub node_id: BrokerId,
    /// Whether the node also has the broker role.
    pub has_broker: bool,
    /// The value of `controller.quorum.voters`.
    pub voters: Vec<Voter>,
    /// The security protocol and credentials for connections to the other voters.
    pub connector: Connector,
    /// The parent directory of `__cluster_metadata`.
    pub data_dir: PathBuf,
    /// The expected `cluster.id`. If unset, an id is generated when the quorum first forms.
    pub cluster_id: Option<String>,
    /// The time without a heartbeat after which a broker is fenced (`broker.session.timeout.ms`).
    pub session_timeout: Duration,
    /// The time that a broker has to reopen a broken heartbeat stream.
    pub session_grace: Duration,
    /// The value of `auto.leader.rebalance.enable`.
    pub auto_leader_rebalance: bool,
    /// The value of `leader.imbalance.check.interval.seconds`.
    pub leader_imbalance_check_interval: Duration,
    /// Cluster-wide default configs that the first leader writes when the cluster forms, such as an
    /// explicit `min.insync.replicas`, so that partition leader elections see them.
    pub initial_cluster_configs: BTreeMap<String, String>,
    /// Topic defaults from this node's configuration file, such as
    /// `unclean.leader.election.enable`. As in Kafka, they apply while this controller is active,
    /// unless a dynamic config overrides them.
    pub file_configs: BTreeMap<String, String>,
    pub quorum: QuorumTiming,
    pub snapshots: SnapshotPolicy,
    pub supported_levels: Levels,
    /// The source of a restore point for a new cluster. Without it, a new cluster starts empty.
    pub origin: Option<Arc<dyn Origin>>,
    pub supervisor: Supervisor,
}

/// Decides whether a new cluster starts empty or from a restore point.
pub trait Origin: Debug + Send + Sync {
    /// Returns the metadata to restore, or `None` for an empty cluster. `begun` is a restore that
    /// was interrupted. The future stays pending while the cluster must not form, and may be
    /// dropped.
    fn load(&self, begun: Option<Restored>) -> BoxFuture<'_, Option<Arc<Restoration>>>;
}

/// The heartbeat interval and the timers of the Raft quorum. Slow links and disks extend the
/// timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumTiming {
    pub heartbeat: Duration,
    /// The time after contact with a leader during which a follower neither campaigns nor votes.
    pub lease: Duration,
    /// The maximum random delay before a follower starts an election.
    pub election_jitter: Duration,
    /// The time after which a candidate without a majority starts another election.
    pub vote_timeout: Duration,
    /// Deadline of one snapshot chunk, its installation included.
    pub snapshot_timeout: Duration,
}

impl Default for QuorumTiming {
    fn default() -> QuorumTiming {
        QuorumTiming {
            heartbeat: Duration::from_millis(75),
            lease: Duration::from_millis(300),
            election_jitter: Duration::from_millis(150),
            vote_timeout: Duration::from_millis(225),
            snapshot_timeout: Duration::from_secs(10),
        }
    }
}

/// How often the metadata log is snapshotted, counted in entries, and how much of it is kept
/// afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPolicy {
    pub every_entries: u64,
    /// The number of snapshotted entries to retain, so that a slightly lagging follower needs no
    /// snapshot.
    pub keep_entries: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> SnapshotPolicy {
        SnapshotPolicy {
            every_entries: 10_000,
            keep_entries: 2_000,
        }
    }
}

/// Why a [`ControllerConfig`] is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("controller.quorum.voters lists a node id twice")]
    DuplicateVoter,
    #[error("node.id {0} is not among controller.quorum.voters")]
    NotAVoter(BrokerId),
    #[error("the vote timeout must be shorter than the lease")]
    TimeoutsOutOfOrder,
    #[error("the lease must cover two heartbeats")]
    LeaseTooShort,
}

impl ControllerConfig {
    pub fn new(node_id: BrokerId, voters: Vec<Voter>, data_dir: PathBuf) -> ControllerConfig {
        ControllerConfig {
            node_id,
            has_broker: false,
            voters,
            data_dir,
            connector: Connector::default(),
            cluster_id: None,
            session_timeout: Duration::from_millis(2_500),
            session_grace: Duration::from_millis(250),
            auto_leader_rebalance: true,
            leader_imbalance_check_interval: Duration::from_secs(5),
            initial_cluster_configs: BTreeMap::new(),
            file_configs: BTreeMap::new(),
            quorum: QuorumTiming::default(),
            snapshots: SnapshotPolicy::default(),
            supported_levels: Levels::STABLE,
            origin: None,
            supervisor: Supervisor::default(),
        }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// The voters or the timeouts are inconsistent.
    pub fn check(&self) -> Result<(), ConfigError> {
        let mut ids: Vec<BrokerId> = self.voters.iter().map(|voter| voter.node_id).collect();
        ids.sort_unstable();
        if ids.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(ConfigError::DuplicateVoter);
        }
        if !ids.contains(&self.node_id) {
            return Err(ConfigError::NotAVoter(self.node_id));
        }
        let timing = &self.quorum;
        if timing.vote_timeout >= timing.lease {
            return Err(ConfigError::TimeoutsOutOfOrder);
        }
        if timing.heartbeat * 2 > timing.lease {
            return Err(ConfigError::LeaseTooShort);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(id: i32) -> Voter {
        Voter {
            node_id: BrokerId(id),
            host: "127.0.0.1".to_owned(),
            port: 9093,
        }
    }

    #[test]
    fn a_node_outside_the_voters_and_a_voter_named_twice_are_rejected() {
        let config = |id, voters| ControllerConfig::new(BrokerId(id), voters, PathBuf::new());
        assert!(config(1, vec![voter(1), voter(2)]).check().is_ok());
        assert!(config(3, vec![voter(1), voter(2)]).check().is_err());
        assert!(config(1, vec![voter(1), voter(1)]).check().is_err());
    }
}

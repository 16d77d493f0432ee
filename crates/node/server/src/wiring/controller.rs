//! Builds the controller configuration from the node's configuration.

use std::{collections::BTreeMap, time::Duration};

use ottla_config::{INHERITED_KEYS, ServerConfig};
use ottla_controller::{ControllerConfig, QuorumTiming, SnapshotPolicy, Voter};
use ottla_metadata::NODE_MEMORY;

/// Static configs that become cluster-wide defaults when the quorum first forms. Eligible leader
/// replicas (KIP-966) require all controllers to use the same `min.insync.replicas`.
const FORMATION_KEYS: [&str; 1] = ["min.insync.replicas"];
/// Static configs of a dedicated controller that apply to all brokers if they are safer (guarantee
/// `described-config-is-enforced`).
const SAFETY_KEYS: [&str; 2] = ["delete.topic.enable", "min.insync.replicas"];
/// Static configs whose value on the active controller applies to the whole cluster.
const FILE_KEYS: [&str; 10] = [
    "ottla.balancer.bytes.per.second",
    "ottla.balancer.delay.ms",
    "ottla.balancer.disk.percent.max",
    "ottla.balancer.enable",
    "ottla.balancer.moves.max",
    "ottla.balancer.repair.delay.ms",
    "ottla.demotion.disk.latency.ms",
    "ottla.demotion.link.latency.ms",
    "ottla.partitions.max",
    "unclean.leader.election.enable",
];

pub(crate) fn controller_config(server: &ServerConfig) -> ControllerConfig {
    let voters = server.quorum.voters().iter().map(|voter| Voter {
        node_id: voter.id,
        host: voter.host.clone(),
        port: voter.port,
    });
    let cluster = &server.cluster;
    let mut config = ControllerConfig::new(
        server.node_id,
        voters.collect(),
        server.metadata_log_dir.clone(),
    );
    config.has_broker = server.roles.broker;
    config.cluster_id.clone_from(&server.cluster_id);
    config.supported_levels = cluster.supported_levels;
    config.session_timeout = Duration::from_millis(cluster.broker_session_timeout_ms);
    config.session_grace = Duration::from_millis(cluster.broker_fencing_grace_ms);
    config.auto_leader_rebalance = cluster.auto_leader_rebalance_enable;
    config.leader_imbalance_check_interval =
        Duration::from_millis(cluster.leader_imbalance_check_interval_ms);
    config.initial_cluster_configs = explicit(server, &FORMATION_KEYS);
    config.file_configs = explicit(server, &FILE_KEYS);
    // Only a dedicated controller publishes these keys. On a combined node they configure its own
    // broker, and a controller failover must not change them for the other brokers.
    if !server.roles.broker {
        config
            .file_configs
            .extend(explicit(server, &INHERITED_KEYS));
        config.file_configs.extend(explicit(server, &SAFETY_KEYS));
        let memory = server.memory_bytes;
        let memory = memory.map(|bytes| (NODE_MEMORY.to_owned(), bytes.to_string()));
        config.file_configs.extend(memory);
    }
    config.quorum = quorum_timing(
        cluster.controller_heartbeat_interval_ms,
        cluster.controller_election_timeout_ms,
    );
    config.snapshots = SnapshotPolicy {
        every_entries: cluster.controller_snapshot_entries,
        keep_entries: (cluster.controller_snapshot_entries / 5).max(1),
    };
    config
}

fn explicit(server: &ServerConfig, keys: &[&str]) -> BTreeMap<String, String> {
    let explicit = keys.iter().filter_map(|key| {
        let setting = server.statics().explicit(key)?;
        Some(((*key).to_owned(), setting.value.clone()))
    });
    explicit.collect()
}

/// Derives the Raft timeouts so that vote timeout < leader lease.
fn quorum_timing(heartbeat_ms: u64, election_timeout_ms: u64) -> QuorumTiming {
    let lease = Duration::from_millis(election_timeout_ms);
    QuorumTiming {
        heartbeat: Duration::from_millis(heartbeat_ms),
        lease,
        election_jitter: lease / 2,
        vote_timeout: lease * 3 / 4,
        ..QuorumTiming::default()
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use ottla_types::BrokerId;

    use super::*;

    #[test]
    fn controller_accepts_the_shortest_configurable_timeouts() {
        let voters = vec![Voter {
            node_id: BrokerId(1),
            host: "a".to_owned(),
            port: 1,
        }];
        let mut config = ControllerConfig::new(BrokerId(1), voters, PathBuf::new());
        for (heartbeat_ms, election_timeout_ms) in [(10, 100), (50, 100), (100, 400)] {
            config.quorum = quorum_timing(heartbeat_ms, election_timeout_ms);
            assert_eq!(config.check(), Ok(()));
        }
    }

    #[test]
    fn default_timeouts_match_the_controller_defaults() {
        assert_eq!(quorum_timing(75, 300), QuorumTiming::default());
    }
}

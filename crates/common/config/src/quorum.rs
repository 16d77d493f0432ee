//! How a node finds the controllers.

use ottla_types::BrokerId;

use crate::{
    error::ConfigError,
    listeners::{AddressError, parse_address},
    roles::Roles,
    statics::StaticConfig,
    text::split_list,
    voters::{Voter, parse_voters},
};

pub(crate) const VOTERS: &str = "controller.quorum.voters";
pub(crate) const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// How a node finds the controller quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumConfig {
    /// `controller.quorum.voters`, which takes precedence as in Kafka.
    Voters(Vec<Voter>),
    /// `controller.quorum.bootstrap.servers` (KIP-853): hosts and ports, without node ids.
    BootstrapServers(Vec<(String, u16)>),
    /// No role or quorum key is set: this node is the whole cluster.
    SingleNode,
}

/// The ZooKeeper settings of a config written for Kafka's ZooKeeper mode. Such a broker runs as a
/// single node, after checking in ZooKeeper that it is the only broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZooKeeperConfig {
    /// The server, as `host:port`.
    pub server: String,
    /// The ZooKeeper path below which the cluster keeps its znodes, without a trailing slash.
    pub chroot: String,
    /// Whether the broker id is explicitly 1. At most one broker of a cluster has that id, so this
    /// broker may start even if ZooKeeper is unreachable.
    pub is_broker_1: bool,
    /// Sentences with the settings that replace ZooKeeper, for an error message.
    pub advice: String,
}

impl QuorumConfig {
    /// Returns the voters, or an empty list if their node ids are not known.
    pub fn voters(&self) -> &[Voter] {
        match self {
            QuorumConfig::Voters(voters) => voters,
            QuorumConfig::BootstrapServers(_) | QuorumConfig::SingleNode => &[],
        }
    }

    pub(crate) fn read(
        statics: &StaticConfig,
        roles: Roles,
        node_id: BrokerId,
    ) -> Result<QuorumConfig, ConfigError> {
        let servers = bootstrap_servers(statics)?;
        if statics.non_empty(VOTERS).is_none() && !servers.is_empty() {
            return Ok(QuorumConfig::BootstrapServers(servers));
        }
        let text = statics.value(VOTERS).unwrap_or_default();
        let voters = parse_voters(text).map_err(|error| match statics.explicit(VOTERS) {
            Some(setting) => error.at(&setting.origin),
            None => error,
        })?;
        let problem = match (
            roles.controller,
            voters.iter().any(|voter| voter.id == node_id),
        ) {
            (true, false) => "a controller but not among the voters",
            (false, true) => "a voter but not a controller",
            _ => return Ok(QuorumConfig::Voters(voters)),
        };
        Err(statics.error(VOTERS, format!("node.id={node_id} is {problem}")))
    }
}

fn bootstrap_servers(statics: &StaticConfig) -> Result<Vec<(String, u16)>, ConfigError> {
    let mut servers = Vec::new();
    for item in split_list(statics.value(BOOTSTRAP_SERVERS).unwrap_or_default()) {
        // Kafka skips a `NAME://` prefix.
        let address = item.split_once("://").map_or(item, |(_, address)| address);
        let server = match parse_address(address) {
            Ok((host, port)) if host.is_empty() || port == 0 => Err(AddressError::Incomplete),
            parsed => parsed,
        };
        let server = server.map_err(|reason| {
            let error = statics.error(BOOTSTRAP_SERVERS, format!("{item:?}: {reason}"));
            error.accepted("host:port, comma separated")
        })?;
        if !servers.contains(&server) {
            servers.push(server);
        }
    }
    Ok(servers)
}

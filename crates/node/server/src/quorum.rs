//! Determines a controller's voters when `controller.quorum.voters` is not set
//! (docs/internals/metadata.md#kafka-configurations).
//!
//! # Invariants
//! * A node that lists a single bootstrap server forms a quorum only if it is node 1 or was
//!   formatted with `--standalone`. Node ids are unique, so copies of one configuration cannot form
//!   several clusters.
//! * [`check`] and [`voters`] perform all validation and write nothing.

use std::{collections::BTreeSet, path::Path};

use ottla_config::{QuorumConfig, ServerConfig, Voter, address};
use ottla_controller::discovery::discover;
use ottla_records::{BATCH_OVERHEAD, RecordIter, batches};
use ottla_types::BrokerId;
use tracing::info;

use crate::{
    exit::ExitReason,
    listen::Bound,
    members::{Members, store_directory, voter_list},
    peers::Peers,
};

/// The snapshot in which `kafka-storage.sh format` stores the initial voters (KIP-853).
const KAFKA_SNAPSHOT: &str = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
/// Key of Kafka's KRAFT_VOTERS control record: version 0, type 6.
const KAFKA_VOTERS_KEY: &[u8] = &[0, 0, 0, 6];

/// Rejects a controller that would be the only voter, if it may be intended for a larger cluster.
pub(crate) fn check(config: &ServerConfig) -> Result<(), ExitReason> {
    let is_sole_voter = match &config.quorum {
        QuorumConfig::Voters(_) => false,
        QuorumConfig::SingleNode => true,
        QuorumConfig::BootstrapServers(servers) => config.roles.controller && servers.len() == 1,
    };
    if !is_sole_voter {
        return Ok(());
    }
    check_sole_voter(config, Members::read(&store_directory(config)).as_ref())
}

/// Returns the quorum's voters, waiting for bootstrap servers whose node ids are not yet known.
/// `listeners` are the controller's listeners and must not be empty.
pub(crate) async fn voters(
    config: &ServerConfig,
    listeners: &[Bound],
    peers: &Peers,
) -> Result<Vec<Voter>, ExitReason> {
    let voters = match &config.quorum {
        QuorumConfig::Voters(voters) => return Ok(voters.clone()),
        QuorumConfig::SingleNode => {
            let own = listeners[0].socket.local_addr().map_err(listener_error)?;
            let host = if own.ip().is_unspecified() {
                "127.0.0.1".to_owned()
            } else {
                own.ip().to_string()
            };
            vec![Voter {
                id: config.node_id,
                host,
                port: own.port(),
            }]
        }
        QuorumConfig::BootstrapServers(servers) => {
            let recorded = Members::read(&store_directory(config));
            let known = recorded.as_ref().map_or(&[][..], |members| &members.voters);
            identify(config, listeners, peers, servers, known).await?
        }
    };
    info!(voters = voter_list(&voters), "controller quorum");
    Ok(voters)
}

/// Writes the members file before the controller's store is created. In the opposite order, a crash
/// in between would leave a directory that the next startup rejects.
pub(crate) async fn record_new(config: &ServerConfig) -> Result<(), ExitReason> {
    if has_store(config) {
        return Ok(());
    }
    let directory = store_directory(config);
    let voters = config.quorum.voters().to_vec();
    let members = Members {
        alone: voters.len() == 1,
        voters,
    };
    let written = members.write(&directory).await;
    written.map_err(|error| ExitReason::Start(format!("write to {}: {error}", directory.display())))
}

/// Records that this node is the only voter of a new quorum, unless it already belongs to a quorum.
pub(crate) fn record_standalone(config: &ServerConfig) -> Result<(), ExitReason> {
    let directory = store_directory(config);
    if has_store(config) || Members::read(&directory).is_some() {
        return Ok(());
    }
    let members = Members {
        alone: true,
        voters: vec![own_entry(config)],
    };
    let written = members.write_blocking(&directory);
    written.map_err(|error| ExitReason::Start(format!("write to {}: {error}", directory.display())))
}

pub(crate) fn listener_error(error: std::io::Error) -> ExitReason {
    ExitReason::Start(format!("controller listener: {error}"))
}

fn has_store(config: &ServerConfig) -> bool {
    ottla_controller::has_store(&store_directory(config))
}

/// Rejects running as the only voter if this node may be intended for a larger cluster.
fn check_sole_voter(config: &ServerConfig, recorded: Option<&Members>) -> Result<(), ExitReason> {
    let id = config.node_id;
    let directory = config.log_dir.display();
    let single_node = config.quorum == QuorumConfig::SingleNode;
    if let Some(Members { voters, alone }) = recorded {
        if *alone || (voters.len() == 1 && !single_node) {
            return Ok(());
        }
        return Err(ExitReason::Config(format!(
            "{directory} belongs to a larger cluster: start this node with its process.roles, \
             its listeners and\n  controller.quorum.voters={}",
            voter_list(voters)
        )));
    }
    let problem = if !has_store(config) && is_formatted_standalone(&config.metadata_log_dir) {
        return Ok(());
    } else if has_store(config) || config.log_dir.join("meta.properties").exists() {
        format!("{directory} may belong to a larger cluster")
    } else if single_node || id == BrokerId(1) {
        return Ok(());
    } else {
        format!("node {id} has only one bootstrap server, and may be meant for a larger cluster")
    };
    Err(ExitReason::Config(format!(
        "{problem}: set process.roles and list all controllers in controller.quorum.voters. If \
         this node is the only controller, that is\n  controller.quorum.voters={}",
        own_entry(config)
    )))
}

/// Returns this node's entry for `controller.quorum.voters`, as suggested in error messages.
fn own_entry(config: &ServerConfig) -> Voter {
    let listener = config.listeners.controllers.first();
    let own = listener.map(|own| {
        own.advertised
            .clone()
            .unwrap_or((own.host.clone(), own.port))
    });
    let (host, port) = own.unwrap_or_default();
    let is_wildcard = matches!(host.as_str(), "" | "0.0.0.0" | "::");
    Voter {
        id: config.node_id,
        host: if is_wildcard { crate::hostname() } else { host },
        port: if port == 0 { 9093 } else { port },
    }
}

/// Whether `kafka-storage.sh format` recorded exactly one voter in this directory.
fn is_formatted_standalone(directory: &Path) -> bool {
    let snapshot = std::fs::read(directory.join(KAFKA_SNAPSHOT)).unwrap_or_default();
    batches(&snapshot)
        .map_while(Result::ok)
        .any(|(header, batch)| {
            let records = RecordIter::new(&header, batch.get(BATCH_OVERHEAD..).unwrap_or_default());
            // The value of Kafka's voters record starts with an int16 version and the number of
            // voters plus one, so `[0, 0, 2]` means version 0 with one voter.
            records.map_while(Result::ok).any(|record| {
                record.key == Some(KAFKA_VOTERS_KEY) && matches!(record.value, Some([0, 0, 2, ..]))
            })
        })
}

/// Returns an order-independent checksum of a bootstrap server list.
fn checksum(servers: &[(String, u16)]) -> u32 {
    let mut list: Vec<String> = servers
        .iter()
        .map(|(host, port)| address(host, *port))
        .collect();
    list.sort();
    crc32c::crc32c(list.join(",").as_bytes())
}

/// Resolves each bootstrap server to a voter, using `known` or else querying the server for its
/// node id.
async fn identify(
    config: &ServerConfig,
    listeners: &[Bound],
    peers: &Peers,
    servers: &[(String, u16)],
    known: &[Voter],
) -> Result<Vec<Voter>, ExitReason> {
    let mut voters = Vec::new();
    let mut unknown = Vec::new();
    for (host, port) in servers {
        match known
            .iter()
            .find(|voter| voter.host == *host && voter.port == *port)
        {
            Some(voter) => voters.push(voter.clone()),
            None => unknown.push((host.clone(), *port)),
        }
    }
    let mut is_listed = voters.iter().any(|voter| voter.id == config.node_id);
    if !unknown.is_empty() {
        let addresses: Vec<String> = unknown
            .iter()
            .map(|(host, port)| address(host, *port))
            .collect();
        info!(
            ?addresses,
            "asking the bootstrap controllers for their node ids"
        );
        let listeners = peers
            .controller_listeners(listeners, None)
            .map_err(listener_error)?;
        let found = discover(
            config.node_id,
            listeners,
            &peers.connectors.controller,
            &addresses,
            checksum(servers),
        )
        .await;
        for ((host, port), found) in unknown.into_iter().zip(found.map_err(listener_error)?) {
            is_listed |= found.is_self;
            voters.push(Voter {
                id: found.node_id,
                host,
                port,
            });
        }
    }
    if !is_listed {
        voters.push(own_entry(config));
    }
    let ids: BTreeSet<BrokerId> = voters.iter().map(|voter| voter.id).collect();
    let list = voter_list(&voters);
    if ids.len() < voters.len() {
        Err(ExitReason::Config(format!(
            "two controllers have the same node.id: {list}"
        )))
    } else if !is_listed {
        Err(ExitReason::Config(format!(
            "this controller is not in controller.quorum.bootstrap.servers: list all controllers \
             there, or set on every controller\n  controller.quorum.voters={list}"
        )))
    } else {
        Ok(voters)
    }
}

//! Generates the node configurations for `ottla dev`, a whole cluster on one machine.
//!
//! The configurations are ordinary properties files and are loaded like an operator's, so a dev
//! cluster behaves like a real cluster.

use std::{collections::BTreeSet, path::PathBuf};

use ottla_config::{CREATE_TOPICS, ConfigFile, DeclaredTopic, Sources};

use crate::{
    exit::ExitReason,
    listen::{HTTP_LISTENER, REGISTRY_LISTENER},
};

/// The size, data directory, ports and settings of a local development cluster.
#[derive(Clone)]
pub struct DevOptions {
    /// Number of combined broker and controller nodes.
    pub brokers: u16,
    pub data_dir: PathBuf,
    /// Kafka port of the first node.
    pub port: u16,
    /// HTTP port of the first node.
    pub http_port: u16,
    /// The topics that exist when the cluster is ready.
    pub topics: Vec<DeclaredTopic>,
    /// `key=value` config overrides applied to every node.
    pub overrides: Vec<String>,
    /// With `--secure`, the generated server properties for a listener named `SASL_SSL`.
    pub security: Option<String>,
}

/// Offset from a node's Kafka port to its controller port.
const CONTROLLER_PORT_OFFSET: u16 = 10;

/// Returns the configuration of each dev node, or an error for an invalid node count, topic or port.
pub fn dev_sources(options: &DevOptions) -> Result<Vec<Sources>, ExitReason> {
    check(options)?;
    let voters: Vec<String> = (1..=options.brokers)
        .map(|node| format!("{node}@127.0.0.1:{}", ports(options, node)[1]))
        .collect();
    let voters = voters.join(",");
    Ok((1..=options.brokers)
        .map(|node| Sources {
            file: Some(ConfigFile {
                name: format!("ottla dev, node {node}"),
                text: node_file(options, node, &voters),
            }),
            overrides: options.overrides.clone(),
            hostname: "localhost".to_owned(),
            ..Sources::default()
        })
        .collect())
}

/// Adds to the failure of a listener the option of `ottla dev` that moves its port.
pub(crate) fn with_port_option(reason: ExitReason) -> ExitReason {
    let ExitReason::Bind { listener, .. } = &reason else {
        return reason;
    };
    let option = match listener.as_str() {
        HTTP_LISTENER | REGISTRY_LISTENER => "--http-port",
        _ => "--port",
    };
    ExitReason::Start(format!("{reason}; choose another port with {option}"))
}

/// Checks that the brokers suffice for the topics, and that the Kafka, controller and HTTP port
/// ranges are valid and do not overlap.
fn check(options: &DevOptions) -> Result<(), ExitReason> {
    let reject = |reason: String| Err(ExitReason::Config(reason));
    let count = options.brokers;
    if count == 0 || count > CONTROLLER_PORT_OFFSET {
        return reject(format!(
            "--brokers {count}: must be from 1 to {CONTROLLER_PORT_OFFSET}"
        ));
    }
    let mut topics = options.topics.iter();
    if let Some(topic) = topics.find(|topic| topic.needs_more_than(count)) {
        return reject(format!(
            "--topic {topic} has more replicas than --brokers {count}"
        ));
    }
    let mut taken = BTreeSet::new();
    for port in (1..=count).flat_map(|node| ports(options, node)) {
        if !(1..=65_535).contains(&port) || !taken.insert(port) {
            return reject(format!(
                "--port {} and --http-port {} lead to port {port}, which is invalid or used twice",
                options.port, options.http_port
            ));
        }
    }
    Ok(())
}

/// Returns a node's Kafka, controller, HTTP and schema registry ports. For the first three nodes,
/// the HTTP and registry ports match the compose file. The ports of further nodes stay below the
/// kernel's ephemeral range.
fn ports(options: &DevOptions, node: u16) -> [u32; 4] {
    let index = u32::from(node - 1);
    let kafka = u32::from(options.port) + index;
    let http = u32::from(options.http_port) + index % 3 * 10_000 + index / 3 * 10;
    [
        kafka,
        kafka + u32::from(CONTROLLER_PORT_OFFSET),
        http,
        http + 1,
    ]
}

fn node_file(options: &DevOptions, node: u16, voters: &str) -> String {
    let [kafka, controller, http, registry] = ports(options, node);
    let (listener, security) = options
        .security
        .as_deref()
        .map_or(("PLAINTEXT", ""), |settings| ("SASL_SSL", settings));
    // Backslashes in the path must be escaped in a properties file.
    let data = options.data_dir.join(format!("node-{node}"));
    let data = data.display().to_string().replace('\\', "\\\\");
    let topics = Vec::from_iter(options.topics.iter().map(DeclaredTopic::to_string)).join(",");
    format!(
        "process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
listeners={listener}://127.0.0.1:{kafka},CONTROLLER://127.0.0.1:{controller}
advertised.listeners={listener}://localhost:{kafka}
controller.listener.names=CONTROLLER
http.listener=127.0.0.1:{http}
ottla.schema.registry.listener=127.0.0.1:{registry}
log.dirs={data}
group.initial.rebalance.delay.ms=0
{CREATE_TOPICS}={topics}
{security}"
    )
}

#[cfg(test)]
mod tests {
    use ottla_config::ServerConfig;

    use super::*;

    fn options(brokers: u16, port: u16) -> DevOptions {
        let data_dir = PathBuf::from("/tmp/ottla-dev");
        DevOptions {
            brokers,
            data_dir,
            port,
            http_port: 8080,
            topics: Vec::new(),
            overrides: Vec::new(),
            security: None,
        }
    }

    #[test]
    fn three_nodes_have_the_documented_ports() {
        let nodes: Vec<ServerConfig> = dev_sources(&options(3, 9092))
            .unwrap()
            .iter()
            .map(|sources| {
                let loaded = ServerConfig::load(sources).unwrap();
                assert!(loaded.warnings.is_empty() && loaded.notes.is_empty());
                loaded.config
            })
            .collect();
        let last = &nodes[2].listeners;
        assert_eq!(last.clients[0].port, 9094);
        assert_eq!(last.controllers[0].port, 9104);
        assert_eq!(last.inter_broker.as_deref(), Some("PLAINTEXT"));
        assert_eq!(last.http, Some(("127.0.0.1".to_owned(), 28_080)));
        assert_eq!(last.registry, Some(("127.0.0.1".to_owned(), 28_081)));
        assert_eq!(nodes[0].groups.group_initial_rebalance_delay_ms, 0);
        assert_eq!(nodes[0].quorum.voters().len(), 3);
    }

    #[test]
    fn invalid_or_overlapping_ports_are_rejected() {
        assert!(dev_sources(&options(0, 9092)).is_err());
        assert!(dev_sources(&options(11, 9092)).is_err());
        assert!(dev_sources(&options(3, 65_530)).is_err());
        assert!(dev_sources(&options(3, 8079)).is_err());
        assert!(dev_sources(&options(1, 19_092)).is_ok());
    }
}

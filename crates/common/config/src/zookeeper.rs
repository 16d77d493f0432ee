//! Rejects a ZooKeeper-mode configuration and suggests the settings that replace it.
//!
//! Automatic conversion is unsafe: such a file does not list the other brokers, so each broker
//! would form its own cluster.

use crate::{
    error::ConfigError,
    implied,
    listeners::{address, parse_listener},
    quorum::VOTERS,
    statics::{Origin, StaticConfig},
    text::split_list,
};

/// Fails if a `zookeeper.*` key is set without `process.roles`. With roles set, the key is ignored,
/// as in Kafka 4.
pub(crate) fn check(statics: &StaticConfig, unknown: &StaticConfig) -> Result<(), ConfigError> {
    let found = unknown
        .iter()
        .find(|(key, _)| key.starts_with("zookeeper."));
    let (Some((key, setting)), None) = (found, statics.non_empty("process.roles")) else {
        return Ok(());
    };
    let lines: Vec<String> = replacement(statics.clone(), unknown)
        .iter()
        .map(|(key, value)| format!("  {}={value}", spell(key, &setting.origin)))
        .collect();
    let reason = format!(
        "ZooKeeper is not used. Remove the ZooKeeper settings and set:\n{}\nWith several brokers, \
         give each the same {}, listing all of them as id@host:port",
        lines.join("\n"),
        spell(VOTERS, &setting.origin),
    );
    Err(ConfigError::without_value(key, reason).at(&setting.origin))
}

fn replacement(mut statics: StaticConfig, unknown: &StaticConfig) -> Vec<(&'static str, String)> {
    // Kafka 3 removed `port`, `host.name` and their advertised forms.
    let old_port = |key| unknown.non_empty(key)?.parse::<u16>().ok();
    let port = old_port("port").unwrap_or(9092);
    let plaintext = |host, port| format!("PLAINTEXT://{}", address(host, port));
    if statics.explicit("listeners").is_none() {
        let host = unknown.non_empty("host.name").unwrap_or_default();
        statics.imply("listeners", plaintext(host, port));
    }
    let advertised = unknown
        .non_empty("advertised.host.name")
        .filter(|_| statics.non_empty("advertised.listeners").is_none())
        .map(|host| plaintext(host, old_port("advertised.port").unwrap_or(port)));

    let (host, port) = controller_address(&statics);
    let mut settings = implied::combined_node(&statics, &address(&host, port));
    settings.extend(advertised.map(|value| ("advertised.listeners", value)));
    let host = if host.is_empty() { "localhost" } else { &host };
    let voter = format!("{}@{}", implied::node_id(&statics), address(host, port));
    settings.push((VOTERS, voter));
    settings
}

/// The existing controller listener, or else the first port from 9093 that no listener uses.
fn controller_address(statics: &StaticConfig) -> (String, u16) {
    let text = statics.value("listeners").unwrap_or_default();
    let listeners: Vec<_> = split_list(text).flat_map(parse_listener).collect();
    let controller = implied::controller_listener(statics);
    if let Some((_, host, port)) = listeners.iter().find(|(name, ..)| *name == controller) {
        return (host.clone(), *port);
    }
    let free = (9093..9193).find(|port| listeners.iter().all(|(.., used)| used != port));
    (String::new(), free.unwrap_or(9193))
}

/// Formats `key` as a property or as an environment variable, matching how the ZooKeeper setting
/// was given.
fn spell(key: &str, origin: &Origin) -> String {
    let Origin::Environment(variable) = origin else {
        return key.to_owned();
    };
    let prefix = if variable.starts_with("KAFKA_CFG_") {
        "KAFKA_CFG_"
    } else {
        "KAFKA_"
    };
    format!("{prefix}{}", key.to_ascii_uppercase().replace('.', "_"))
}

//! Reads a ZooKeeper-mode configuration as that of a single node, or rejects it
//! (crates/node/server/src/image.rs).
//!
//! Such a configuration does not list the other brokers. Its settings can suggest that there are
//! other brokers, but cannot prove that there are none, so the server also asks ZooKeeper.

use std::collections::BTreeMap;

use crate::{
    error::ConfigError,
    implied,
    key::Kind,
    listeners::{address, is_wildcard, parse_address, parse_listener},
    protocols,
    quorum::{VOTERS, ZooKeeperConfig},
    statics::{Origin, StaticConfig},
    tables::dynamic_key,
    text::split_list,
};

pub(crate) const CONNECT: &str = "zookeeper.connect";
/// The keys for which a value above 1 implies that the cluster has several brokers.
const REPLICA_COUNTS: [&str; 4] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

/// Reads the ZooKeeper settings. Returns `None` if there are none, or if `process.roles` is set, in
/// which case they are ignored as in Kafka 4. Fails if the config suggests several brokers.
pub(crate) fn read(
    statics: &mut StaticConfig,
    unknown: &mut StaticConfig,
) -> Result<Option<ZooKeeperConfig>, ConfigError> {
    let connect = unknown.explicit(CONNECT).map(|setting| (CONNECT, setting));
    let found = connect.or_else(|| {
        unknown
            .iter()
            .find(|(key, _)| key.starts_with("zookeeper."))
    });
    let (Some((key, setting)), None) = (found, statics.non_empty("process.roles")) else {
        return Ok(None);
    };
    let key = key.to_owned();
    let origin = setting.origin.clone();
    let advertised = old_addresses(statics, unknown);
    let mut settings = replacement(statics);
    settings.extend(
        advertised
            .clone()
            .map(|value| ("advertised.listeners".to_owned(), value)),
    );
    let lines = settings
        .iter()
        .map(|(key, value)| format!("  {}={value}", spell(key, &origin)));
    let advice = format!(
        "Remove the ZooKeeper settings and set:\n{}\nWith several brokers, give each the same {}, \
         listing all of them as id@host:port",
        Vec::from_iter(lines).join("\n"),
        spell(VOTERS, &origin),
    );
    let reject = |reason: &str| {
        let reason = format!("Ottla forms no cluster through ZooKeeper, and {reason}. {advice}");
        ConfigError::without_value(&key, reason).at(&origin)
    };
    if let Some(sign) = sign_of_a_cluster(statics) {
        return Err(reject(&format!("{sign} suggests several brokers")));
    }
    let connect = unknown.non_empty(CONNECT).unwrap_or_default();
    let (server, chroot) = parse_connect(connect)
        .ok_or_else(|| reject(&format!("{CONNECT} does not name exactly one server")))?;
    unknown.settings.remove(CONNECT);
    if let Some(advertised) = advertised {
        statics.imply("advertised.listeners", advertised);
    }
    Ok(Some(ZooKeeperConfig {
        server,
        chroot,
        is_broker_1: ["node.id", "broker.id"]
            .iter()
            .any(|key| statics.non_empty(key) == Some("1")),
        advice,
    }))
}

/// Returns a setting that suggests a cluster of several brokers, such as `broker.id=2`.
fn sign_of_a_cluster(statics: &StaticConfig) -> Option<String> {
    let is_above_one = |key: &&str| {
        let number = statics.non_empty(key).and_then(|text| text.parse().ok());
        number.is_some_and(|number: i64| number > 1)
    };
    let mut numbers = REPLICA_COUNTS.into_iter().chain(["broker.id", "node.id"]);
    let mut cluster_keys = implied::CLUSTER_KEYS.into_iter();
    let key = numbers
        .find(is_above_one)
        .or_else(|| cluster_keys.find(|key| statics.explicit(key).is_some()))?;
    let setting = statics.explicit(key)?;
    Some(format!("{}={}", spell(key, &setting.origin), setting.value))
}

/// Splits `host[:port][/chroot]` into the address and the path. Returns `None` if `text` lists
/// several servers.
fn parse_connect(text: &str) -> Option<(String, String)> {
    let (server, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
    let (host, port) = parse_address(server)
        .or_else(|_| parse_address(&format!("{server}:2181")))
        .ok()?;
    let chroot = chroot.trim_end_matches('/').to_owned();
    (!host.is_empty()).then(|| (address(&host, port), chroot))
}

/// Sets `listeners` from `port` and `host.name`, which Kafka 3 removed, and returns the
/// `advertised.listeners` equivalent to `advertised.host.name` and `advertised.port`.
fn old_addresses(statics: &mut StaticConfig, unknown: &mut StaticConfig) -> Option<String> {
    let mut take = |key| Some(unknown.settings.remove(key)?.value).filter(|text| !text.is_empty());
    let plaintext = |host: &str, port: &str| match host.contains(':') {
        true => format!("PLAINTEXT://[{host}]:{port}"),
        false => format!("PLAINTEXT://{host}:{port}"),
    };
    let port = take("port").unwrap_or_else(|| "9092".to_owned());
    if statics.explicit("listeners").is_none() {
        let host = take("host.name").unwrap_or_default();
        statics.imply("listeners", plaintext(&host, &port));
    }
    if statics.non_empty("advertised.listeners").is_some() {
        return None;
    }
    let host = take("advertised.host.name")?;
    Some(plaintext(&host, &take("advertised.port").unwrap_or(port)))
}

/// Returns the KRaft settings for this broker. Whoever reaches a controller can act as a node, as on the
/// inter-broker listener. So the controller's listener gets the host and the security of that one.
fn replacement(statics: &StaticConfig) -> Vec<(String, String)> {
    let text = statics.value("listeners").unwrap_or_default();
    let listeners: Vec<_> = split_list(text).flat_map(parse_listener).collect();
    let named = |wanted: &str| {
        listeners
            .iter()
            .find(|(name, ..)| name.eq_ignore_ascii_case(wanted))
    };
    let configured = statics.non_empty("inter.broker.listener.name");
    let configured = configured.or(statics.value("security.inter.broker.protocol"));
    let model = configured.and_then(named).or(listeners.first());
    let (model, host, _) = model.cloned().unwrap_or_default();
    let model = model.to_ascii_lowercase();
    let protocol = protocols::by_listener(statics)
        .get(&model)
        .copied()
        .unwrap_or_default();

    let controller = implied::controller_listener(statics);
    let free = (9093..9193).find(|port| listeners.iter().all(|(.., used)| used != port));
    let (host, port) = match named(&controller) {
        Some((_, host, port)) => (host.as_str(), *port),
        None => (
            if is_wildcard(&host) { "" } else { &host },
            free.unwrap_or(9193),
        ),
    };
    let mut settings = implied::combined_node(statics, &address(host, port), Some(protocol));
    let host = if is_wildcard(host) { "localhost" } else { host };
    let voter = format!("{}@{}", implied::node_id(statics), address(host, port));
    settings.push((VOTERS, voter));
    let mut own = listener_settings(statics, &model);
    if protocol.uses_sasl() {
        let mechanism = statics
            .value("sasl.mechanism.inter.broker.protocol")
            .unwrap_or_default();
        settings.push(("sasl.mechanism.controller.protocol", mechanism.to_owned()));
        // Without a JAAS entry of its own, the controller would admit the users of all listeners.
        own.insert("sasl.enabled.mechanisms".to_owned(), mechanism.to_owned());
        let entry = format!("{}.sasl.jaas.config", mechanism.to_ascii_lowercase());
        let hint = format!(
            "<the JAAS entry of listener {}, or a login for the nodes only>",
            model.to_ascii_uppercase()
        );
        own.entry(entry).or_insert(hint);
    }
    let prefix = format!("listener.name.{}.", controller.to_ascii_lowercase());
    let settings = settings
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value));
    settings
        .chain(
            own.into_iter()
                .map(|(name, value)| (format!("{prefix}{name}"), value)),
        )
        .collect()
}

/// Returns the operator's settings for one listener, without their prefix. A secret is not shown.
fn listener_settings(statics: &StaticConfig, listener: &str) -> BTreeMap<String, String> {
    let prefix = format!("listener.name.{listener}.");
    let given = statics
        .iter()
        .filter(|(_, setting)| setting.origin != Origin::Implied);
    let own = given.filter_map(|(key, setting)| {
        let name = key.strip_prefix(&prefix)?;
        let value = match dynamic_key(key) {
            Some(known) if known.kind != Kind::Password => setting.value.clone(),
            Some(_) | None => format!("<the value of {}>", spell(key, &setting.origin)),
        };
        Some((name.to_owned(), value))
    });
    own.collect()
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
    format!(
        "{prefix}{}",
        key.to_ascii_uppercase()
            .replace('_', "__")
            .replace('-', "___")
            .replace('.', "_")
    )
}

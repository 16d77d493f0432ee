//! Settings that follow from other settings, or from their absence.

use ottla_security::SecurityProtocol;

use crate::{
    error::ConfigError,
    listeners::{parse_address, parse_listener},
    protocols::{self, PROTOCOL_MAP},
    quorum::{BOOTSTRAP_SERVERS, VOTERS},
    sources::Site,
    statics::{Origin, StaticConfig},
    tables::broker_key,
    text::split_list,
    values::Values,
};

/// Keys that make a node part of a configured cluster.
pub(crate) const CLUSTER_KEYS: [&str; 3] = ["process.roles", VOTERS, BOOTSTRAP_SERVERS];

/// Whether no role or quorum key is set. An empty value counts as set: it is usually a template
/// variable that was not filled in.
pub(crate) fn is_single_node(statics: &StaticConfig) -> bool {
    CLUSTER_KEYS
        .iter()
        .all(|key| statics.explicit(key).is_none())
}

/// Without `listeners`, the Apache and Confluent images bind the ports of
/// `KAFKA_ADVERTISED_LISTENERS` on every interface.
pub(crate) fn listeners(statics: &mut StaticConfig) {
    let variable = Origin::Environment("KAFKA_ADVERTISED_LISTENERS".to_owned());
    let advertised = statics.explicit("advertised.listeners");
    let Some(advertised) = advertised.filter(|setting| setting.origin == variable) else {
        return;
    };
    let listeners: Vec<String> = split_list(&advertised.value)
        .flat_map(parse_listener)
        .map(|(name, _, port)| format!("{name}://:{port}"))
        .collect();
    if statics.explicit("listeners").is_none() && !listeners.is_empty() {
        statics.imply("listeners", listeners.join(","));
    }
}

/// Outside the image, keeps a single node on loopback if none of its Kafka addresses names a host. The
/// default `http.listener` follows the Kafka listener. Returns a note of it.
pub(crate) fn loopback(statics: &mut StaticConfig, site: &Site) -> Option<String> {
    if *site == Site::Image || statics.non_empty("advertised.listeners").is_some() {
        return None;
    }
    // A configuration for ZooKeeper mode may have implied a port or a host.
    let (name, host, port) = parse_listener(statics.value("listeners")?).ok()?;
    if !host.is_empty() {
        return None;
    }
    statics.imply("listeners", format!("{name}://localhost:{port}"));
    for key in ["http.listener", "ottla.schema.registry.listener"] {
        if let Some(setting) = statics.settings.get_mut(key)
            && let Ok((host, port)) = parse_address(&setting.value)
            && host.is_empty()
        {
            setting.value = format!("localhost:{port}");
        }
    }
    Some("no listeners are configured: serving only this machine, on localhost".to_owned())
}

/// Puts the default log directory of a user into the home directory. `XDG_DATA_HOME` is not read: a
/// shell and a service manager often disagree on it, and the node would start without its data.
pub(crate) fn log_dir(statics: &mut StaticConfig, site: &Site) -> Result<(), ConfigError> {
    let Site::User(home) = site else {
        return Ok(());
    };
    if statics.non_empty("log.dirs").is_some() || statics.explicit("log.dir").is_some() {
        return Ok(());
    }
    let dir = home.join(".local/share/ottla");
    let Some(text) = dir.to_str().filter(|text| !text.contains(',')) else {
        let reason = format!("must be set, because a list cannot name {}", dir.display());
        return Err(ConfigError::without_value("log.dirs", reason));
    };
    statics.imply("log.dir", text);
    Ok(())
}

/// Makes the node a broker with a private controller on a free loopback port.
pub(crate) fn single_node(statics: &mut StaticConfig) {
    if ["listeners", "advertised.listeners"]
        .iter()
        .all(|key| statics.non_empty(key).is_none())
    {
        // Advertise localhost like Kafka's stock configuration, which works on the host and through
        // a published container port.
        statics.imply("advertised.listeners", "PLAINTEXT://localhost:9092");
    }
    // A controller listener with an address of the operator's needs a protocol of the operator's too,
    // unless nothing is secured.
    let prefix = format!("{}:", controller_listener(statics));
    let listeners = statics.value("listeners").unwrap_or_default();
    let is_bound = split_list(listeners).any(|item| item.to_ascii_uppercase().starts_with(&prefix));
    let is_open = !is_bound || !protocols::is_secured(statics);
    let protocol = is_open.then_some(SecurityProtocol::Plaintext);
    for (key, value) in combined_node(statics, "127.0.0.1:0", protocol) {
        statics.imply(key, value);
    }
}

/// Returns `node.id`, falling back to `broker.id` and then to 1.
pub(crate) fn node_id(statics: &StaticConfig) -> &str {
    let broker_id = statics
        .non_empty("broker.id")
        .filter(|id| !id.starts_with('-'));
    statics.non_empty("node.id").or(broker_id).unwrap_or("1")
}

pub(crate) fn controller_listener(statics: &StaticConfig) -> String {
    let names = statics.non_empty("controller.listener.names");
    let first = split_list(names.unwrap_or_default()).next();
    first.unwrap_or("CONTROLLER").to_ascii_uppercase()
}

/// The settings, except for the quorum, that turn a broker without roles into a combined node.
/// If `listeners` has no controller listener, one is added at `address`. If the protocol map lacks that
/// listener, it gets `protocol`.
pub(crate) fn combined_node(
    statics: &StaticConfig,
    address: &str,
    protocol: Option<SecurityProtocol>,
) -> Vec<(&'static str, String)> {
    let name = controller_listener(statics);
    let with_controller = |list: &str, rest: &str| {
        let prefix = format!("{name}:");
        if split_list(list).any(|item| item.to_ascii_uppercase().starts_with(&prefix)) {
            list.to_owned()
        } else {
            format!("{list},{prefix}{rest}")
        }
    };
    let listeners = statics.value("listeners").unwrap_or_default();
    let mut settings = vec![
        ("process.roles", "broker,controller".to_owned()),
        ("node.id", node_id(statics).to_owned()),
        ("controller.listener.names", name.clone()),
        (
            "listeners",
            with_controller(listeners, &format!("//{address}")),
        ),
    ];
    if let Some(protocol) = protocol
        && (statics.non_empty(PROTOCOL_MAP).is_some() || protocol != SecurityProtocol::Plaintext)
    {
        let map = statics.value(PROTOCOL_MAP).unwrap_or_default();
        settings.push((PROTOCOL_MAP, with_controller(map, protocol.name())));
    }
    settings
}

/// Resets a heartbeat interval that is too long for Ottla's default session timeout, and returns a
/// warning. An interval chosen for Kafka's 9 s session would get the broker fenced.
pub(crate) fn heartbeat_interval(statics: &mut StaticConfig) -> Option<String> {
    const INTERVAL: &str = "broker.heartbeat.interval.ms";
    const SESSION: &str = "broker.session.timeout.ms";
    let values = Values(statics);
    let interval: u64 = values.number(INTERVAL);
    let session: u64 = values.number(SESSION);
    if statics.explicit(SESSION).is_some() || interval <= session / 2 {
        return None;
    }
    let default = broker_key(INTERVAL)?.default_text()?;
    statics.imply(INTERVAL, default);
    Some(format!(
        "{INTERVAL}={interval} is too long for {SESSION}={session}: using {default}"
    ))
}

/// The limits on memory, each with the fraction of a node's memory that its default must not exceed.
const MEMORY_KEYS: [(&str, u64); 3] = [
    ("log.cleaner.dedupe.buffer.size", 8),
    ("ottla.state.bytes.max", 8),
    ("queued.max.request.bytes", 4),
];
/// A smaller container is treated as one of this size, below which the limits would refuse ordinary work.
const MEMORY_BYTES_MIN: u64 = 256 << 20;

/// Returns the memory by which a node that has `memory_bytes` sizes its limits.
pub(crate) fn sizing_memory(memory_bytes: u64) -> u64 {
    memory_bytes.max(MEMORY_BYTES_MIN)
}

/// Lowers the defaults that would let clients take more memory than the node has (guarantee
/// `bounded-resources`). Returns a note of them.
pub(crate) fn memory_limits(statics: &mut StaticConfig, memory_bytes: u64) -> Option<String> {
    let mut lowered = Vec::new();
    for (key, divisor) in MEMORY_KEYS {
        let bytes = sizing_memory(memory_bytes) / divisor;
        if statics.explicit(key).is_none() && bytes < Values(statics).number(key) {
            statics.imply(key, bytes.to_string());
            lowered.push(format!("{key}={bytes}"));
        }
    }
    let mebibytes = memory_bytes >> 20;
    (!lowered.is_empty()).then(|| {
        format!(
            "with {mebibytes} MiB of memory, using {}",
            lowered.join(", ")
        )
    })
}

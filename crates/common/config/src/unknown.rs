//! Keys that are not in the table.
//!
//! Kafka ignores them, and real files are full of removed, vendor and client keys, so they only get
//! a warning. An unknown security key is an error, in a node and in a client, and so is a misspelt
//! key that would keep records. Values are never shown, since an unknown key may hold a secret.

use crate::{
    error::ConfigError,
    implied::CLUSTER_KEYS,
    statics::{Origin, Setting},
    tables::{broker_key, broker_keys, nearest},
};

/// Keys that turn security on. If one is misspelt, its default leaves the listeners open.
const SECURITY_SWITCHES: [&str; 7] = [
    "allow.everyone.if.no.acl.found",
    "authorizer.class.name",
    "listener.security.protocol.map",
    "listeners",
    "security.inter.broker.protocol",
    "ssl.client.auth",
    "super.users",
];
/// Keys that say where records are kept, and for how long. If one is misspelt, its default applies.
const DATA_KEYS: [&str; 7] = [
    "log.cleanup.policy",
    "log.dirs",
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "offsets.retention.minutes",
];
const SECURITY_PREFIXES: [&str; 7] = [
    "authorizer.",
    "delegation.token.",
    "principal.",
    "sasl.",
    "security.",
    "ssl.",
    "tls.",
];

/// Security keys of the Java client, librdkafka, the container images and older brokers that are
/// not in the key table, but are accepted because they are implemented or harmless to ignore. A key
/// such as `ssl.crl.location` is not listed: ignoring it would accept revoked certificates.
const OTHER_SECURITY_KEYS: [&str; 26] = [
    "delegation.token.master.key",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.grant.type",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.method",
    "sasl.password",
    "sasl.username",
    "security.protocol",
    "ssl.ca.certificate.stores",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.pem",
    "ssl.key.credentials",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.keystore.credentials",
    "ssl.keystore.filename",
    "ssl.providers",
    "ssl.truststore.credentials",
    "ssl.truststore.filename",
];
const UNKNOWN_SECURITY_KEY: &str = "unknown or unsupported security key; correct or remove it";

/// Keys removed in Kafka 4 that old files still contain, each with an explanation.
const REMOVED: [(&str, &str); 7] = [
    (
        "inter.broker.protocol.version",
        "versions follow the finalized features",
    ),
    ("log.message.format.version", "there is one record format"),
    (
        "log.message.downconversion.enable",
        "old record formats are not served",
    ),
    (
        "log.message.timestamp.difference.max.ms",
        "use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms",
    ),
    (
        "offsets.commit.required.acks",
        "offset commits are always replicated",
    ),
    (
        "control.plane.listener.name",
        "controllers have a listener of their own",
    ),
    (
        "leader.imbalance.per.broker.percentage",
        "any imbalance is corrected",
    ),
];

/// Returns a warning for an unknown key, or an error if ignoring the key would be unsafe.
pub(crate) fn check(
    key: &str,
    setting: &Setting,
    single_node: bool,
) -> Result<String, ConfigError> {
    let origin = &setting.origin;
    let report = |reason: &str, nearest| ConfigError {
        nearest,
        ..ConfigError::without_value(key, reason).at(origin)
    };
    if let Some(reason) = removal_reason(key) {
        return Ok(report(&format!("removed from Kafka, ignored: {reason}"), None).to_string());
    }
    if key.starts_with("ottla.") {
        return Err(report("unknown key", nearest(key, broker_keys())));
    }
    if let Some(meant) = similar_security_key(key) {
        return Err(report(
            "unknown key that resembles a security key",
            Some(meant),
        ));
    }
    if is_unknown_security_key(key) && !setting.value.is_empty() {
        return Err(report(UNKNOWN_SECURITY_KEY, nearest(key, broker_keys())));
    }
    // Compose files have such variables, and work with Kafka's images.
    if !matches!(origin, Origin::Environment(_))
        && let Some(meant) = DATA_KEYS.into_iter().find(|known| is_typo(key, known))
    {
        let reason = "unknown key; ignoring it could lose records";
        return Err(report(reason, nearest(key, broker_keys()).or(Some(meant))));
    }
    let mut cluster_keys = CLUSTER_KEYS.into_iter();
    if single_node
        && let Some(meant) =
            cluster_keys.find(|known| is_typo(key, known) || is_reworded(key, known))
    {
        let reason = "unknown key; ignoring it would make this node a cluster of its own";
        return Err(report(reason, Some(meant)));
    }
    // The lines of a PEM key that lack their continuation backslash are parsed as config keys.
    if key.len() >= 16 && !key.contains(['.', '_', '-']) {
        return Ok(format!("{origin}: ignored a line that is not a setting"));
    }
    Ok(report("unknown key, ignored", nearest(key, broker_keys())).to_string())
}

/// Rejects a client property that is meant to be a security setting, and would have no effect.
pub(crate) fn check_client_key(key: &str) -> Result<(), ConfigError> {
    // A mirror's source config has this prefix for the source's controllers.
    let name = key.strip_prefix("controller.").unwrap_or(key);
    if broker_key(name).is_some() || OTHER_SECURITY_KEYS.contains(&name) {
        return Ok(());
    }
    let of_clients = OTHER_SECURITY_KEYS
        .into_iter()
        .find(|known| is_typo(name, known));
    let nearest = of_clients.or_else(|| similar_security_key(name));
    if nearest.is_none() && !is_unknown_security_key(name) {
        return Ok(());
    }
    Err(ConfigError {
        nearest,
        ..ConfigError::without_value(key, UNKNOWN_SECURITY_KEY)
    })
}

fn is_unknown_security_key(key: &str) -> bool {
    let normalized = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let is_security = SECURITY_PREFIXES
        .iter()
        .any(|prefix| normalized.starts_with(prefix))
        || (normalized.ends_with(".client.auth") && !normalized.starts_with("confluent."));
    is_security && !OTHER_SECURITY_KEYS.contains(&key)
}

fn removal_reason(key: &str) -> Option<&'static str> {
    if key.starts_with("zookeeper.") || key == "broker.id.generation.enable" {
        return Some("ZooKeeper is not used");
    }
    let removed = REMOVED.iter().find(|(name, _)| *name == key);
    removed.map(|(_, reason)| *reason)
}

fn similar_security_key(key: &str) -> Option<&'static str> {
    let names = broker_keys().iter().map(|known| known.name);
    names
        .filter(|name| {
            SECURITY_PREFIXES
                .iter()
                .any(|prefix| name.starts_with(prefix))
        })
        .chain(SECURITY_SWITCHES)
        .find(|known| is_typo(key, known))
        .or_else(|| {
            SECURITY_SWITCHES
                .into_iter()
                .find(|known| is_reworded(key, known))
        })
}

/// Returns whether two keys are at most two edits apart, ignoring case and separator style.
fn is_typo(key: &str, known: &str) -> bool {
    key.len().abs_diff(known.len()) <= 2
        && strsim::osa_distance(&key.to_ascii_lowercase().replace(['_', '-'], "."), known) <= 2
}

/// Returns whether `key` consists of the words of `known` in any order, with at most one missing.
fn is_reworded(key: &str, known: &str) -> bool {
    let count = |name: &str| name.split('.').count();
    count(key) >= (count(known) - 1).max(2)
        && key
            .split('.')
            .all(|word| known.split('.').any(|other| other == word))
}

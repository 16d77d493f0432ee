//! Decides which configs a topic's copy gets from its source, in a mirror and in an import.
//!
//! Retention and compaction never count as less durable: they say which records an application
//! wants to keep, so they follow the source.

/// The topic configs that are copied even if the source's topic only inherits them from its
/// brokers, because applications depend on their values.
const INHERITED: [&str; 12] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// Which values of a config are more durable. `false` counts as smaller than `true`.
#[derive(Clone, Copy)]
enum Safer {
    Smaller,
    Larger,
}

/// The topic configs that protect acknowledged records, each with its default in a cluster that has
/// three brokers and no configuration.
const KEYS: [(&str, Safer, &str); 6] = [
    ("file.delete.delay.ms", Safer::Larger, "60000"),
    ("flush.messages", Safer::Smaller, "1"),
    ("flush.ms", Safer::Smaller, "9223372036854775807"),
    ("min.insync.replicas", Safer::Larger, "2"),
    ("ottla.internal.topic.protection", Safer::Larger, "true"),
    ("unclean.leader.election.enable", Safer::Smaller, "false"),
];

/// Returns whether a copy needs the source's value of `key`. `is_own` tells whether the source's
/// topic sets it, and `differs` whether the copy would otherwise have another value.
#[must_use]
pub fn is_copied(key: &str, is_own: bool, differs: bool) -> bool {
    // The lists of throttled replicas are never copied, because they name the source's brokers.
    !key.ends_with(".replication.throttled.replicas")
        && (is_own || (differs && INHERITED.contains(&key)))
}

/// Returns whether the topic config `key` protects acknowledged records.
#[must_use]
pub fn is_durability_key(key: &str) -> bool {
    KEYS.iter().any(|(name, ..)| *name == key)
}

/// Returns whether the topic config `key=value` is less durable than `default`, which is `None` if
/// the cluster does not describe one.
#[must_use]
pub fn is_less_durable(key: &str, value: &str, default: Option<&str>) -> bool {
    let Some((_, safer, built_in)) = KEYS.into_iter().find(|(name, ..)| *name == key) else {
        return false;
    };
    match (number(value), number(default.unwrap_or(built_in)), safer) {
        (Some(value), Some(default), Safer::Smaller) => value > default,
        (Some(value), Some(default), Safer::Larger) => value < default,
        (None, ..) | (_, None, _) => true,
    }
}

fn number(text: &str) -> Option<i64> {
    let text = text.trim().to_ascii_lowercase();
    text.parse::<bool>().map(i64::from).or(text.parse()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ServerConfig, Sources, describe_topic, topic_key};

    #[test]
    fn a_config_is_less_durable_only_on_the_unsafe_side_of_the_default() {
        for (key, value, default, expected) in [
            ("flush.messages", "10000", None, true),
            ("flush.messages", "1", None, false),
            ("flush.messages", "10", Some("1000"), false),
            ("flush.ms", "5000", None, false),
            ("flush.ms", "5000", Some("1000"), true),
            ("min.insync.replicas", " 1", None, true),
            ("min.insync.replicas", "1", Some("1"), false),
            ("min.insync.replicas", "3", None, false),
            ("unclean.leader.election.enable", "TRUE", None, true),
            (
                "unclean.leader.election.enable",
                "true",
                Some("true"),
                false,
            ),
            ("file.delete.delay.ms", "0", None, true),
            ("ottla.internal.topic.protection", "false", None, true),
            ("retention.ms", "1", Some("604800000"), false),
        ] {
            let found = is_less_durable(key, value, default);
            assert_eq!(found, expected, "{key}={value} against {default:?}");
        }
    }

    #[test]
    fn the_defaults_are_those_of_an_unconfigured_cluster() {
        let sources = Sources {
            hostname: "here".to_owned(),
            ..Sources::default()
        };
        let server = ServerConfig::load(&sources).unwrap().config;
        let described = describe_topic(None, None, None, &server, 3);
        for (key, _, default) in KEYS {
            assert!(topic_key(key).is_some(), "{key}");
            if let Some(entry) = described.iter().find(|entry| entry.name == key) {
                assert_eq!(entry.value.as_deref(), Some(default), "{key}");
            }
        }
    }
}

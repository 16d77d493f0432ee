//! The key tables, parsed once from the embedded TSV files.

use std::sync::LazyLock;

use crate::{
    key::{ConfigKey, DefaultValue, Dynamic, Effect, Importance, Kind},
    valid::Valid,
};

pub(crate) const LISTENER_PREFIX: &str = "listener.name.";
/// The key prefixes that a listener can override.
pub(crate) const PER_LISTENER: [&str; 6] = [
    "ssl.",
    "sasl.",
    "principal.",
    "connections.max.reauth.",
    "connection.failed.",
    "ottla.login.",
];
/// The keys other than security settings that a listener can override.
pub(crate) const CONNECTION_LIMITS: [&str; 2] = ["max.connections", "max.connection.creation.rate"];

static BROKER: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| rows(include_str!("keys/broker.tsv"), false));
/// Broker keys that exist only as dynamic configs, which `kafka-reassign-partitions.sh` sets.
pub(crate) static THROTTLE: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| rows(include_str!("keys/throttle.tsv"), false));
static TOPIC: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| rows(include_str!("keys/topic.tsv"), true));
static GROUP: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| rows(include_str!("keys/group.tsv"), true));
pub(crate) static SUBSCRIPTION: LazyLock<Vec<ConfigKey>> =
    LazyLock::new(|| rows(include_str!("keys/subscription.tsv"), true));

/// Returns all broker keys, sorted by name.
pub fn broker_keys() -> &'static [ConfigKey] {
    &BROKER
}

/// Returns all topic keys, sorted by name.
pub fn topic_keys() -> &'static [ConfigKey] {
    &TOPIC
}

/// Returns all group keys, sorted by name.
pub fn group_keys() -> &'static [ConfigKey] {
    &GROUP
}

pub fn group_key(name: &str) -> Option<&'static ConfigKey> {
    find(&GROUP, name)
}

pub fn broker_key(name: &str) -> Option<&'static ConfigKey> {
    find(&BROKER, name)
}

/// Looks up the key behind any name of a broker config: a broker key, a replication throttle, or a
/// broker key with the prefix of a listener and optionally of a SASL mechanism.
pub fn dynamic_key(name: &str) -> Option<&'static ConfigKey> {
    let Some(mut rest) = name.strip_prefix(LISTENER_PREFIX) else {
        return broker_key(name).or_else(|| find(&THROTTLE, name));
    };
    loop {
        (_, rest) = rest.split_once('.')?;
        if let Some(key) = broker_key(rest) {
            return Some(key);
        }
    }
}

pub fn topic_key(name: &str) -> Option<&'static ConfigKey> {
    find(&TOPIC, name)
}

/// Looks up the broker key that a connection limit of one listener is checked as, such as
/// `max.connections` for `listener.name.external.max.connections`.
pub(crate) fn listener_limit_key(name: &str) -> Option<&'static ConfigKey> {
    let key = dynamic_key(name).filter(|_| name.starts_with(LISTENER_PREFIX))?;
    CONNECTION_LIMITS.contains(&key.name).then_some(key)
}

/// Recognizes valid keys that are not in the table: per-listener keys and those of Kafka plug-ins.
pub(crate) fn is_open_ended(key: &str) -> bool {
    const PREFIXES: [&str; 4] = [
        LISTENER_PREFIX,
        "config.providers.",
        "rlmm.config.",
        "rsm.config.",
    ];

    PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

pub(crate) fn find(table: &'static [ConfigKey], name: &str) -> Option<&'static ConfigKey> {
    table
        .binary_search_by(|key| key.name.cmp(name))
        .ok()
        .map(|position| &table[position])
}

/// Returns the known key whose spelling is closest to `name`, if any is similar enough.
pub(crate) fn nearest(name: &str, known: &'static [ConfigKey]) -> Option<&'static str> {
    // Comparing two names takes quadratic time, and a client can send a very long name.
    if name.len() > 100 {
        return None;
    }
    known
        .iter()
        .map(|key| (strsim::jaro_winkler(name, key.name), key.name))
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}

fn rows(table: &'static str, has_synonyms: bool) -> Vec<ConfigKey> {
    let row = |line| row(line, has_synonyms).expect("the tests read every row of the tables");
    table.lines().skip(1).map(row).collect()
}

fn row(line: &'static str, has_synonyms: bool) -> Option<ConfigKey> {
    let mut columns = line.split('\t');
    let mut next = || columns.next();
    let name = next()?;
    let kind = next()?;
    let default = next()?;
    let kafka_default = next()?;
    let valid = next()?;
    let importance = next()?;
    let dynamic_or_synonyms = next()?;
    let effect = next()?;
    let doc = next()?;
    Some(ConfigKey {
        name,
        kind: parse_kind(kind)?,
        default: parse_default(default),
        kafka_default: (!kafka_default.is_empty()).then_some(kafka_default),
        accepted: valid,
        importance: parse_importance(importance)?,
        dynamic: if has_synonyms {
            Dynamic::ClusterWide
        } else {
            parse_dynamic(dynamic_or_synonyms)?
        },
        effect: parse_effect(effect)?,
        synonyms: if has_synonyms {
            dynamic_or_synonyms
                .split(',')
                .filter(|name| !name.is_empty())
                .collect()
        } else {
            Vec::new()
        },
        doc,
        valid: Valid::parse(valid)?,
    })
}

fn parse_kind(text: &str) -> Option<Kind> {
    Some(match text {
        "boolean" => Kind::Boolean,
        "string" => Kind::String,
        "int" => Kind::Int,
        "short" => Kind::Short,
        "long" => Kind::Long,
        "double" => Kind::Double,
        "list" => Kind::List,
        "class" => Kind::Class,
        "password" => Kind::Password,
        _ => return None,
    })
}

fn parse_default(text: &'static str) -> DefaultValue {
    match text {
        "null" => DefaultValue::Null,
        "required" => DefaultValue::Required,
        "auto" => DefaultValue::Auto,
        value => DefaultValue::Value(value),
    }
}

fn parse_importance(text: &str) -> Option<Importance> {
    Some(match text {
        "high" => Importance::High,
        "medium" => Importance::Medium,
        "low" => Importance::Low,
        "internal" => Importance::Internal,
        _ => return None,
    })
}

fn parse_dynamic(text: &str) -> Option<Dynamic> {
    Some(match text {
        "read-only" => Dynamic::ReadOnly,
        "per-broker" => Dynamic::PerBroker,
        "cluster-wide" => Dynamic::ClusterWide,
        _ => return None,
    })
}

fn parse_effect(text: &str) -> Option<Effect> {
    Some(match text {
        "used" => Effect::Used,
        "none" => Effect::None,
        "default" => Effect::DefaultOnly,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_well_formed_sorted_and_its_default_is_accepted() {
        for (table, text) in [
            (broker_keys(), include_str!("keys/broker.tsv")),
            (THROTTLE.as_slice(), include_str!("keys/throttle.tsv")),
            (topic_keys(), include_str!("keys/topic.tsv")),
            (group_keys(), include_str!("keys/group.tsv")),
            (&SUBSCRIPTION[..], include_str!("keys/subscription.tsv")),
        ] {
            assert_eq!(table.len() + 1, text.lines().count());
            assert!(table.is_sorted_by(|a, b| a.name < b.name));
            for key in table {
                if let Some(default) = key.default_text() {
                    assert_eq!(key.check(default), Ok(()), "{}", key.name);
                }
                assert!(key.doc.ends_with('.') && key.doc.len() > 20, "{}", key.name);
            }
        }
    }

    #[test]
    fn kafka_4_4_has_359_broker_keys_and_37_topic_keys() {
        assert_eq!(
            broker_keys().iter().filter(|key| !key.is_ours()).count(),
            359 + 2 // Kafka's authorizer defines two keys outside the broker's table.
        );
        assert_eq!(topic_keys().iter().filter(|key| !key.is_ours()).count(), 37);
    }

    #[test]
    fn topic_key_synonyms_are_broker_keys() {
        for key in topic_keys() {
            for synonym in &key.synonyms {
                let inherited = broker_key(synonym).unwrap_or_else(|| panic!("{synonym}"));
                assert_eq!(inherited.effect, key.effect, "{synonym}");
            }
            // The last synonym, or the topic key itself, supplies the value when nothing is set.
            let last = key
                .synonyms
                .last()
                .map_or(Some(key), |name| broker_key(name));
            assert!(
                last.is_some_and(|last| last.default != DefaultValue::Null),
                "{}",
                key.name
            );
        }
    }

    #[test]
    fn ottla_specific_keys_have_the_ottla_prefix() {
        for key in broker_keys().iter().filter(|key| key.is_ours()) {
            // These keep the names of Kafka's system property and of librdkafka's key.
            let borrowed = [
                "java.security.auth.login.config",
                "ssl.certificate.location",
            ];
            let named = key.name.starts_with("ottla.") || borrowed.contains(&key.name);
            assert!(
                named || ["http.listener", "cluster.id"].contains(&key.name),
                "{}",
                key.name
            );
        }
    }

    #[test]
    fn a_misspelt_key_gets_the_intended_key_as_its_suggestion() {
        let near = |name| nearest(name, broker_keys());
        assert_eq!(near("log.retension.hours"), Some("log.retention.hours"));
        assert_eq!(near("nodeid"), Some("node.id"));
        assert_eq!(near("zzz"), None);
    }
}

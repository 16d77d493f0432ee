//! Builds DescribeConfigs entries: the effective value, source and synonyms of each config.

use std::collections::BTreeMap;

use crate::{
    dynamic::Update,
    key::{ConfigKey, Importance, Kind},
    layers::{ConfigSource, ConfigSynonym, Layers, fallback_group},
    server::ServerConfig,
    tables::{broker_key, broker_keys, dynamic_key, topic_keys},
};

/// One config of a resource, as DescribeConfigs reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// Effective value; `None` if it is null or sensitive.
    pub value: Option<String>,
    /// Source of the effective value.
    pub source: ConfigSource,
    /// The config's values at every level, highest precedence first.
    pub synonyms: Vec<ConfigSynonym>,
    /// Value type; `None` for an unknown key.
    pub kind: Option<Kind>,
    /// Whether changing the config requires a restart.
    pub read_only: bool,
    pub sensitive: bool,
    pub doc: &'static str,
}

impl ConfigEntry {
    pub(crate) fn unless_hidden(self, key: &ConfigKey) -> Option<ConfigEntry> {
        (key.importance != Importance::Internal || self.source != ConfigSource::Default)
            .then_some(self)
    }

    /// Describes a config of a group or of a client metrics subscription. The value is that of the
    /// first synonym, or the key's default if `synonyms` is empty.
    pub(crate) fn of_key(key: &ConfigKey, synonyms: Vec<ConfigSynonym>) -> ConfigEntry {
        let first = synonyms.first();
        let value = first.map_or(key.default_text(), |synonym| synonym.value.as_deref());
        ConfigEntry {
            name: key.name.to_owned(),
            value: value.map(|value| value.trim().to_owned()),
            source: first.map_or(ConfigSource::Default, |synonym| synonym.source),
            synonyms,
            kind: Some(key.kind),
            read_only: false,
            sensitive: false,
            doc: key.doc,
        }
    }
}

/// Cluster state on which automatic defaults, such as the replication factor, depend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterFacts {
    pub registered_brokers: usize,
}

impl ClusterFacts {
    fn replication_factor(self) -> usize {
        self.registered_brokers.clamp(1, 3)
    }

    fn auto(self, name: &str) -> String {
        let factor = self.replication_factor();
        if name == "min.insync.replicas" {
            default_min_insync_replicas(factor)
        } else {
            factor.to_string()
        }
    }
}

/// Returns the default of `min.insync.replicas`, which depends on the replication factor.
fn default_min_insync_replicas(replication_factor: usize) -> String {
    if replication_factor >= 3 { "2" } else { "1" }.to_owned()
}

/// Describes all configs of a topic with the given replication factor. Keys that Kafka lacks appear
/// only if set, so that tools can copy the result to a Kafka cluster.
pub fn describe_topic<'a>(
    overrides: impl Into<Option<&'a BTreeMap<String, String>>>,
    dynamic_broker: impl Into<Option<&'a BTreeMap<String, String>>>,
    dynamic_default: impl Into<Option<&'a BTreeMap<String, String>>>,
    server: &'a ServerConfig,
    replication_factor: usize,
) -> Vec<ConfigEntry> {
    let layers = server.layers(dynamic_broker.into(), dynamic_default.into());
    let overrides = overrides.into();
    let auto = default_min_insync_replicas(replication_factor);
    topic_keys()
        .iter()
        .filter(|key| !key.is_ours() || overrides.is_some_and(|set| set.contains_key(key.name)))
        .map(|key| topic_entry(key, overrides, &layers, &auto))
        .collect()
}

fn topic_entry(
    key: &ConfigKey,
    overrides: Option<&BTreeMap<String, String>>,
    layers: &Layers<'_>,
    auto: &str,
) -> ConfigEntry {
    let mut synonyms = layers.synonyms(&key.synonyms, Some(auto));
    let own = overrides.and_then(|overrides| key.effective(overrides.get(key.name)?));
    if let Some(value) = &own {
        let source = ConfigSource::DynamicTopic;
        let synonym = ConfigSynonym {
            name: key.name.to_owned(),
            value: Some(value.clone()),
            source,
        };
        synonyms.insert(0, synonym);
    } else if only_fallback_defaults(&synonyms, key.synonyms.first()) {
        synonyms.clear();
    }
    ConfigEntry {
        name: key.name.to_owned(),
        value: own
            .or_else(|| layers.topic_default(key, Some(auto)))
            .map(|value| key.normalized(value)),
        source: synonyms
            .first()
            .map_or(ConfigSource::Default, |synonym| synonym.source),
        synonyms,
        kind: Some(key.kind),
        read_only: false,
        sensitive: false,
        doc: key.doc,
    }
}

/// Returns whether the only synonyms are defaults of fallback keys, such as `log.roll.hours`. Kafka
/// lists no synonyms in that case.
fn only_fallback_defaults(synonyms: &[ConfigSynonym], own: Option<&&str>) -> bool {
    synonyms.iter().all(|synonym| {
        synonym.source == ConfigSource::Default && Some(&synonym.name.as_str()) != own
    })
}

pub fn describe_broker<'a>(
    dynamic_broker: impl Into<Option<&'a BTreeMap<String, String>>>,
    dynamic_default: impl Into<Option<&'a BTreeMap<String, String>>>,
    server: &'a ServerConfig,
    facts: ClusterFacts,
) -> Vec<ConfigEntry> {
    let layers = server.layers(dynamic_broker.into(), dynamic_default.into());
    let mut entries: Vec<ConfigEntry> = broker_keys()
        .iter()
        .filter_map(|key| broker_entry(key, &layers, facts).unless_hidden(key))
        .collect();
    for entry in &mut entries {
        fill_node_id(entry, server);
    }
    let statics = server.statics().iter().map(|(name, _)| name);
    let dynamic = [layers.broker, layers.cluster].into_iter().flatten();
    let dynamic = dynamic.flat_map(|level| level.keys().map(String::as_str));
    let mut others: Vec<&str> = statics
        .chain(dynamic)
        .filter(|name| broker_key(name).is_none())
        .collect();
    others.sort_unstable();
    others.dedup();
    entries.extend(
        others
            .into_iter()
            .map(|name| other_entry(name, &layers, server)),
    );
    entries
}

/// Describes the dynamic cluster-wide broker configs that are set.
pub fn describe_cluster_default(dynamic_default: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
    let source = ConfigSource::DynamicDefaultBroker;
    dynamic_default
        .iter()
        .map(|(name, value)| {
            let key = dynamic_key(name);
            let sensitive = key.is_none_or(ConfigKey::is_sensitive);
            let shown = (!sensitive).then(|| value.clone());
            let synonym = shown.clone().map(|value| ConfigSynonym {
                name: name.clone(),
                value: Some(value),
                source,
            });
            ConfigEntry {
                name: name.clone(),
                value: shown,
                source,
                synonyms: synonym.into_iter().collect(),
                kind: key.map(|key| key.kind),
                read_only: false,
                sensitive,
                doc: key.map_or("", |key| key.doc),
            }
        })
        .collect()
}

fn broker_entry(key: &ConfigKey, layers: &Layers<'_>, facts: ClusterFacts) -> ConfigEntry {
    let auto = facts.auto(key.name);
    let own = layers.synonyms(&[key.name], Some(&auto));
    let group = fallback_group(key.name);
    let sensitive = key.is_sensitive();
    let value = own.first().and_then(|own| own.value.clone());
    let mut synonyms = if own.is_empty() || group.is_empty() {
        own
    } else {
        layers.synonyms(group, Some(&auto))
    };
    if sensitive {
        for synonym in &mut synonyms {
            synonym.value = None;
        }
    }
    ConfigEntry {
        name: key.name.to_owned(),
        value: value.filter(|_| !sensitive),
        source: synonyms
            .first()
            .map_or(ConfigSource::Default, |synonym| synonym.source),
        synonyms,
        kind: Some(key.kind),
        read_only: key.update() == Update::Restart,
        sensitive,
        doc: key.doc,
    }
}

/// Reports the node id under both `node.id` and `broker.id`, whichever was set.
fn fill_node_id(entry: &mut ConfigEntry, server: &ServerConfig) {
    let source = ConfigSource::StaticBroker;
    if ["node.id", "broker.id"].contains(&entry.name.as_str()) && entry.source != source {
        let value = Some(server.node_id.to_string());
        let synonym = ConfigSynonym {
            name: entry.name.clone(),
            value: value.clone(),
            source,
        };
        entry.synonyms.insert(0, synonym);
        entry.value = value;
        entry.source = source;
    }
}

/// Describes a replication throttle, a listener's key or an unknown key. As in Kafka, the value of
/// an unknown key is hidden because it may be a secret.
fn other_entry(name: &str, layers: &Layers<'_>, server: &ServerConfig) -> ConfigEntry {
    let key = dynamic_key(name);
    let sensitive = key.is_none_or(ConfigKey::is_sensitive);
    let mut synonyms = layers.synonyms(&[name], None);
    let own = synonyms.first().cloned();
    if let Some(key) = key.filter(|key| key.name != name) {
        synonyms.extend(layers.synonyms(&[key.name], None));
    }
    for synonym in synonyms.iter_mut().filter(|_| sensitive) {
        synonym.value = None;
    }
    // `Layers::synonyms` skips empty static values, so a key without synonyms is set but empty.
    let (value, source) = own.map_or((Some(String::new()), ConfigSource::StaticBroker), |own| {
        (own.value, own.source)
    });
    ConfigEntry {
        name: name.to_owned(),
        value: value.filter(|_| !sensitive),
        source,
        synonyms,
        kind: key.map(|key| key.kind),
        read_only: server.update_of(name) == Update::Restart,
        sensitive,
        doc: key.map_or("", |key| key.doc),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::tests::server_with;

    fn find_entry<'a>(entries: &'a [ConfigEntry], name: &str) -> &'a ConfigEntry {
        entries.iter().find(|entry| entry.name == name).unwrap()
    }

    fn map(key: &str, value: &str) -> BTreeMap<String, String> {
        BTreeMap::from([(key.to_owned(), value.to_owned())])
    }

    #[test]
    fn synonyms_list_every_level_and_end_with_the_default() {
        let server = server_with("log.retention.minutes=3\n");
        let topic = map("retention.ms", "1");
        let cluster = map("log.retention.ms", "2");
        let entries = describe_topic(&topic, None, &cluster, &server, 3);
        let entry = find_entry(&entries, "retention.ms");
        assert_eq!(entry.value.as_deref(), Some("1"));
        assert_eq!(entry.source, ConfigSource::DynamicTopic);
        let synonyms: Vec<(&str, &str, ConfigSource)> = entry
            .synonyms
            .iter()
            .map(|synonym| {
                (
                    synonym.name.as_str(),
                    synonym.value.as_deref().unwrap_or("null"),
                    synonym.source,
                )
            })
            .collect();
        assert_eq!(
            synonyms,
            [
                ("retention.ms", "1", ConfigSource::DynamicTopic),
                ("log.retention.ms", "2", ConfigSource::DynamicDefaultBroker),
                ("log.retention.minutes", "3", ConfigSource::StaticBroker),
                ("log.retention.hours", "168", ConfigSource::Default),
            ]
        );
    }

    #[test]
    fn a_topic_without_overrides_shows_ottla_defaults() {
        let server = server_with("");
        let entries = describe_topic(None, None, None, &server, 3);
        assert_eq!(entries.len(), 37);
        for entry in &entries {
            assert_eq!(entry.source, ConfigSource::Default, "{}", entry.name);
            assert!(entry.value.is_some(), "{}", entry.name);
        }
        assert_eq!(
            find_entry(&entries, "flush.messages").value.as_deref(),
            Some("1")
        );
        assert_eq!(
            find_entry(&entries, "min.insync.replicas").value.as_deref(),
            Some("2")
        );
        assert_eq!(
            find_entry(&entries, "retention.ms").value.as_deref(),
            Some("604800000")
        );
        assert_eq!(
            find_entry(&entries, "segment.ms").value.as_deref(),
            Some("604800000")
        );
        let entries = describe_topic(None, None, None, &server, 1);
        assert_eq!(
            find_entry(&entries, "min.insync.replicas").value.as_deref(),
            Some("1")
        );
    }

    #[test]
    fn a_topic_config_inherited_from_the_config_file_has_the_source_static_broker() {
        let server = server_with("log.segment.bytes=2000000\n");
        let entries = describe_topic(None, None, None, &server, 3);
        let entry = find_entry(&entries, "segment.bytes");
        assert_eq!(entry.source, ConfigSource::StaticBroker);
        assert_eq!(entry.value.as_deref(), Some("2000000"));
    }

    #[test]
    fn brokers_show_automatic_defaults_and_hide_secrets() {
        let server =
            server_with("sasl.jaas.config=hunter2\nlistener.name.ssl.ssl.key.password=p\n");
        let facts = ClusterFacts {
            registered_brokers: 5,
        };
        let entries = describe_broker(None, None, &server, facts);
        assert_eq!(
            find_entry(&entries, "default.replication.factor")
                .value
                .as_deref(),
            Some("3")
        );
        assert_eq!(
            find_entry(&entries, "min.insync.replicas").value.as_deref(),
            Some("2")
        );
        assert_eq!(find_entry(&entries, "node.id").value.as_deref(), Some("1"));
        assert_eq!(
            find_entry(&entries, "broker.id").value.as_deref(),
            Some("1")
        );
        assert!(find_entry(&entries, "node.id").read_only);
        assert!(!find_entry(&entries, "log.retention.ms").read_only);
        assert_eq!(find_entry(&entries, "log.retention.ms").value, None);
        for secret in ["sasl.jaas.config", "listener.name.ssl.ssl.key.password"] {
            let entry = find_entry(&entries, secret);
            assert!(entry.sensitive && entry.value.is_none());
            assert!(entry.synonyms.iter().all(|synonym| synonym.value.is_none()));
            assert_eq!(entry.source, ConfigSource::StaticBroker);
        }
    }

    #[test]
    fn an_unset_key_omits_the_defaults_of_its_fallback_keys() {
        let server = server_with("log.retention.minutes=3\n");
        let facts = ClusterFacts {
            registered_brokers: 1,
        };
        let names = |entries: &[ConfigEntry], name: &str| -> Vec<String> {
            let synonyms = find_entry(entries, name).synonyms.iter();
            synonyms.map(|synonym| synonym.name.clone()).collect()
        };
        let broker = describe_broker(None, None, &server, facts);
        assert!(names(&broker, "log.retention.ms").is_empty());
        assert!(names(&broker, "log.roll.ms").is_empty());
        assert_eq!(
            names(&broker, "log.retention.minutes"),
            ["log.retention.minutes", "log.retention.hours"]
        );
        assert_eq!(
            names(&broker, "log.retention.hours"),
            ["log.retention.hours"]
        );
        let topic = describe_topic(None, None, None, &server, 1);
        assert!(names(&topic, "segment.ms").is_empty());
        assert!(names(&topic, "remote.storage.enable").is_empty());
        assert_eq!(names(&topic, "segment.bytes"), ["log.segment.bytes"]);
        assert_eq!(
            find_entry(&topic, "retention.ms").source,
            ConfigSource::StaticBroker
        );
    }

    #[test]
    fn the_cluster_default_shows_only_what_is_set() {
        let entries = describe_cluster_default(&map("log.retention.ms", "5"));
        assert_eq!(entries.len(), 1);
        assert_eq!(entries[0].source, ConfigSource::DynamicDefaultBroker);
    }
}

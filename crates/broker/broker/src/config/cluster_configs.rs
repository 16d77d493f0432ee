//! Resolves the configs whose effective value also depends on other nodes. The broker enforces and
//! describes the values from here, so that the two agree (guarantee
//! `described-config-is-enforced`).
//!
//! Followers delete what their leader deletes, any replica may become leader, and the controllers
//! run the elections. So one broker's static config cannot decide the keys that affect durability
//! or deletion.

use std::collections::BTreeMap;

use ottla_config::{
    BACKUP_RETENTION_MS, ClusterFacts, ConfigEntry, ConfigSource, ConfigSynonym, SafetyKey,
    ServerConfig, TopicConfig,
};
use ottla_metadata::{ConfigResource, HAS_BUCKET, Image, NODE_MEMORY};
use ottla_types::BrokerId;

use super::authorizers::HAS_AUTHORIZER;

type Configs = BTreeMap<String, String>;

const MIN_ISR: &str = "min.insync.replicas";
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
const TOPIC_DELETION: &str = "delete.topic.enable";

/// The configs in effect on one broker, as of one metadata image.
#[derive(Clone, Copy)]
pub struct ClusterConfigs<'a> {
    image: &'a Image,
    server: &'a ServerConfig,
    dynamic_broker: Option<&'a Configs>,
    cluster_default: Option<&'a Configs>,
}

/// A default value that other nodes impose on this broker, overriding its own config.
struct Imposed {
    topic_key: &'static str,
    broker_key: &'static str,
    value: String,
    source: ConfigSource,
}

/// A config of this broker that other nodes override, with the value that is enforced instead.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub(crate) key: &'static str,
    pub(crate) enforced: String,
}

impl<'a> ClusterConfigs<'a> {
    pub fn new(image: &'a Image, server: &'a ServerConfig) -> ClusterConfigs<'a> {
        ClusterConfigs {
            image,
            server,
            dynamic_broker: image.configs_of(&ConfigResource::Broker(server.node_id)),
            cluster_default: image.configs_of(&ConfigResource::ClusterDefault),
        }
    }

    /// Returns the effective config of a topic whose topic-level configs are `overrides`.
    pub fn topic(&self, overrides: Option<&Configs>) -> TopicConfig {
        let imposed = self
            .safer_defaults()
            .map(|default| (default.topic_key.to_owned(), default.value));
        let mut configs = Configs::from_iter(imposed);
        configs.extend(overrides.cloned().unwrap_or_default());
        TopicConfig::resolve(
            &configs,
            self.dynamic_broker,
            self.cluster_default,
            self.server,
        )
    }

    /// Returns the DescribeConfigs entries of a topic whose topic-level configs are `overrides`.
    pub fn describe_topic(
        &self,
        overrides: Option<&Configs>,
        replication_factor: usize,
    ) -> Vec<ConfigEntry> {
        let mut entries = ottla_config::describe_topic(
            overrides,
            self.dynamic_broker,
            self.cluster_default,
            self.server,
            replication_factor,
        );
        for default in self
            .safer_defaults()
            .chain(self.controller_defaults(replication_factor))
        {
            default.show_in(&mut entries, default.topic_key);
        }
        entries
    }

    /// Returns the DescribeConfigs entries of this broker.
    pub fn describe_broker(&self) -> Vec<ConfigEntry> {
        let registered_brokers = self.image.brokers.len();
        let facts = ClusterFacts { registered_brokers };
        let mut entries = ottla_config::describe_broker(
            self.dynamic_broker,
            self.cluster_default,
            self.server,
            facts,
        );
        for default in self
            .safer_defaults()
            .chain(self.controller_defaults(registered_brokers))
        {
            default.show_in(&mut entries, default.broker_key);
        }
        entries
    }

    /// Returns the default that topics inherit for a [`SafetyKey`], given its topic-level or
    /// broker-level name. Returns `None` for any other key.
    pub fn safety_default(&self, name: &str) -> Option<String> {
        let key =
            SafetyKey::all().find(|key| [key.topic_name(), key.broker_name()].contains(&name))?;
        let own = || key.own_value(self.dynamic_broker, self.cluster_default, self.server);
        Some(
            self.safer_default(key)
                .map_or_else(own, |imposed| imposed.value),
        )
    }

    /// Checks a proposed dynamic config `name=value` for `broker`. Returns another broker's safer
    /// value if that would override it.
    pub fn overruling(&self, broker: BrokerId, name: &str, value: &str) -> Option<String> {
        let key = SafetyKey::all().find(|key| key.broker_name() == name)?;
        let dynamic = Configs::from([(name.to_owned(), value.to_owned())]);
        let own = key.own_value(Some(&dynamic), self.cluster_default, self.server);
        Some(self.imposed_on(broker, key, own)?.value)
    }

    /// Checks a proposed cluster-wide default `name=value`. Returns a broker whose own dynamic
    /// value is safer, and so would override the default on all brokers.
    pub fn broker_overruling_default(&self, name: &str, value: &str) -> Option<BrokerId> {
        let key = SafetyKey::all().find(|key| key.broker_name() == name)?;
        let default = Configs::from([(name.to_owned(), value.to_owned())]);
        let wanted = key.own_value(None, Some(&default), self.server);
        self.image.broker_files().map(|(id, _)| id).find(|id| {
            let dynamic = self.image.configs_of(&ConfigResource::Broker(*id));
            let theirs = key.own_value(dynamic, Some(&default), self.server);
            key.safer_than(&wanted, &theirs).is_some()
        })
    }

    /// Returns `delete.topic.enable`, which any broker or a dedicated controller can turn off.
    pub fn allows_topic_deletion(&self) -> bool {
        let others = self
            .image
            .broker_files()
            .filter(|(id, _)| *id != self.server.node_id);
        let files = others
            .map(|(_, file)| file)
            .chain(self.image.configs_of(&ConfigResource::ControllerFile));
        let mut values = files.filter_map(|file| file.get(TOPIC_DELETION));
        self.server.topics.delete_topic_enable && !values.any(|value| is_same(value, "false"))
    }

    /// Returns the configs of this broker that other nodes overrule.
    pub(crate) fn conflicts(&self) -> Vec<Conflict> {
        let is_overruled = |default: &Imposed| {
            let own = self.server.statics().explicit(default.broker_key);
            own.is_some_and(|own| !is_same(&own.value, &default.value))
        };
        let of_controllers = self
            .controller_defaults(self.image.brokers.len())
            .into_iter();
        let overruled = self
            .safer_defaults()
            .chain(of_controllers.filter(is_overruled));
        overruled
            .map(|default| Conflict {
                key: default.broker_key,
                enforced: default.value,
            })
            .collect()
    }

    /// Returns the defaults for which another registered broker has a safer value than this one.
    fn safer_defaults(&self) -> impl Iterator<Item = Imposed> {
        SafetyKey::all().filter_map(|key| self.safer_default(key))
    }

    fn safer_default(&self, key: SafetyKey) -> Option<Imposed> {
        let own = key.own_value(self.dynamic_broker, self.cluster_default, self.server);
        self.imposed_on(self.server.node_id, key, own)
    }

    /// Returns the safest of the other brokers' defaults for `key`, if it is safer than `value`,
    /// which is the default of `broker`.
    fn imposed_on(&self, broker: BrokerId, key: SafetyKey, mut value: String) -> Option<Imposed> {
        let mut source = None;
        for (id, file) in self.image.broker_files().filter(|(id, _)| *id != broker) {
            let levels = [
                (
                    self.image.configs_of(&ConfigResource::Broker(id)),
                    ConfigSource::DynamicBroker,
                ),
                (self.cluster_default, ConfigSource::DynamicDefaultBroker),
                (Some(file), ConfigSource::StaticBroker),
            ];
            if let Some(theirs) = key.value_in(&levels)
                && let Some(safer) = key.safer_than(&value, theirs.value.as_deref()?)
            {
                value = safer;
                source = Some(theirs.source);
            }
        }
        Some(Imposed {
            topic_key: key.topic_name(),
            broker_key: key.broker_name(),
            value,
            source: source?,
        })
    }

    /// Returns the defaults of the keys that the controllers decide.
    fn controller_defaults(&self, replication_factor: usize) -> [Imposed; 3] {
        let min_isr = self.image.default_min_insync_replicas(replication_factor);
        let is_unclean = self.image.unclean_leader_election_enabled("");
        let imposed = |key, value, source| Imposed {
            topic_key: key,
            broker_key: key,
            value,
            source: match self.cluster_default.and_then(|configs| configs.get(key)) {
                Some(_) => ConfigSource::DynamicDefaultBroker,
                None => source,
            },
        };
        [
            imposed(MIN_ISR, min_isr.to_string(), ConfigSource::Default),
            imposed(
                UNCLEAN_ELECTION,
                is_unclean.to_string(),
                ConfigSource::StaticBroker,
            ),
            imposed(
                TOPIC_DELETION,
                self.allows_topic_deletion().to_string(),
                ConfigSource::StaticBroker,
            ),
        ]
    }
}

impl Imposed {
    /// Sets the DescribeConfigs entry `name` to the imposed value, unless the topic sets that
    /// config itself.
    fn show_in(&self, entries: &mut [ConfigEntry], name: &str) {
        let Some(entry) = entries.iter_mut().find(|entry| entry.name == name) else {
            return;
        };
        let is_shown = entry
            .value
            .as_ref()
            .is_some_and(|shown| is_same(shown, &self.value));
        if !is_shown && entry.source != ConfigSource::DynamicTopic {
            entry.value = Some(self.value.clone());
            entry.source = self.source;
            let synonym = ConfigSynonym {
                name: self.broker_key.to_owned(),
                value: entry.value.clone(),
                source: self.source,
            };
            entry.synonyms.insert(0, synonym);
        }
    }
}

fn is_same(a: &str, b: &str) -> bool {
    a.trim().eq_ignore_ascii_case(b.trim())
}

/// Returns the static configs that a broker publishes in the metadata for the other nodes, by
/// broker-level key.
pub(crate) fn declared_configs(server: &ServerConfig) -> Configs {
    let own = |key: SafetyKey| {
        (
            key.broker_name().to_owned(),
            key.own_value(None, None, server),
        )
    };
    let mut configs = Configs::from_iter(SafetyKey::all().map(own));
    if server.roles.controller {
        // A combined node also publishes its default for unclean elections. Otherwise the effective
        // value would depend on which controller is active.
        configs.insert(UNCLEAN_ELECTION.to_owned(), "false".to_owned());
    }
    for key in [MIN_ISR, UNCLEAN_ELECTION, TOPIC_DELETION] {
        let setting = server
            .statics()
            .explicit(key)
            .filter(|setting| !setting.value.is_empty());
        configs.extend(setting.map(|setting| (key.to_owned(), setting.value.clone())));
    }
    let has_authorizer = server.authorizer.is_some();
    configs.insert(HAS_AUTHORIZER.to_owned(), has_authorizer.to_string());
    let memory = server.memory_bytes;
    configs.extend(memory.map(|bytes| (NODE_MEMORY.to_owned(), bytes.to_string())));
    if server
        .remote
        .as_ref()
        .is_some_and(|remote| remote.is_writable)
    {
        configs.insert(HAS_BUCKET.to_owned(), true.to_string());
    }
    if let Some(remote) = &server.remote
        && remote.backup_interval_ms.is_some()
    {
        configs.insert(
            BACKUP_RETENTION_MS.to_owned(),
            remote.backup_retention_ms.to_string(),
        );
    }
    configs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerConfig;

    #[test]
    fn a_broker_publishes_only_a_bucket_that_it_may_write_to() {
        let has_bucket = |overrides: &[&str]| {
            let config = BrokerConfig::for_tests(BrokerId(1), "/data".into(), overrides);
            declared_configs(&config.server).contains_key(HAS_BUCKET)
        };
        assert!(has_bucket(&["ottla.remote.storage.url=file:///bucket"]));
        assert!(!has_bucket(&["ottla.restore.url=file:///bucket"]));
        assert!(!has_bucket(&[]));
    }
}

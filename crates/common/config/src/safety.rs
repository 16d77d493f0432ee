//! The topic keys that affect durability or deletion and that each broker has its own default for,
//! with the rule for brokers that disagree (guarantee `described-config-is-enforced`).

use std::collections::BTreeMap;

use crate::{
    key::ConfigKey,
    layers::{ConfigSource, ConfigSynonym},
    server::ServerConfig,
    tables::topic_key,
    text::split_list,
};

type Configs = BTreeMap<String, String>;

#[derive(Clone, Copy)]
enum Safer {
    Smaller,
    /// Negative numbers lift the limit, so they count as the largest, and -1 above all.
    Larger,
    /// The elements that are in both lists.
    Common,
}

const KEYS: [(&str, Safer); 11] = [
    ("cleanup.policy", Safer::Common),
    ("delete.retention.ms", Safer::Larger),
    ("file.delete.delay.ms", Safer::Larger),
    ("flush.messages", Safer::Smaller),
    ("flush.ms", Safer::Smaller),
    ("local.retention.bytes", Safer::Larger),
    ("local.retention.ms", Safer::Larger),
    ("max.compaction.lag.ms", Safer::Larger),
    ("min.compaction.lag.ms", Safer::Larger),
    ("retention.bytes", Safer::Larger),
    ("retention.ms", Safer::Larger),
];

/// One such topic key.
#[derive(Clone, Copy)]
pub struct SafetyKey {
    key: &'static ConfigKey,
    safer: Safer,
}

impl SafetyKey {
    /// Returns all such keys.
    pub fn all() -> impl Iterator<Item = SafetyKey> {
        KEYS.into_iter().filter_map(|(name, safer)| {
            Some(SafetyKey {
                key: topic_key(name)?,
                safer,
            })
        })
    }

    pub fn topic_name(self) -> &'static str {
        self.key.name
    }

    /// Returns the broker key with the same unit.
    pub fn broker_name(self) -> &'static str {
        self.key.synonyms[0]
    }

    /// Returns this broker's default, whatever the other brokers have.
    pub fn own_value(
        self,
        dynamic_broker: Option<&Configs>,
        cluster_default: Option<&Configs>,
        server: &ServerConfig,
    ) -> String {
        let layers = server.layers(dynamic_broker, cluster_default);
        layers.topic_default(self.key, None).unwrap_or_default()
    }

    /// Returns the value in the first of another broker's `levels` that has one.
    pub fn value_in(self, levels: &[(Option<&Configs>, ConfigSource)]) -> Option<ConfigSynonym> {
        levels.iter().find_map(|(configs, source)| {
            let value = self.key.effective((*configs)?.get(self.broker_name())?)?;
            Some(ConfigSynonym {
                name: self.broker_name().to_owned(),
                value: Some(value),
                source: *source,
            })
        })
    }

    /// Returns a value that loses no record which `ours` or `theirs` keeps, unless `ours` is one.
    pub fn safer_than(self, ours: &str, theirs: &str) -> Option<String> {
        let number = |text: &str| text.parse().map_or(0, i64::cast_unsigned);
        match self.safer {
            Safer::Smaller => (number(theirs) < number(ours)).then(|| theirs.to_owned()),
            Safer::Larger => (number(theirs) > number(ours)).then(|| theirs.to_owned()),
            Safer::Common => {
                let (common, only_ours): (Vec<_>, Vec<_>) = split_list(ours)
                    .partition(|item| split_list(theirs).any(|other| other == *item));
                (!only_ours.is_empty()).then(|| common.join(","))
            }
        }
    }
}

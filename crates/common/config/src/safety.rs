//! The topic configs that affect durability or deletion. If brokers have different defaults for one
//! of them, the safest value applies everywhere (guarantee `described-config-is-enforced`).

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
    /// The larger value is safer. Negative values mean "no limit", so they count as larger than any
    /// positive value, and -1 as the largest.
    Larger,
    /// For a list, the safe value has only the elements that are in both lists.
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

/// A topic config that affects durability or deletion, with the rule for which value is safer.
#[derive(Clone, Copy)]
pub struct SafetyKey {
    key: &'static ConfigKey,
    safer: Safer,
}

impl SafetyKey {
    /// Returns all topic configs that affect durability or deletion.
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

    /// Returns the broker key that sets the default in the same unit, such as `log.retention.ms`.
    pub fn broker_name(self) -> &'static str {
        self.key.synonyms[0]
    }

    /// Returns this broker's own default for the key, without considering the other brokers.
    pub fn own_value(
        self,
        dynamic_broker: Option<&Configs>,
        cluster_default: Option<&Configs>,
        server: &ServerConfig,
    ) -> String {
        let layers = server.layers(dynamic_broker, cluster_default);
        layers.topic_default(self.key, None).unwrap_or_default()
    }

    /// Returns another broker's value for the key. `levels` are that broker's configs in order of
    /// precedence, and the first level that sets the key applies.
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

    /// Returns a value that is at least as safe as both `ours` and `theirs`, or `None` if `ours`
    /// already is. A safer value keeps more records or syncs them sooner.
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

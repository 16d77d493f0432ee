//! Resolves broker configs across the dynamic, static and default levels.

use std::collections::BTreeMap;

use crate::{
    key::{ConfigKey, DefaultValue},
    statics::StaticConfig,
    tables::broker_key,
};

/// The level at which a config's value is set, as DescribeConfigs reports it (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    DynamicTopic,
    DynamicBroker,
    DynamicDefaultBroker,
    /// Static configuration from the file, the environment or the command line.
    StaticBroker,
    Default,
    /// A log level set dynamically on one broker.
    DynamicBrokerLogger,
    DynamicGroup,
    DynamicClientMetrics,
}

/// A config's value at one precedence level, called a synonym in DescribeConfigs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// Name of the key at this precedence level.
    pub name: String,
    /// Value at this precedence level; `None` if it is sensitive.
    pub value: Option<String>,
    /// The precedence level that sets the value.
    pub source: ConfigSource,
}

/// The levels of a broker's configuration, highest precedence first.
#[derive(Clone, Copy)]
pub(crate) struct Layers<'a> {
    /// Dynamic configs of this broker.
    pub(crate) broker: Option<&'a BTreeMap<String, String>>,
    /// Dynamic cluster-wide defaults.
    pub(crate) cluster: Option<&'a BTreeMap<String, String>>,
    /// Static configuration from the file, the environment or the command line.
    pub(crate) statics: &'a StaticConfig,
}

impl Layers<'_> {
    /// Returns the values of `names` at every level, highest precedence first. `auto` is the value
    /// to use for automatic defaults.
    pub(crate) fn synonyms(&self, names: &[&str], auto: Option<&str>) -> Vec<ConfigSynonym> {
        let mut found = Vec::new();
        let mut add = |name: &str, value: Option<&str>, source| {
            if let Some(value) = value {
                found.push(ConfigSynonym {
                    name: name.to_owned(),
                    value: Some(value.to_owned()),
                    source,
                });
            }
        };
        let dynamic = [
            (self.broker, ConfigSource::DynamicBroker),
            (self.cluster, ConfigSource::DynamicDefaultBroker),
        ];
        for (level, source) in dynamic {
            for name in names {
                add(
                    name,
                    level.and_then(|level| level.get(*name)).map(String::as_str),
                    source,
                );
            }
        }
        for name in names {
            let setting = self
                .statics
                .explicit(name)
                // Empty values count as unset, except for the cleanup policy: an empty policy keeps
                // all data, while the default deletes it.
                .filter(|setting| !setting.value.is_empty() || *name == "log.cleanup.policy");
            let value = setting.map(|setting| setting.value.as_str());
            add(name, value, ConfigSource::StaticBroker);
        }
        for name in names {
            let value = broker_key(name).and_then(|key| match key.default {
                DefaultValue::Value(text) => Some(text),
                DefaultValue::Auto => auto,
                DefaultValue::Null | DefaultValue::Required => None,
            });
            add(name, value, ConfigSource::Default);
        }
        found
    }

    /// Returns the effective value of a broker key.
    pub(crate) fn value(&self, name: &str) -> Option<String> {
        self.synonyms(&[name], None).into_iter().next()?.value
    }

    /// Returns the value that a topic key inherits from the broker, converted to the topic key's
    /// unit.
    pub(crate) fn topic_default(&self, key: &ConfigKey, auto: Option<&str>) -> Option<String> {
        let synonyms = self.synonyms(&key.synonyms, auto);
        let usable = synonyms
            .iter()
            .filter_map(|synonym| Some(in_topic_unit(&synonym.name, synonym.value.as_deref()?)))
            .find_map(|value| key.effective(&value));
        usable.or_else(|| match key.default {
            DefaultValue::Value(text) => Some(text.to_owned()),
            DefaultValue::Auto => auto.map(str::to_owned),
            DefaultValue::Null | DefaultValue::Required => None,
        })
    }
}

/// Converts the value of a `.hours` or `.minutes` broker key to the milliseconds that topic keys
/// use.
fn in_topic_unit(broker_key: &str, value: &str) -> String {
    let factor = if broker_key.ends_with(".hours") {
        3_600_000
    } else if broker_key.ends_with(".minutes") {
        60_000
    } else {
        return value.to_owned();
    };
    match value.parse::<i64>() {
        Ok(number) if number >= 0 => number.saturating_mul(factor).to_string(),
        Ok(_) | Err(_) => value.to_owned(),
    }
}

/// Returns `name` followed by its fallback keys, such as `log.roll.ms` and `log.roll.hours`. The
/// result is empty for keys outside such a group.
pub(crate) fn fallback_group(name: &str) -> &[&str] {
    const GROUPS: [&[&str]; 4] = [
        &[
            "log.retention.ms",
            "log.retention.minutes",
            "log.retention.hours",
        ],
        &["log.roll.ms", "log.roll.hours"],
        &["log.roll.jitter.ms", "log.roll.jitter.hours"],
        &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
    ];
    GROUPS
        .iter()
        .find_map(|group| {
            let own = group.iter().position(|key| *key == name)?;
            Some(&group[own..])
        })
        .unwrap_or(&[])
}

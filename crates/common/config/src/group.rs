//! Group configs: per-group overrides of the `group.consumer.*`, `group.share.*` and
//! `group.streams.*` broker keys (KIP-848). They exist independently of the group.

use std::{collections::BTreeMap, ops::RangeInclusive};

use crate::{
    describe::ConfigEntry,
    error::ConfigError,
    layers::{ConfigSource, ConfigSynonym, Layers},
    offset_reset::OffsetReset,
    server::ServerConfig,
    statics::StaticConfig,
    tables::{group_key, group_keys, nearest},
    text::{parse_bool, split_list},
};

/// The group config that names a share group's dead-letter topic (KIP-1191).
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
pub const DEAD_LETTER_CREATION: &str = "errors.deadletterqueue.auto.create.topics.enable";
/// The group config with which Ottla 0.2 set dead-letter topics, as `SOURCE:TARGET` pairs. It can
/// no longer be set, only deleted.
pub const DEAD_LETTER_PAIRS: &str = "ottla.share.dead.letter.topics";

type Level<'a> = Option<&'a BTreeMap<String, String>>;

/// The effective configuration of one group. The getters accept group keys and broker keys.
#[derive(Clone, Copy)]
pub struct GroupSettings<'a> {
    overrides: Level<'a>,
    layers: Layers<'a>,
}

impl<'a> GroupSettings<'a> {
    /// Combines the levels of configuration, given in order of precedence.
    pub fn new(
        overrides: Level<'a>,
        dynamic_broker: Level<'a>,
        cluster_default: Level<'a>,
        server: &'a ServerConfig,
    ) -> GroupSettings<'a> {
        let layers = server.layers(dynamic_broker, cluster_default);
        GroupSettings { overrides, layers }
    }

    pub fn text(&self, name: &str) -> &'a str {
        let key = group_key(name);
        // A group key inherits from its broker key, such as `group.share.session.timeout.ms`. The
        // group key's own name, `share.session.timeout.ms`, has no effect as a broker config.
        let inherited = key.map_or(Some(name), |key| key.synonyms.first().copied());
        let levels = [
            (self.overrides, Some(name)),
            (self.layers.broker, inherited),
            (self.layers.cluster, inherited),
        ];
        levels
            .into_iter()
            .find_map(|(level, name)| Some(level?.get(name?)?.trim()))
            .or_else(|| self.layers.statics.value(inherited?))
            .or_else(|| key?.default_text())
            .unwrap_or_default()
    }

    /// Returns a numeric value, clamped to this broker's `group.*.min.*` and `group.*.max.*`. These
    /// bounds may have changed since the value was set.
    pub fn number(&self, name: &str) -> u64 {
        let bounds = bounds(self.layers.statics, name);
        let value: u64 = self.text(name).parse().unwrap_or_default();
        value.max(*bounds.start()).min(*bounds.end())
    }

    pub fn list(&self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        split_list(self.text(name))
    }

    pub fn flag(&self, name: &str) -> bool {
        parse_bool(self.text(name)).unwrap_or_default()
    }

    /// Returns `share.auto.offset.reset`.
    pub fn share_offset_reset(&self) -> OffsetReset {
        OffsetReset::parse(self.text("share.auto.offset.reset")).unwrap_or(OffsetReset::Latest)
    }

    pub fn describe(&self) -> Vec<ConfigEntry> {
        let entries = group_keys().iter().filter_map(|key| {
            let own = self.overrides.and_then(|overrides| overrides.get(key.name));
            let mut synonyms = Vec::from_iter(own.map(|value| ConfigSynonym {
                name: key.name.to_owned(),
                value: Some(value.clone()),
                source: ConfigSource::DynamicGroup,
            }));
            synonyms.extend(self.layers.synonyms(&key.synonyms, None));
            let default = key.default_text().filter(|_| key.synonyms.is_empty());
            synonyms.extend(default.map(|value| ConfigSynonym {
                name: key.name.to_owned(),
                value: Some(value.to_owned()),
                source: ConfigSource::Default,
            }));
            ConfigEntry::of_key(key, synonyms).unless_hidden(key)
        });
        entries.collect()
    }
}

/// Validates the name and value of one group config, including the broker's bounds for it.
///
/// # Errors
/// The key is unknown or has been replaced, or the value is too long, invalid or outside the
/// broker's bounds.
pub fn check_group_config(
    name: &str,
    value: &str,
    server: &ServerConfig,
) -> Result<(), ConfigError> {
    crate::alter::check_length(name, value)?;
    let Some(key) = group_key(name) else {
        let mut error = ConfigError::new(name, value, "unknown group config");
        // For a client setting such as `session.timeout.ms`, suggest `consumer.session.timeout.ms`.
        let meant = group_key(&format!("consumer.{name}"));
        error.nearest = meant
            .map(|key| key.name)
            .or_else(|| nearest(name, group_keys()));
        return Err(error);
    };
    key.check(value)?;
    let value = value.trim();
    match name {
        DEAD_LETTER_PAIRS => {
            let reason = "replaced by errors.deadletterqueue.topic.name, from ottla.version 2";
            return Err(key.reject(value, reason));
        }
        DEAD_LETTER_TOPIC if value.starts_with("__") => {
            return Err(key.reject(value, "the name must not start with __"));
        }
        DEAD_LETTER_TOPIC if !value.is_empty() => {
            ottla_types::validate_topic_name(value).map_err(|error| key.reject(value, error))?;
        }
        _ => {}
    }
    check_bounds(server.statics(), name, value).map_err(|reason| key.reject(value, reason))
}

/// Checks that the broker's default for each group config lies within its own bounds.
pub(crate) fn check_defaults(statics: &StaticConfig) -> Result<(), ConfigError> {
    for key in group_keys() {
        for inherited in &key.synonyms {
            let value = statics.value(inherited).unwrap_or_default();
            check_bounds(statics, key.name, value)
                .map_err(|reason| statics.error(inherited, reason))?;
        }
    }
    Ok(())
}

/// A group config lies outside the bound that the broker config `key` sets.
#[derive(Debug, thiserror::Error)]
enum BoundError {
    #[error("less than {key}={min}")]
    Below { key: String, min: u64 },
    #[error("more than {key}={max}")]
    Above { key: String, max: u64 },
}

fn check_bounds(statics: &StaticConfig, name: &str, value: &str) -> Result<(), BoundError> {
    let (min, max) = bounds(statics, name).into_inner();
    match value.trim().parse::<u64>() {
        Ok(number) if number < min => Err(BoundError::Below {
            key: bound_key(name, "min"),
            min,
        }),
        Ok(number) if number > max => Err(BoundError::Above {
            key: bound_key(name, "max"),
            max,
        }),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn bounds(statics: &StaticConfig, name: &str) -> RangeInclusive<u64> {
    let bound = |side| statics.value(&bound_key(name, side))?.parse().ok();
    bound("min").unwrap_or(0)..=bound("max").unwrap_or(u64::MAX)
}

/// Returns the name of a bound: `share.session.timeout.ms` has
/// `group.share.max.session.timeout.ms`.
fn bound_key(name: &str, side: &str) -> String {
    let (group_type, rest) = name.split_once('.').unwrap_or_default();
    ["group", group_type, side, rest.trim_start_matches("num.")].join(".")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::tests::server_with;

    #[test]
    fn a_group_config_key_that_is_set_as_a_broker_config_applies_to_no_group() {
        let server = server_with("");
        let cluster = BTreeMap::from([(DEAD_LETTER_TOPIC.to_owned(), "dlq.all".to_owned())]);
        let settings = GroupSettings::new(None, None, Some(&cluster), &server);
        assert_eq!(settings.text(DEAD_LETTER_TOPIC), "");
    }
}

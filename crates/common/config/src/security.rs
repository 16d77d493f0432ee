//! Validates `listener.name.*` keys.
//!
//! The `ottla-security` crate interprets the values.

use ottla_security::{Mechanism, Properties};

use crate::{
    error::ConfigError,
    key::Effect,
    server::ServerConfig,
    statics::{Setting, StaticConfig},
    tables::{LISTENER_PREFIX, PER_LISTENER, broker_key},
    text::split_list,
    unknown,
};

impl ServerConfig {
    /// Returns the static settings as input for `ottla-security`.
    pub fn security_properties(&self) -> Properties {
        self.effective_settings().collect()
    }

    /// Returns the static settings without the `listener.name.*` keys that have no effect.
    /// `ottla-security` lets a listener override any key, so such a line could add users or trusted
    /// certificates that Kafka would not know.
    pub(crate) fn effective_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let has_effect = |(key, setting): &(&str, &Setting)| {
            !key.starts_with(LISTENER_PREFIX)
                || check_listener_key(&self.statics, key, setting) != Ok(false)
        };
        let settings = self.statics.iter().filter(has_effect);
        settings.map(|(key, setting)| (key, setting.value.as_str()))
    }
}

/// Validates a key that starts with `listener.name.`, and returns whether it has an effect.
pub(crate) fn check_listener_key(
    statics: &StaticConfig,
    key: &str,
    setting: &Setting,
) -> Result<bool, ConfigError> {
    let rename = |error| {
        ConfigError {
            key: key.to_owned(),
            ..error
        }
        .at(&setting.origin)
    };
    let lists = [
        "listener.security.protocol.map",
        "controller.listener.names",
    ];
    let entries = lists
        .iter()
        .flat_map(|list| split_list(statics.value(list).unwrap_or_default()));
    let names = entries.filter_map(|entry| entry.split(':').next());
    let suffixes = names.filter_map(|name| {
        key.strip_prefix(&format!(
            "listener.name.{}.",
            name.trim().to_ascii_lowercase()
        ))
    });
    let Some(suffix) = suffixes.min_by_key(|suffix| suffix.len()) else {
        if !PER_LISTENER.iter().any(|prefix| key.contains(prefix)) {
            return Ok(false);
        }
        let reason = "names no listener in listener.security.protocol.map; write the name in lower case, and _ as __ in a variable";
        return Err(rename(ConfigError::without_value(key, reason)));
    };
    let mut mechanisms = Mechanism::ALL
        .iter()
        .map(|mechanism| format!("{mechanism}.").to_ascii_lowercase());
    let name = mechanisms
        .find_map(|prefix| suffix.strip_prefix(&prefix))
        .unwrap_or(suffix);
    let Some(known) = broker_key(name) else {
        return unknown::check(name, setting, false)
            .map(|_| false)
            .map_err(rename);
    };
    if name != suffix && (name.starts_with("ssl.") || name == "sasl.enabled.mechanisms") {
        return Err(rename(ConfigError::without_value(
            key,
            "cannot be set per mechanism",
        )));
    }
    known.check(&setting.value).map_err(rename)?;
    Ok(known.effect == Effect::Used && PER_LISTENER.iter().any(|prefix| name.starts_with(prefix)))
}

//! Config lookup with Kafka's `listener.name.<listener>.[<mechanism>.]` overrides.

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

use secrecy::{ExposeSecret as _, SecretString};

use crate::{error::SettingError, protocol::Mechanism};

/// Server or client properties. `Debug` shows only the keys.
#[derive(Clone, Default)]
pub struct Properties {
    values: Arc<BTreeMap<String, SecretString>>,
    /// Key prefixes that override the plain key, least specific first.
    prefixes: Vec<String>,
}

impl Properties {
    /// Returns the value of a key, unless it is unset or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.raw(key).filter(|value| !value.is_empty())
    }

    /// Returns the value of a key, even if it is empty.
    pub(crate) fn raw(&self, key: &str) -> Option<&str> {
        Some(self.values.get(&self.full_key(key))?.expose_secret())
    }

    /// Returns the first of several alternative keys that is set, with its value.
    pub(crate) fn first<'k>(&self, keys: &[&'k str]) -> Option<(&'k str, &str)> {
        keys.iter().find_map(|key| Some((*key, self.get(key)?)))
    }

    pub(crate) fn list(&self, key: &str) -> Vec<&str> {
        let items = self.get(key).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).collect()
    }

    pub(crate) fn parse<T: FromStr<Err: fmt::Display>>(
        &self,
        key: &str,
        default: &str,
    ) -> Result<T, SettingError> {
        self.get(key)
            .unwrap_or(default)
            .parse()
            .map_err(|error| self.error(key, error))
    }

    /// Returns all keys and values, secrets included.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(key, value)| (key.as_str(), value.expose_secret()))
    }

    pub(crate) fn for_listener(&self, name: &str) -> Properties {
        Properties {
            values: Arc::clone(&self.values),
            prefixes: vec![format!("listener.name.{}.", name.to_ascii_lowercase())],
        }
    }

    /// Returns the values of `other` with the listener and mechanism prefixes of `self`.
    pub(crate) fn with_values_of(&self, other: &Properties) -> Properties {
        Properties {
            values: Arc::clone(&other.values),
            prefixes: self.prefixes.clone(),
        }
    }

    pub(crate) fn for_mechanism(&self, mechanism: Mechanism) -> Properties {
        let name = mechanism.name().to_ascii_lowercase();
        let mut scoped = self.clone();
        scoped.prefixes.extend(
            self.prefixes
                .first()
                .map(|listener| format!("{listener}{name}.")),
        );
        scoped
    }

    /// Returns the lower-case name of the listener in scope, or `None` for client properties.
    pub(crate) fn listener(&self) -> Option<&str> {
        self.prefixes
            .first()?
            .strip_prefix("listener.name.")?
            .strip_suffix('.')
    }

    /// Returns whether a listener or mechanism prefix overrides the key.
    pub(crate) fn is_overridden(&self, key: &str) -> bool {
        self.raw(key).is_some() && self.full_key(key) != key
    }

    pub(crate) fn error(&self, key: &str, reason: impl fmt::Display) -> SettingError {
        SettingError {
            key: self.full_key(key),
            reason: reason.to_string(),
        }
    }

    /// Rejects a Java class, unless it is one of Kafka's own whose behavior is `built_in`.
    pub(crate) fn check_class(&self, key: &str, built_in: &[&str]) -> Result<(), SettingError> {
        match self.get(key) {
            Some(class) if !built_in.iter().any(|name| is_kafka_class(class, name)) => Err(self
                .error(
                    key,
                    format!("{class} is not supported: Java classes cannot be loaded"),
                )),
            _ => Ok(()),
        }
    }

    /// Returns `key` with the prefix of the listener and the mechanism in scope.
    pub(crate) fn most_specific_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefixes.last().map_or("", String::as_str))
    }

    /// Returns `key` with the most specific prefix under which it is set, for example
    /// `listener.name.internal.ssl.key.password`. If it is unset, uses the most specific prefix.
    pub(crate) fn full_key(&self, key: &str) -> String {
        let prefixes = self.prefixes.iter().rev().map(String::as_str).chain([""]);
        let mut keys = prefixes.map(|prefix| format!("{prefix}{key}"));
        let set = keys.find(|key| self.values.contains_key(key));
        set.unwrap_or_else(|| self.most_specific_key(key))
    }
}

/// Returns whether `class` is Kafka's security class with this simple name.
pub(crate) fn is_kafka_class(class: &str, name: &str) -> bool {
    class.starts_with("org.apache.kafka.common.security.") && class.rsplit('.').next() == Some(name)
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Properties {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Properties {
        let pairs = pairs
            .into_iter()
            .map(|(key, value)| (key.into(), SecretString::from(value.into())));
        Properties {
            values: Arc::new(pairs.collect()),
            prefixes: Vec::new(),
        }
    }
}

impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

//! Static broker settings and the file line, variable or override that each came from.

use std::{collections::BTreeMap, fmt};

use crate::{error::ConfigError, tables::broker_key};

/// Where a static setting came from, so that messages can point to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Derived from other settings, or from their absence.
    Implied,
    Override,
    Environment(String),
    File {
        name: String,
        /// Line number, counted from 1.
        line: usize,
    },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Implied => f.write_str("implied"),
            Origin::Override => f.write_str("--override"),
            Origin::Environment(name) => write!(f, "environment variable {name}"),
            Origin::File { name, line } => write!(f, "{name} line {line}"),
        }
    }
}

/// A static config value and its origin. `Debug` omits the value, which may be a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Setting {
    /// The value, with surrounding whitespace removed.
    pub value: String,
    pub origin: Origin,
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setting")
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

/// The static broker configs. Each value has been validated individually.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaticConfig {
    pub(crate) settings: BTreeMap<String, Setting>,
}

impl StaticConfig {
    /// Returns the setting of a key, or `None` if the key was not set.
    pub fn explicit(&self, name: &str) -> Option<&Setting> {
        self.settings.get(name)
    }

    /// Returns whether the operator has given a key a value, which excludes an empty or implied one.
    pub fn is_configured(&self, name: &str) -> bool {
        self.explicit(name)
            .is_some_and(|setting| !setting.value.is_empty() && setting.origin != Origin::Implied)
    }

    /// Returns the configured value of a key, or its default.
    pub fn value(&self, name: &str) -> Option<&str> {
        match self.settings.get(name) {
            Some(setting) => Some(&setting.value),
            None => broker_key(name)?.default_text(),
        }
    }

    /// Iterates over the settings in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.settings
            .iter()
            .map(|(key, setting)| (key.as_str(), setting))
    }

    /// Returns the configured value of a key, unless it is unset or empty.
    pub(crate) fn non_empty(&self, key: &str) -> Option<&str> {
        let value = self.explicit(key)?.value.as_str();
        (!value.is_empty()).then_some(value)
    }

    /// Sets a key to a derived value, which must be valid for it.
    pub(crate) fn imply(&mut self, key: &str, value: impl Into<String>) {
        let value = value.into();
        let origin = Origin::Implied;
        self.settings
            .insert(key.to_owned(), Setting { value, origin });
    }

    /// Creates an error for `key` that includes its value and origin.
    pub(crate) fn error(&self, key: &str, reason: impl ToString) -> ConfigError {
        match self.settings.get(key) {
            Some(setting) => ConfigError::new(key, &setting.value, reason).at(&setting.origin),
            None => ConfigError::without_value(key, reason),
        }
    }
}

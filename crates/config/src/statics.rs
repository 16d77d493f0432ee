//! Static broker settings and the file line, variable or override that each came from.

use std::{collections::BTreeMap, fmt};

use crate::{error::ConfigError, tables::broker_key};

/// Where a setting comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Derived from other settings, or from their absence.
    Implied,
    /// The command line.
    Override,
    /// This variable.
    Environment(String),
    /// A line of the file.
    File {
        /// The file's path.
        name: String,
        /// The line, from 1.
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

/// A value that was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The value, without blanks around it.
    pub value: String,
    /// Where it was set.
    pub origin: Origin,
}

/// The broker keys as they were set before the start; each value has been checked by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaticConfig {
    pub(crate) settings: BTreeMap<String, Setting>,
}

impl StaticConfig {
    /// What was set for this key.
    #[must_use]
    pub fn explicit(&self, name: &str) -> Option<&Setting> {
        self.settings.get(name)
    }

    /// What was set for this key, or its default.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        match self.settings.get(name) {
            Some(setting) => Some(&setting.value),
            None => broker_key(name)?.default_text(),
        }
    }

    /// Every setting, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.settings
            .iter()
            .map(|(key, setting)| (key.as_str(), setting))
    }

    /// The value that was set for this key, unless it is empty.
    pub(crate) fn non_empty(&self, key: &str) -> Option<&str> {
        let value = self.explicit(key)?.value.as_str();
        (!value.is_empty()).then_some(value)
    }

    /// Sets a key to a derived value, which must be valid for it.
    pub(crate) fn imply(&mut self, key: &str, value: impl Into<String>) {
        let (value, origin) = (value.into(), Origin::Implied);
        self.settings
            .insert(key.to_owned(), Setting { value, origin });
    }

    /// An error about this key that says where its value stands.
    pub(crate) fn error(&self, key: &str, reason: impl Into<String>) -> ConfigError {
        match self.settings.get(key) {
            Some(setting) => ConfigError::new(key, &setting.value, reason).at(&setting.origin),
            None => ConfigError::without_value(key, reason),
        }
    }
}

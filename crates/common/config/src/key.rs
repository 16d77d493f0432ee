//! The definition of a config key, and validation of values against it.

use crate::{
    error::ConfigError,
    text::{parse_bool, split_list},
    valid::{Valid, ValueError},
};

/// The type of a config value, as in Kafka's `ConfigDef.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    String,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    Double,
    /// A comma-separated list of strings.
    List,
    Class,
    /// A secret, never shown.
    Password,
}

impl Kind {
    /// Returns the type name used in Kafka's documentation.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Boolean => "boolean",
            Kind::String => "string",
            Kind::Int => "int",
            Kind::Short => "short",
            Kind::Long => "long",
            Kind::Double => "double",
            Kind::List => "list",
            Kind::Class => "class",
            Kind::Password => "password",
        }
    }
}

/// The importance of a key, as in Kafka's `ConfigDef.Importance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Importance {
    High,
    Medium,
    Low,
    /// DescribeConfigs lists the key only while it is set.
    Internal,
}

/// Kafka's dynamic update mode of a broker key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dynamic {
    /// Changing the key requires a restart.
    ReadOnly,
    /// The key can be updated for individual brokers.
    PerBroker,
    /// The key can be updated per broker or as a cluster-wide default.
    ClusterWide,
}

/// The extent to which Ottla implements a config key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Used,
    /// The key is accepted for compatibility with Kafka's files, but ignored.
    None,
    /// The key enables an unavailable feature, so only its default value is accepted.
    DefaultOnly,
}

/// What applies when a key is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    Null,
    /// The key has no default and must be set.
    Required,
    /// The default is derived from the cluster state, as the key's documentation describes.
    Auto,
    Value(&'static str),
}

/// The definition of a config key: its type, default, valid values and documentation.
#[derive(Clone, Debug)]
pub struct ConfigKey {
    /// Key name, such as `log.retention.ms`.
    pub name: &'static str,
    pub kind: Kind,
    pub default: DefaultValue,
    /// Kafka's default if Ottla's differs; the text `none` for Ottla-specific keys.
    pub kafka_default: Option<&'static str>,
    /// Human-readable constraint on the value; empty if every value of the type is valid.
    pub accepted: &'static str,
    pub importance: Importance,
    /// Whether a broker key can change at run time; topic keys always can.
    pub dynamic: Dynamic,
    /// Whether Ottla implements, ignores or rejects the key.
    pub effect: Effect,
    /// Broker keys from which a topic key inherits, highest precedence first. The last one has a
    /// default.
    pub synonyms: Vec<&'static str>,
    pub doc: &'static str,
    pub(crate) valid: Valid,
}

impl ConfigKey {
    pub fn is_ours(&self) -> bool {
        self.kafka_default == Some("none")
    }

    /// Returns whether the value is a secret that must never be shown.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// Returns the fixed default, or `None` for null, required and automatic defaults.
    pub const fn default_text(&self) -> Option<&'static str> {
        match self.default {
            DefaultValue::Value(text) => Some(text),
            DefaultValue::Null | DefaultValue::Required | DefaultValue::Auto => None,
        }
    }

    /// Validates a value's type and range, and that it does not enable an unavailable feature.
    ///
    /// # Errors
    /// The value has the wrong type or is out of range, or differs from the default of a key for
    /// which Ottla supports only the default.
    pub fn check(&self, value: &str) -> Result<(), ConfigError> {
        let value = value.trim();
        self.check_form(value)?;
        if self.effect == Effect::DefaultOnly && !self.is_default(value) {
            let default = self.default_text().unwrap_or("unset");
            let accepted = if default.is_empty() { "empty" } else { default };
            let reason = format!("not available: {}", self.doc);
            let error = self.reject(value, reason);
            return Err(error.accepted(accepted));
        }
        Ok(())
    }

    /// Checks a value's type and range only.
    pub(crate) fn check_form(&self, value: &str) -> Result<(), ConfigError> {
        self.check_kind(value)
            .and_then(|()| self.valid.check(value))
            .map_err(|reason| self.reject(value, reason).accepted(self.accepted_text()))
    }

    /// Removes spaces and duplicates from a list value, as Kafka does in DescribeConfigs.
    pub(crate) fn normalized(&self, value: String) -> String {
        if self.kind != Kind::List {
            return value;
        }
        let mut seen = std::collections::BTreeSet::new();
        let items: Vec<&str> = split_list(&value)
            .filter(|item| seen.insert(*item))
            .collect();
        items.join(",")
    }

    /// Creates an error for this key, omitting the value if it is sensitive.
    pub(crate) fn reject(&self, value: &str, reason: impl ToString) -> ConfigError {
        if self.is_sensitive() {
            ConfigError::without_value(self.name, reason)
        } else {
            ConfigError::new(self.name, value, reason)
        }
    }

    pub fn accepted_text(&self) -> String {
        if self.accepted.is_empty() {
            match self.kind {
                Kind::Boolean => "true or false".to_owned(),
                kind => format!("any {}", kind.name()),
            }
        } else {
            self.accepted.to_owned()
        }
    }

    pub(crate) fn is_default(&self, value: &str) -> bool {
        match self.default {
            DefaultValue::Value(text) => text == value,
            DefaultValue::Null | DefaultValue::Required | DefaultValue::Auto => value.is_empty(),
        }
    }

    fn check_kind(&self, value: &str) -> Result<(), ValueError> {
        let well_formed = match self.kind {
            Kind::Boolean => parse_bool(value).is_some(),
            Kind::Int => value.parse::<i32>().is_ok(),
            Kind::Short => value.parse::<i16>().is_ok(),
            Kind::Long => value.parse::<i64>().is_ok(),
            Kind::Double => value.parse::<f64>().is_ok_and(f64::is_finite),
            Kind::String | Kind::List | Kind::Class | Kind::Password => true,
        };
        if well_formed {
            Ok(())
        } else {
            Err(ValueError::WrongType {
                expected: self.kind.name(),
            })
        }
    }
}

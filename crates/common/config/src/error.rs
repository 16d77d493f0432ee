//! Configuration errors, which name the key, the value, the reason and the accepted values.

use std::fmt;

/// A rejected config, with what the user needs to find and correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigError {
    /// The key as the user wrote it.
    pub key: String,
    /// The rejected value; `None` if it is missing or sensitive.
    pub value: Option<String>,
    /// Where the key was set: a file line, an environment variable or `--override`.
    pub origin: Option<Box<str>>,
    pub reason: String,
    /// Description of the accepted values.
    pub accepted: Option<Box<str>>,
    /// The most similar known key, suggested for an unknown one.
    pub nearest: Option<&'static str>,
}

impl ConfigError {
    /// Creates an error that shows up to 256 characters of `value`.
    pub(crate) fn new(key: &str, value: &str, reason: impl ToString) -> ConfigError {
        ConfigError {
            key: key.to_owned(),
            value: Some(value.chars().take(256).collect()),
            origin: None,
            reason: reason.to_string(),
            accepted: None,
            nearest: None,
        }
    }

    pub(crate) fn without_value(key: &str, reason: impl ToString) -> ConfigError {
        ConfigError {
            value: None,
            ..ConfigError::new(key, "", reason)
        }
    }

    pub(crate) fn accepted(mut self, accepted: impl Into<Box<str>>) -> ConfigError {
        self.accepted = Some(accepted.into());
        self
    }

    pub(crate) fn at(mut self, origin: impl fmt::Display) -> ConfigError {
        self.origin = Some(origin.to_string().into());
        self
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.key)?;
        if let Some(value) = &self.value {
            write!(f, "={value}")?;
        }
        if let Some(origin) = &self.origin {
            write!(f, " ({origin})")?;
        }
        write!(f, ": {}", self.reason)?;
        if let Some(accepted) = &self.accepted {
            write!(f, "; accepted: {accepted}")?;
        }
        if let Some(nearest) = &self.nearest {
            write!(f, "; did you mean {nearest}?")?;
        }
        Ok(())
    }
}

/// All errors in a node's configuration; never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, error) in self.0.iter().enumerate() {
            if position > 0 {
                writeln!(f)?;
            }
            write!(f, "{error}")?;
        }
        Ok(())
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> ConfigErrors {
        ConfigErrors(vec![error])
    }
}

//! The log levels exposed as BROKER_LOGGER config resources (KIP-412).
//!
//! This crate validates the requests. The server applies the levels by implementing [`Loggers`].

use std::{fmt, str::FromStr};

/// Name of the root logger, whose level all other loggers inherit by default.
pub const ROOT_LOGGER: &str = "root";

/// A log level, named as in Kafka's log4j configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Disables logging, because Ottla logs nothing at FATAL level.
    Fatal,
    Error,
    /// Also logs unexpected conditions that the node recovered from.
    Warn,
    /// Also logs state changes.
    Info,
    /// Also logs details for troubleshooting.
    Debug,
    Trace,
}

impl LogLevel {
    /// All log levels, from least to most verbose.
    pub const ALL: [LogLevel; 6] = [
        LogLevel::Fatal,
        LogLevel::Error,
        LogLevel::Warn,
        LogLevel::Info,
        LogLevel::Debug,
        LogLevel::Trace,
    ];
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LogLevel::Fatal => "FATAL",
            LogLevel::Error => "ERROR",
            LogLevel::Warn => "WARN",
            LogLevel::Info => "INFO",
            LogLevel::Debug => "DEBUG",
            LogLevel::Trace => "TRACE",
        })
    }
}

/// The error for a string that is not a Kafka log level name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid log level: expected FATAL, ERROR, WARN, INFO, DEBUG or TRACE")]
pub struct InvalidLogLevel;

impl FromStr for LogLevel {
    type Err = InvalidLogLevel;

    fn from_str(text: &str) -> Result<LogLevel, InvalidLogLevel> {
        let mut levels = LogLevel::ALL.into_iter();
        levels
            .find(|level| level.to_string() == text)
            .ok_or(InvalidLogLevel)
    }
}

/// Why no log level was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogLevelError {
    #[error("the audit log can be turned off only at startup")]
    AuditOff,
    #[error("{reason}")]
    Backend { reason: String },
}

impl LogLevelError {
    /// Wraps an error of the logging library.
    pub fn backend(error: impl fmt::Display) -> LogLevelError {
        LogLevelError::Backend {
            reason: error.to_string(),
        }
    }
}

/// Reads and changes the log levels of a process. Changes are lost on restart.
pub trait Loggers: fmt::Debug + Send + Sync {
    /// Returns every logger, including [`ROOT_LOGGER`], with its effective level.
    fn levels(&self) -> Vec<(String, LogLevel)>;

    /// Returns whether `name` is a known logger or a descendant of one.
    fn exists(&self, name: &str) -> bool;

    /// Changes log levels atomically. `None` resets a logger to its startup level.
    ///
    /// # Errors
    /// Fails if the change would turn off the audit log, or the logging backend rejects it.
    fn change(&self, changes: &[(String, Option<LogLevel>)]) -> Result<(), LogLevelError>;
}

/// A [`Loggers`] implementation that rejects all level changes.
#[cfg(test)]
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FixedLoggers;

#[cfg(test)]
impl Loggers for FixedLoggers {
    fn levels(&self) -> Vec<(String, LogLevel)> {
        vec![(ROOT_LOGGER.to_owned(), LogLevel::Info)]
    }

    fn exists(&self, name: &str) -> bool {
        name == ROOT_LOGGER
    }

    fn change(&self, _changes: &[(String, Option<LogLevel>)]) -> Result<(), LogLevelError> {
        Err(LogLevelError::backend(
            "the log levels of this process cannot be changed",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kafka_level_names_parse() {
        for level in LogLevel::ALL {
            assert_eq!(level.to_string().parse(), Ok(level));
        }
        for word in ["OFF", "info", "", "WARNING"] {
            assert_eq!(word.parse::<LogLevel>(), Err(InvalidLogLevel), "{word}");
        }
    }
}

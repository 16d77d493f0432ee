//! The settings that limit the size of the `/metrics` page.

use regex::{Regex, RegexBuilder};

use crate::{error::ConfigError, statics::StaticConfig};

/// Which series the `/metrics` page includes, and how often they are sampled.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricsConfig {
    /// `ottla.metrics.exclude.topics`.
    pub exclude_topics: NamePattern,
    /// `ottla.metrics.exclude.groups`.
    pub exclude_groups: NamePattern,
    /// `ottla.metrics.partitions.enable`.
    pub partitions_enable: bool,
    /// `ottla.metrics.sample.interval.ms`.
    pub sample_interval_ms: u64,
    /// `ottla.metrics.series.max`.
    pub series_max: usize,
}

/// A regular expression for whole names. The default matches nothing.
#[derive(Clone, Debug, Default)]
pub struct NamePattern(Option<Regex>);

impl NamePattern {
    pub(crate) fn read(statics: &StaticConfig, key: &str) -> Result<NamePattern, ConfigError> {
        let compile = |pattern| {
            NamePattern::new(pattern, 10 << 20)
                .map_err(|error| ConfigError::new(key, pattern, error.to_string()))
        };
        statics
            .non_empty(key)
            .map_or(Ok(NamePattern(None)), compile)
    }

    /// Compiles a pattern. Fails if it is invalid, or needs more than `bytes_max` when compiled.
    pub(crate) fn new(pattern: &str, bytes_max: usize) -> Result<NamePattern, regex::Error> {
        let compile = |pattern: &str| RegexBuilder::new(pattern).size_limit(bytes_max).build();
        compile(pattern)?;
        compile(&format!("^(?s:{pattern})$")).map(|regex| NamePattern(Some(regex)))
    }

    /// Returns whether the pattern matches all of `name`.
    pub fn matches(&self, name: &str) -> bool {
        self.0.as_ref().is_some_and(|regex| regex.is_match(name))
    }
}

impl PartialEq for NamePattern {
    fn eq(&self, other: &NamePattern) -> bool {
        self.0.as_ref().map(Regex::as_str) == other.0.as_ref().map(Regex::as_str)
    }
}

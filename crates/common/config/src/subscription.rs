//! Subscriptions to client metrics: the configs of CLIENT_METRICS resources (KIP-714).

use std::collections::BTreeMap;

use crate::{
    describe::ConfigEntry,
    error::ConfigError,
    key::Kind,
    layers::{ConfigSource, ConfigSynonym},
    metrics::NamePattern,
    tables::{SUBSCRIPTION, find, nearest},
    text::split_list,
};

/// The properties of a client that `match` can test.
pub const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];
/// The maximum size of a compiled `match` pattern. It is small because every broker compiles the
/// patterns of all subscriptions.
const PATTERN_BYTES_MAX: usize = 256 << 10;

type Configs = BTreeMap<String, String>;

/// Which metrics the matching clients push to the broker, and how often (KIP-714).
#[derive(Debug)]
pub struct Subscription {
    /// Prefixes of metric names; `*` is all.
    pub metrics: Vec<String>,
    pub interval_ms: i32,
    /// The `match` patterns, keyed by the selector's position in [`SELECTORS`]. As in Kafka, the
    /// last pattern for a selector applies.
    patterns: BTreeMap<usize, NamePattern>,
}

/// Rejection of a subscription's config, by Kafka error code.
#[derive(Debug, thiserror::Error)]
pub enum SubscriptionError {
    /// INVALID_REQUEST: the key is unknown, or the interval is out of range.
    #[error("{0}")]
    InvalidRequest(ConfigError),
    /// INVALID_CONFIG: the value is malformed.
    #[error("{0}")]
    InvalidConfig(ConfigError),
}

impl Subscription {
    /// Returns `None` if a stored value is invalid.
    pub fn parse(configs: &Configs) -> Option<Subscription> {
        let text = |name: &str| {
            let stored = configs.get(name).map(|value| value.trim());
            stored.or_else(|| find(&SUBSCRIPTION, name)?.default_text())
        };
        Some(Subscription {
            metrics: split_list(text("metrics")?).map(str::to_owned).collect(),
            interval_ms: text("interval.ms")?.parse().ok()?,
            patterns: patterns(text("match")?).ok()?,
        })
    }

    /// Returns whether a client matches. `client` has its properties in the order of [`SELECTORS`].
    pub fn matches(&self, client: &[&str; SELECTORS.len()]) -> bool {
        self.patterns
            .iter()
            .all(|(at, pattern)| pattern.matches(client[*at]))
    }
}

/// Why the value of `match` is invalid.
#[derive(Debug, thiserror::Error)]
enum MatchError {
    #[error("expected SELECTOR=PATTERN")]
    NotAPair,
    #[error("the selectors are {}", SELECTORS.join(", "))]
    UnknownSelector,
    #[error(transparent)]
    Pattern(#[from] regex::Error),
}

fn patterns(value: &str) -> Result<BTreeMap<usize, NamePattern>, MatchError> {
    let mut texts = BTreeMap::new();
    for item in split_list(value) {
        let pair = item
            .split_once('=')
            .filter(|(_, pattern)| !pattern.is_empty());
        let (selector, pattern) = pair.ok_or(MatchError::NotAPair)?;
        let at = SELECTORS.iter().position(|known| *known == selector.trim());

        texts.insert(at.ok_or(MatchError::UnknownSelector)?, pattern.trim());
    }
    let compile = |(at, text)| Ok((at, NamePattern::new(text, PATTERN_BYTES_MAX)?));
    texts.into_iter().map(compile).collect()
}

/// Validates the name and value of one config of a client metrics subscription (KIP-714).
///
/// # Errors
/// `InvalidRequest` if the key is unknown or a number is out of range. `InvalidConfig` if the value
/// is too long or malformed, including the patterns of `match`.
pub fn check_subscription_config(name: &str, value: &str) -> Result<(), SubscriptionError> {
    use SubscriptionError::{InvalidConfig, InvalidRequest};
    crate::alter::check_length(name, value).map_err(InvalidConfig)?;
    let Some(key) = find(&SUBSCRIPTION, name) else {
        let mut error = ConfigError::new(name, value, "unknown client metrics config");
        error.nearest = nearest(name, &SUBSCRIPTION);
        return Err(InvalidRequest(error));
    };
    let is_number = value.trim().parse::<i32>().is_ok();
    key.check(value).map_err(if is_number {
        InvalidRequest
    } else {
        InvalidConfig
    })?;
    if name == "match" {
        patterns(value).map_err(|reason| InvalidConfig(key.reject(value, reason)))?;
    }
    Ok(())
}

/// Returns whether APPEND and SUBTRACT apply to a key.
pub fn is_subscription_list(name: &str) -> bool {
    find(&SUBSCRIPTION, name).is_some_and(|key| key.kind == Kind::List)
}

/// Returns the DescribeConfigs entries. A subscription that does not exist has the defaults.
pub fn describe_subscription(configs: Option<&Configs>) -> Vec<ConfigEntry> {
    let entries = SUBSCRIPTION.iter().map(|key| {
        let own = configs.and_then(|configs| configs.get(key.name));
        let own = own.map(|value| ConfigSynonym {
            name: key.name.to_owned(),
            value: Some(value.clone()),
            source: ConfigSource::DynamicClientMetrics,
        });
        ConfigEntry::of_key(key, Vec::from_iter(own))
    });
    entries.collect()
}

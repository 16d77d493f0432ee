//! Consumer configuration.

use std::time::Duration;

use super::assignor::Assignor;
use crate::{config::ClientConfig, offsets::IsolationLevel, producer::ConfigError};

/// `auto.offset.reset`: the policy when there is no committed offset or the position is out of
/// range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// Reset to the log start offset.
    Earliest,
    /// Reset to the end of the log.
    #[default]
    Latest,
    /// Return an error.
    None,
}

/// Consumer settings. The defaults match Kafka's Java consumer.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// Connection settings.
    pub client: ClientConfig,
    /// `group.id`, required for subscriptions and offset commits.
    pub group_id: Option<String>,
    /// `group.instance.id`, which keeps the membership across restarts (KIP-345).
    pub group_instance_id: Option<String>,
    /// Assignment strategies in order of preference. Rebalances are cooperative only if every
    /// strategy in the list is cooperative.
    pub assignors: Vec<Assignor>,
    /// The coordinator evicts a member that sends no heartbeat for this long.
    pub session_timeout: Duration,
    /// Time between heartbeats.
    pub heartbeat_interval: Duration,
    /// A member that does not poll for this long leaves the group. Also used as the rebalance
    /// timeout.
    pub max_poll_interval: Duration,
    /// Where to start when there is no valid offset.
    pub offset_reset: OffsetReset,
    /// `isolation.level`: whether records of open and aborted transactions are returned.
    pub isolation: IsolationLevel,
    /// The auto-commit interval. Positions are also committed before partitions are revoked. With
    /// `None`, use [`commit`](super::Consumer::commit).
    pub auto_commit: Option<Duration>,
    /// `fetch.min.bytes`: the amount of data that the broker waits for before it responds.
    pub fetch_bytes_min: i32,
    /// `fetch.max.wait.ms`: the maximum time that the broker waits for `fetch_bytes_min`.
    pub fetch_wait_max: Duration,
    /// Maximum size of a fetch response, unless its first batch alone is larger.
    pub fetch_bytes_max: i32,
    /// Maximum bytes per partition in a fetch response, unless the first batch alone is larger.
    pub partition_bytes_max: i32,
    /// Maximum decompressed size of a batch.
    pub batch_bytes_max: usize,
    /// Maximum number of records that one poll returns.
    pub poll_records_max: usize,
    /// `client.rack`, which enables fetching from the closest replica (KIP-392).
    pub rack: Option<String>,
    /// `allow.auto.create.topics`, which unlike in Java is off by default.
    pub create_missing_topics: bool,
}

impl ConsumerConfig {
    /// Creates the default configuration, without a group id.
    pub fn new(client: ClientConfig) -> ConsumerConfig {
        ConsumerConfig {
            client,
            group_id: None,
            group_instance_id: None,
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            max_poll_interval: Duration::from_secs(300),
            offset_reset: OffsetReset::Latest,
            isolation: IsolationLevel::ReadUncommitted,
            auto_commit: Some(Duration::from_secs(5)),
            fetch_bytes_min: 1,
            fetch_wait_max: Duration::from_millis(500),
            fetch_bytes_max: 50 << 20,
            partition_bytes_max: 1 << 20,
            batch_bytes_max: 128 << 20,
            poll_records_max: 500,
            rack: None,
            create_missing_topics: false,
        }
    }

    /// Sets the group id.
    #[must_use]
    pub fn group(mut self, group_id: impl Into<String>) -> ConsumerConfig {
        self.group_id = Some(group_id.into());
        self
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.client.bootstrap.is_empty() {
            return Err(ConfigError("no bootstrap brokers"));
        }
        if self.assignors.is_empty() {
            return Err(ConfigError("no assignor"));
        }
        if self.heartbeat_interval >= self.session_timeout {
            return Err(ConfigError(
                "the heartbeat interval must be below the session timeout",
            ));
        }
        if self.poll_records_max == 0 {
            return Err(ConfigError("a poll must be able to return a record"));
        }
        Ok(())
    }
}

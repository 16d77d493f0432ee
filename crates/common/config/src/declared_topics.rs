//! The topics that a broker creates at its start: `ottla.create.topics`.

use std::{collections::BTreeSet, fmt, str::FromStr};

use ottla_types::{TopicNameError, validate_topic_name};

use crate::{error::ConfigError, quorum::QuorumConfig, statics::StaticConfig, text::split_list};

/// The key that lists the declared topics.
pub const CREATE_TOPICS: &str = "ottla.create.topics";

/// Maximum number of partitions that one CreateTopics request may create.
const PARTITIONS_MAX: i32 = 10_000;

/// A topic that a broker creates if it is missing, written as
/// `NAME[:PARTITIONS[:REPLICAS[:POLICY]]]`. A part that is `None` has the cluster's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredTopic {
    pub name: String,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    /// The topic's `cleanup.policy`.
    pub cleanup_policy: Option<String>,
}

/// Why a text does not declare a topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeclaredTopicError {
    #[error(transparent)]
    Name(#[from] TopicNameError),
    #[error("the number of partitions must be from 1 to {PARTITIONS_MAX}")]
    Partitions,
    #[error("the number of replicas must be from 1 to {}", i16::MAX)]
    Replicas,
    #[error("the cleanup policy must be compact or delete")]
    CleanupPolicy,
}

impl FromStr for DeclaredTopic {
    type Err = DeclaredTopicError;

    fn from_str(text: &str) -> Result<DeclaredTopic, DeclaredTopicError> {
        let mut parts = text.splitn(4, ':');
        let name = parts.next().unwrap_or_default();
        validate_topic_name(name)?;
        let partitions = parts.next().map(|part| match part.parse() {
            Ok(count @ 1..=PARTITIONS_MAX) => Ok(count),
            _ => Err(DeclaredTopicError::Partitions),
        });
        let replication_factor = parts.next().map(|part| match part.parse::<i16>() {
            Ok(count @ 1..) => Ok(count),
            _ => Err(DeclaredTopicError::Replicas),
        });
        let cleanup_policy = parts.next().map(|part| match part {
            "compact" | "delete" => Ok(part.to_owned()),
            _ => Err(DeclaredTopicError::CleanupPolicy),
        });
        Ok(DeclaredTopic {
            name: name.to_owned(),
            partitions: partitions.transpose()?,
            replication_factor: replication_factor.transpose()?,
            cleanup_policy: cleanup_policy.transpose()?,
        })
    }
}

impl fmt::Display for DeclaredTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            self.partitions.map(|count| count.to_string()),
            self.replication_factor.map(|count| count.to_string()),
            self.cleanup_policy.clone(),
        ];
        f.write_str(&self.name)?;
        let mut parts = parts.iter().map_while(Option::as_ref);
        parts.try_for_each(|part| write!(f, ":{part}"))
    }
}

impl DeclaredTopic {
    /// Returns whether the topic asks for more replicas than a cluster of `brokers` can hold.
    pub fn needs_more_than(&self, brokers: u16) -> bool {
        self.replication_factor
            .is_some_and(|factor| factor.unsigned_abs() > brokers)
    }
}

/// Reads and checks the list in `ottla.create.topics`.
pub(crate) fn read(
    statics: &StaticConfig,
    quorum: &QuorumConfig,
) -> Result<Vec<DeclaredTopic>, ConfigError> {
    let mut names = BTreeSet::new();
    let mut topics = Vec::new();
    for item in split_list(statics.value(CREATE_TOPICS).unwrap_or_default()) {
        let reject =
            |reason: &dyn fmt::Display| statics.error(CREATE_TOPICS, format!("{item}: {reason}"));
        let topic = DeclaredTopic::from_str(item).map_err(|error| {
            reject(&error).accepted("NAME[:PARTITIONS[:REPLICAS[:POLICY]]], separated by commas")
        })?;
        if !names.insert(topic.name.clone()) {
            return Err(reject(&"the topic is listed twice"));
        }
        if *quorum == QuorumConfig::SingleNode && topic.needs_more_than(1) {
            return Err(reject(&"a single node can hold only one replica"));
        }
        topics.push(topic);
    }
    Ok(topics)
}

#[cfg(test)]
mod tests {
    use crate::{ConfigErrors, ServerConfig, Sources};

    use super::*;

    fn load(value: &str) -> Result<Vec<DeclaredTopic>, ConfigErrors> {
        let loaded = ServerConfig::load(&Sources {
            environment: vec![("KAFKA_CREATE_TOPICS".to_owned(), value.to_owned())],
            hostname: "here".to_owned(),
            ..Sources::default()
        })?;
        assert_eq!(loaded.warnings, [""; 0]);
        Ok(loaded.config.topics.declared)
    }

    #[test]
    fn the_variable_declares_topics_with_optional_parts() {
        let topics = load("a, b:3,c:3:1,\nd:2:1:compact,").unwrap();
        let texts = Vec::from_iter(topics.iter().map(DeclaredTopic::to_string));
        assert_eq!(texts, ["a", "b:3", "c:3:1", "d:2:1:compact"]);
        assert_eq!(topics[1].partitions, Some(3));
        assert_eq!(topics[1].replication_factor, None);
        assert_eq!(load("").unwrap(), []);
    }

    #[test]
    fn an_invalid_declaration_is_reported_with_its_variable() {
        for (value, reason) in [
            (":3", "name is empty"),
            ("a:1:1 b:1:1", "replicas must be"),
            ("a/b", "characters other than"),
            ("a:", "partitions must be"),
            ("a:0", "partitions must be"),
            ("a:10001", "partitions must be"),
            ("a:1:-1", "replicas must be"),
            ("a:1:1:compact:more", "compact or delete"),
            ("a:1,a:2", "a:2: the topic is listed twice"),
            ("a:1:3", "only one replica"),
        ] {
            let error = load(value).unwrap_err().to_string();
            assert!(
                error.contains(reason) && error.contains("KAFKA_CREATE_TOPICS"),
                "{error}"
            );
        }
    }
}

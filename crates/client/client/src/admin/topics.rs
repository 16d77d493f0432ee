//! Topics: creating, deleting, growing, describing.

use std::{collections::BTreeMap, sync::Arc};

use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest,
        create_partitions_request::CreatePartitionsTopic,
        create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
        delete_topics_request::DeleteTopicState,
        metadata_request::MetadataRequestTopic,
    },
};

use super::{
    Admin, AdminError, BrokerError, check_item,
    route::{RetryPolicy, check_response, first_transient},
};
use crate::{
    leaders::{text, wire_name},
    metadata::Metadata,
};

/// A topic to be created.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// Number of partitions; the brokers' default if not given.
    pub partitions: Option<i32>,
    /// Number of replicas; the brokers' default if not given.
    pub replication_factor: Option<i16>,
    /// Explicit replicas for each partition, instead of a partition count and replication factor.
    pub assignments: BTreeMap<i32, Vec<BrokerId>>,
    /// Configs that differ from the defaults.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Describes a topic that uses the brokers' defaults.
    pub fn new(name: impl Into<String>) -> NewTopic {
        NewTopic {
            name: name.into(),
            ..NewTopic::default()
        }
    }

    /// Sets the number of partitions.
    #[must_use]
    pub fn partitions(mut self, partitions: i32) -> NewTopic {
        self.partitions = Some(partitions);
        self
    }

    /// Sets the replication factor.
    #[must_use]
    pub fn replication_factor(mut self, factor: i16) -> NewTopic {
        self.replication_factor = Some(factor);
        self
    }

    /// Adds a topic config.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.configs.insert(key.into(), value.into());
        self
    }
}

/// The result for each topic in a request.
pub(super) type Results = BTreeMap<String, Result<(), BrokerError>>;

impl Admin {
    /// Creates topics; `validate_only` checks without creating.
    ///
    /// # Errors
    /// The entire request failed. If it may have been processed, check whether the topics exist
    /// before retrying.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<BTreeMap<String, Result<(), BrokerError>>, AdminError> {
        let response = self.request_creation(topics, validate_only).await?;
        let rows = response.topics.iter().map(|topic| {
            let result = check_item(topic.error_code, topic.error_message.as_ref());
            (topic.name.0.to_string(), result)
        });
        Ok(rows.collect())
    }

    /// Returns the configs that `topic` would have, without creating it. They are empty if the
    /// caller may not describe them.
    ///
    /// # Errors
    /// The request failed, or the topic would be rejected.
    pub async fn preview_topic(
        &self,
        topic: &NewTopic,
    ) -> Result<BTreeMap<String, String>, AdminError> {
        let topics = std::slice::from_ref(topic);
        let row = self.request_creation(topics, true).await?.topics.pop();
        let row = row.ok_or_else(|| super::route::missing_in_response(&topic.name))?;
        check_item(row.error_code, row.error_message.as_ref())?;
        let configs = row.configs.into_iter().flatten();
        Ok(configs
            .filter_map(|config| Some((config.name.to_string(), config.value?.to_string())))
            .collect())
    }

    async fn request_creation(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<ottla_wire::messages::CreateTopicsResponse, AdminError> {
        let build = |_version: i16| {
            CreateTopicsRequest::default()
                .with_topics(topics.iter().map(creatable).collect())
                .with_timeout_ms(self.timeout_ms())
                .with_validate_only(validate_only)
        };
        let error_of = |response: &ottla_wire::messages::CreateTopicsResponse| {
            first_transient(response.topics.iter().map(|topic| topic.error_code))
        };
        self.send_to_any(RetryPolicy::IfNotSent, build, error_of)
            .await
    }

    /// Creates one topic.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<(), AdminError> {
        let name = topic.name.clone();
        let mut results = self.create_topics(&[topic], false).await?;
        match results.remove(&name) {
            Some(result) => Ok(result?),
            None => Err(super::route::missing_in_response(&name)),
        }
    }

    /// Deletes topics by name.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn delete_topics(&self, names: &[&str]) -> Result<Results, AdminError> {
        let build = |version: i16| {
            let mut request = DeleteTopicsRequest::default().with_timeout_ms(self.timeout_ms());
            if version >= 6 {
                let rows = names
                    .iter()
                    .map(|name| DeleteTopicState::default().with_name(Some(wire_name(name))));
                request.topics = rows.collect();
            } else {
                request.topic_names = names.iter().map(|name| wire_name(name)).collect();
            }
            request
        };
        let error_of = |response: &ottla_wire::messages::DeleteTopicsResponse| {
            first_transient(response.responses.iter().map(|topic| topic.error_code))
        };
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, error_of)
            .await?;
        let rows = response.responses.iter().filter_map(|topic| {
            let name = topic.name.as_ref()?.0.to_string();
            Some((
                name,
                check_item(topic.error_code, topic.error_message.as_ref()),
            ))
        });
        Ok(rows.collect())
    }

    /// Increases each topic's partition count to the given total.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn create_partitions(
        &self,
        counts: &BTreeMap<String, i32>,
        validate_only: bool,
    ) -> Result<Results, AdminError> {
        let build = |_version: i16| {
            let topics = counts.iter().map(|(name, count)| {
                CreatePartitionsTopic::default()
                    .with_name(wire_name(name))
                    .with_count(*count)
                    .with_assignments(None)
            });
            CreatePartitionsRequest::default()
                .with_topics(topics.collect())
                .with_timeout_ms(self.timeout_ms())
                .with_validate_only(validate_only)
        };
        let error_of = |response: &ottla_wire::messages::CreatePartitionsResponse| {
            first_transient(response.results.iter().map(|topic| topic.error_code))
        };
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, error_of)
            .await?;
        let rows = response.results.iter().map(|topic| {
            let result = check_item(topic.error_code, topic.error_message.as_ref());
            (topic.name.0.to_string(), result)
        });
        Ok(rows.collect())
    }

    /// Fetches metadata for the named topics, or for all if `None`. Per-topic errors are in the
    /// topic entries.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn describe_topics(&self, names: Option<&[&str]>) -> Result<Metadata, AdminError> {
        let build = metadata_request(names);
        let error_of = |response: &ottla_wire::messages::MetadataResponse| {
            crate::error::code(response.error_code)
        };
        let response = self
            .send_to_any(RetryPolicy::Always, build, error_of)
            .await?;
        Ok(Metadata::default().updated(&response, true))
    }

    /// Like [`Admin::describe_topics`], but queries a specific broker, since others may have older
    /// metadata.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn describe_topics_of(
        &self,
        broker: BrokerId,
        names: Option<&[&str]>,
    ) -> Result<Metadata, AdminError> {
        let response = self.send_to_broker(broker, metadata_request(names)).await?;
        check_response(response.error_code, None)?;
        Ok(Metadata::default().updated(&response, true))
    }

    /// Waits until every partition of the topic has a leader in the brokers' metadata.
    ///
    /// # Errors
    /// A metadata request failed, or the wait timed out.
    pub async fn wait_for_leaders(&self, name: &str) -> Result<Metadata, AdminError> {
        let deadline = self.deadline();
        loop {
            let metadata = self.describe_topics(Some(&[name])).await?;
            let is_led = metadata.topic(name).is_some_and(|topic| {
                !topic.partitions.is_empty()
                    && topic
                        .partitions
                        .values()
                        .all(|partition| partition.leader.is_some())
            });
            if is_led {
                return Ok(metadata);
            }
            let error = metadata.topics.get(name).and_then(|topic| topic.error);
            let pause = tokio::time::Instant::now() + self.cluster.config().retry_backoff_max;
            if pause >= deadline {
                let last = error.unwrap_or(ErrorCode::LeaderNotAvailable);
                return Err(AdminError::TimedOut(Some(last.to_string())));
            }
            tokio::time::sleep_until(pause).await;
        }
    }
}

/// Builds a Metadata request for the named topics, or for all, with auto-creation disabled.
fn metadata_request(names: Option<&[&str]>) -> impl Fn(i16) -> MetadataRequest + use<> {
    let names: Option<Vec<Arc<str>>> =
        names.map(|names| names.iter().map(|name| Arc::from(*name)).collect());
    move |version| {
        let topics = names.as_ref().map(|names| {
            let rows = names
                .iter()
                .map(|name| MetadataRequestTopic::default().with_name(Some(wire_name(name))));
            rows.collect()
        });
        let mut request = MetadataRequest::default().with_topics(topics);
        if version >= 4 {
            request.allow_auto_topic_creation = false;
        }
        request
    }
}

fn creatable(topic: &NewTopic) -> CreatableTopic {
    let assignments = topic.assignments.iter().map(|(index, replicas)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(*index)
            .with_broker_ids(replicas.iter().map(|broker| broker.get().into()).collect())
    });
    let configs = topic.configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(wire_name(&topic.name))
        .with_num_partitions(topic.partitions.unwrap_or(-1))
        .with_replication_factor(topic.replication_factor.unwrap_or(-1))
        .with_assignments(assignments.collect())
        .with_configs(configs.collect())
}

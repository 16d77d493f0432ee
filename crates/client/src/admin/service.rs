//! Ottla's admin service: stray partitions, deleted topics and scrubs (ADR 37).
//!
//! Other brokers fail these calls with [`RequestError::NotOttla`](crate::RequestError::NotOttla).

use futures::future::join_all;

use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        CheckDeletedTopicRequest, DescribeScrubRequest, DescribeScrubResponse, ImportStraysRequest,
        ListDeletedTopicsRequest, ListStraysRequest, PurgeStraysRequest, PurgeTopicRequest,
        StartScrubRequest, UndeleteTopicRequest,
        import_strays_request::{ImportConfig, StrayImport},
        list_deleted_topics_response::DeletedTopic,
        list_strays_response::StrayPartition,
        undelete_topic_request::CheckedLogs,
    },
};

use super::{
    Admin, AdminError, NewTopic,
    route::{RetryPolicy, check_response},
};
use crate::leaders::wire_name;

/// Sends a request to one broker, or with a retry policy to any, and checks the response's error.
macro_rules! call {
    ($admin:ident, any $retry:ident, $request:ident) => {
        call!($admin.send_to_any(
            RetryPolicy::$retry,
            |_| $request.clone(),
            |_| ErrorCode::None
        ))
    };
    ($admin:ident, $broker:expr, $request:ident) => {
        call!($admin.send_to_broker($broker, |_| $request.clone()))
    };
    ($sent:expr) => {
        $sent.await.and_then(|response| {
            check_response(response.error_code, response.error_message.as_ref()).map(|()| response)
        })
    };
}

impl Admin {
    /// Lists the registered brokers that are fenced (KIP-1073). Their stray partitions cannot be
    /// listed.
    ///
    /// # Errors
    /// The request failed.
    pub async fn fenced_brokers(&self) -> Result<Vec<BrokerId>, AdminError> {
        let fenced = self.describe_cluster().await?.fenced;
        Ok(fenced.iter().map(|node| node.id).collect())
    }

    /// Lists the stray partitions of one broker: logs that the cluster metadata does not know.
    pub async fn list_strays(&self, broker: BrokerId) -> Result<Vec<StrayPartition>, AdminError> {
        let request = ListStraysRequest::default();
        Ok(call!(self, broker, request)?.strays)
    }

    /// Permanently deletes a stray partition.
    pub async fn purge_stray(&self, stray: &StrayPartition) -> Result<(), AdminError> {
        let request = PurgeStraysRequest::default().with_ids(vec![stray.id]);
        call!(self, BrokerId(stray.broker), request).map(drop)
    }

    /// Creates a topic if `is_new`, and otherwise grows it to `topic.partitions`. The new partitions
    /// start with the records of `strays`, at most one for each. The controller places the replicas.
    pub async fn import_strays(
        &self,
        topic: &NewTopic,
        is_new: bool,
        strays: &[StrayPartition],
    ) -> Result<(), AdminError> {
        let configs = topic.configs.iter().map(|(name, value)| {
            ImportConfig::default()
                .with_name(name.clone().into())
                .with_value(value.clone().into())
        });
        let strays = strays.iter().map(|stray| {
            StrayImport::default()
                .with_partition(stray.partition)
                .with_broker(stray.broker)
                .with_id(stray.id)
                .with_topic_id(stray.topic_id.clone())
                .with_last_epoch(stray.last_epoch)
        });
        let request = ImportStraysRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topic(wire_name(&topic.name))
            .with_is_new(is_new)
            .with_partition_count(topic.partitions.unwrap_or(-1))
            .with_replication_factor(topic.replication_factor.unwrap_or(-1))
            .with_configs(configs.collect())
            .with_strays(strays.collect());
        call!(self, any IfNotSent, request).map(drop)
    }

    /// Lists the deleted topics that have not been purged.
    pub async fn list_deleted_topics(&self) -> Result<Vec<DeletedTopic>, AdminError> {
        let request = ListDeletedTopicsRequest::default();
        Ok(call!(self, any Always, request)?.topics)
    }

    /// Brings back a deleted topic with its id, records, configs and committed offsets.
    ///
    /// # Errors
    /// The name is taken, the topic was purged, or no running broker has a complete log of some
    /// partition. Nothing is undeleted then.
    pub async fn undelete_topic(&self, topic: &DeletedTopic) -> Result<(), AdminError> {
        let check = &CheckDeletedTopicRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topic_id(topic.topic_id)
            .with_index(topic.index);
        let metadata = self.describe_topics(Some(&[])).await?;
        let checks = metadata.brokers.keys().map(|&broker| async move {
            // The controller reports a failed check if the undelete needs that broker.
            let checked = call!(self, broker, check).ok()?;
            let logs = CheckedLogs::default()
                .with_broker(broker.get())
                .with_broker_epoch(checked.broker_epoch);
            Some(logs.with_partitions(checked.partitions))
        });
        let request = UndeleteTopicRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topic_id(topic.topic_id)
            .with_index(topic.index)
            .with_logs(join_all(checks).await.into_iter().flatten().collect());
        call!(self, any IfNotSent, request).map(drop)
    }

    /// Ends a deleted topic's delay, so that the brokers remove its files.
    pub async fn purge_topic(&self, topic: &DeletedTopic) -> Result<(), AdminError> {
        let request = PurgeTopicRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topic_id(topic.topic_id)
            .with_index(topic.index);
        call!(self, any IfNotSent, request).map(drop)
    }

    /// Has a broker verify the checksums of all its logs now.
    pub async fn start_scrub(&self, broker: BrokerId) -> Result<(), AdminError> {
        let request = StartScrubRequest::default();
        call!(self, broker, request).map(drop)
    }

    /// Returns the progress of a broker's scrub, and its damaged replicas.
    pub async fn describe_scrub(
        &self,
        broker: BrokerId,
    ) -> Result<DescribeScrubResponse, AdminError> {
        let request = DescribeScrubRequest::default();
        call!(self, broker, request)
    }
}

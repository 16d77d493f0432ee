//! Stray partitions, through Ottla's protocol extension ([`ottla_wire::strays`]).

use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeClusterRequest,
        DescribeLogDirsRequest, create_partitions_request::CreatePartitionsTopic,
    },
    strays::{StrayImport, StrayPartition, TaggedFields, decode, encode},
};

use super::{
    Admin, AdminError, BrokerError, NewTopic,
    route::{RetryPolicy, check_response, missing_in_response},
    topics::creatable,
};
use crate::leaders::wire_name;

impl Admin {
    /// Lists the registered brokers that are fenced (KIP-1073). Their stray partitions cannot be
    /// listed.
    ///
    /// # Errors
    /// The request failed.
    pub async fn fenced_brokers(&self) -> Result<Vec<BrokerId>, AdminError> {
        let build =
            |version| DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2);
        let response = self
            .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let fenced = response.brokers.iter().filter(|broker| broker.is_fenced);
        Ok(fenced.map(|broker| BrokerId(broker.broker_id.0)).collect())
    }

    /// Lists the stray partitions of one broker.
    ///
    /// # Errors
    /// The request failed, or the broker is not an Ottla broker.
    pub async fn list_strays(&self, broker: BrokerId) -> Result<Vec<StrayPartition>, AdminError> {
        let build = |_| {
            DescribeLogDirsRequest::default()
                .with_topics(Some(Vec::new()))
                .with_unknown_tagged_fields(encode(&()))
        };
        let response = self.send_to_broker(broker, build).await?;
        result_of(decode(&response.unknown_tagged_fields))
    }

    /// Permanently deletes a stray partition.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn purge_stray(&self, stray: &StrayPartition) -> Result<(), AdminError> {
        let build = |_| {
            DeleteTopicsRequest::default()
                .with_timeout_ms(self.timeout_ms())
                .with_unknown_tagged_fields(encode(&[stray.id]))
        };
        let response = self.send_to_broker(BrokerId(stray.broker), build).await?;
        result_of(decode(&response.unknown_tagged_fields))
    }

    /// Creates a topic whose partitions start with the records of `strays`, at most one for each.
    ///
    /// # Errors
    /// As [`Admin::create_topic`].
    pub async fn import_topic(
        &self,
        topic: &NewTopic,
        strays: &[StrayPartition],
    ) -> Result<(), AdminError> {
        let build = |_| {
            CreateTopicsRequest::default()
                .with_topics(vec![creatable(topic)])
                .with_timeout_ms(self.timeout_ms())
                .with_unknown_tagged_fields(imports(strays))
        };
        let response = self
            .send_to_any(RetryPolicy::IfNotSent, build, |_| ErrorCode::None)
            .await?;
        let row = response
            .topics
            .first()
            .ok_or_else(|| missing_in_response(&topic.name))?;
        check_response(row.error_code, row.error_message.as_ref())
    }

    /// Grows a topic to `count` partitions; the new ones start with the records of `strays`.
    ///
    /// # Errors
    /// The request did not succeed, or the controller rejected it.
    pub async fn import_partitions(
        &self,
        topic: &str,
        count: i32,
        strays: &[StrayPartition],
    ) -> Result<(), AdminError> {
        let build = |_| {
            let topic = CreatePartitionsTopic::default()
                .with_name(wire_name(topic))
                .with_count(count)
                .with_assignments(None);
            CreatePartitionsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(self.timeout_ms())
                .with_unknown_tagged_fields(imports(strays))
        };
        let response = self
            .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
            .await?;
        let row = response
            .results
            .first()
            .ok_or_else(|| missing_in_response(topic))?;
        check_response(row.error_code, row.error_message.as_ref())
    }
}

fn imports(strays: &[StrayPartition]) -> TaggedFields {
    let imports = strays.iter().map(|stray| StrayImport {
        partition: stray.partition,
        broker: stray.broker,
        id: stray.id,
        topic_id: stray.topic_id.clone(),
        last_epoch: stray.last_epoch,
    });
    encode(&imports.collect::<Vec<_>>())
}

fn result_of<T>(field: Option<Result<Result<T, String>, String>>) -> Result<T, AdminError> {
    let (code, message) = match field {
        Some(Ok(Ok(value))) => return Ok(value),
        Some(Ok(Err(reason)) | Err(reason)) => (ErrorCode::UnknownServerError, reason),
        None => (
            ErrorCode::UnsupportedVersion,
            "only Ottla brokers manage stray partitions".to_owned(),
        ),
    };
    Err(BrokerError {
        code,
        message: Some(message),
    }
    .into())
}

//! Calls to Ottla's own admin APIs: stray partitions, deleted topics, restores, mirrors, scrubs and
//! the balancer (crates/gateway/admin/src/service.rs).
//!
//! With Apache Kafka, they fail with [`RequestError::NotOttla`](crate::RequestError::NotOttla).

use futures::future::join_all;

use ottla_types::{BrokerFlag, BrokerId};
use ottla_wire::{
    ErrorCode,
    messages::{
        AdoptTopicsRequest, AlterBrokerFlagRequest, AlterMirrorRequest,
        AlterReplicationFactorRequest, CheckDeletedTopicRequest, DescribeBalancerRequest,
        DescribeBalancerResponse, DescribeMirrorsRequest, DescribeScrubRequest,
        DescribeScrubResponse, ImportStraysRequest, ListDeletedTopicsRequest, ListStraysRequest,
        PurgeStraysRequest, PurgeTopicRequest, RestoreTopicRequest, RestoreTopicResponse,
        StartBalancerRequest, StartScrubRequest, UndeleteTopicRequest,
        describe_mirrors_response::DescribedMirror,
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

/// Sends a request and checks the response's error code. `call!(admin, broker, request)` sends to
/// one broker, and `call!(admin, any Always, request)` to any broker with that [`RetryPolicy`].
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
    ///
    /// # Errors
    /// The broker rejected the request or did not respond.
    pub async fn list_strays(&self, broker: BrokerId) -> Result<Vec<StrayPartition>, AdminError> {
        let request = ListStraysRequest::default();
        Ok(call!(self, broker, request)?.strays)
    }

    /// Permanently deletes a stray partition.
    ///
    /// # Errors
    /// The broker rejected the request or did not respond. Without a response, the partition may
    /// have been deleted.
    pub async fn purge_stray(&self, stray: &StrayPartition) -> Result<(), AdminError> {
        let request = PurgeStraysRequest::default().with_ids(vec![stray.id]);
        call!(self, BrokerId(stray.broker), request).map(drop)
    }

    /// Creates a topic if `is_new`, and otherwise grows it to `topic.partitions`. Each new
    /// partition starts with the records of its stray in `strays`, which has at most one stray per
    /// partition. The controller places the replicas.
    ///
    /// # Errors
    /// The cluster rejected the request, or no response arrived. The request is not sent again if a
    /// broker may have processed it, so after a lost response or a timeout the outcome is unknown.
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
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time.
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
            // Ignore a broker whose check fails. If the undelete needs that broker's logs, the
            // controller rejects the request and says so.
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

    /// Makes the brokers remove a soft-deleted topic's files now, so that it cannot be undeleted.
    ///
    /// # Errors
    /// The cluster rejected the request, or no response arrived. The request is not sent again if a
    /// broker may have processed it, so after a lost response or a timeout the outcome is unknown.
    pub async fn purge_topic(&self, topic: &DeletedTopic) -> Result<(), AdminError> {
        let request = PurgeTopicRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topic_id(topic.topic_id)
            .with_index(topic.index);
        call!(self, any IfNotSent, request).map(drop)
    }

    /// Restores the topic `source` as the new topic `target`, from the newest complete restore
    /// point at or before `time_ms` (Unix milliseconds). Returns the time of the restore point and
    /// the groups' offsets, which the caller must commit. A partition has no leader until its
    /// records are downloaded.
    ///
    /// # Errors
    /// The cluster rejected the request, or no response arrived. The request is not sent again if a
    /// broker may have processed it, so after a lost response or a timeout the outcome is unknown.
    pub async fn restore_topic(
        &self,
        source: &str,
        target: &str,
        time_ms: Option<i64>,
    ) -> Result<RestoreTopicResponse, AdminError> {
        let request = RestoreTopicRequest::default()
            .with_source(source.to_owned().into())
            .with_target(target.to_owned().into())
            .with_time_ms(time_ms.unwrap_or(-1));
        call!(self, any IfNotSent, request)
    }

    /// Creates, changes, promotes or deletes a mirror.
    ///
    /// # Errors
    /// The cluster rejected the request, or no response arrived. The request is not sent again if a
    /// broker may have processed it, so after a lost response or a timeout the outcome is unknown.
    pub async fn alter_mirror(&self, request: AlterMirrorRequest) -> Result<(), AdminError> {
        let request = request.with_timeout_ms(self.timeout_ms());
        call!(self, any IfNotSent, request).map(drop)
    }

    /// Returns the state, lag and problems of all mirrors.
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time.
    pub async fn describe_mirrors(&self) -> Result<Vec<DescribedMirror>, AdminError> {
        let request = DescribeMirrorsRequest::default();
        Ok(call!(self, any Always, request)?.mirrors)
    }

    /// Starts a scrub, in which a broker verifies the checksums of all its logs.
    ///
    /// # Errors
    /// The broker rejected the request or did not respond. Without a response, the scrub may have
    /// started.
    pub async fn start_scrub(&self, broker: BrokerId) -> Result<(), AdminError> {
        let request = StartScrubRequest::default();
        call!(self, broker, request).map(drop)
    }

    /// Returns the progress of a broker's scrub, and its damaged replicas.
    ///
    /// # Errors
    /// The broker rejected the request or did not respond.
    pub async fn describe_scrub(
        &self,
        broker: BrokerId,
    ) -> Result<DescribeScrubResponse, AdminError> {
        let request = DescribeScrubRequest::default();
        call!(self, broker, request)
    }
}

/// The partitions that [`Admin::describe_balancer`] reports on.
#[derive(Clone, Copy, Debug)]
pub enum BalancerScope<'a> {
    /// All partitions of the cluster.
    Cluster,
    /// The partitions whose replica or leadership still has to move off this broker.
    Broker(BrokerId),
    /// The partitions of this topic that are being reassigned, or still need a reassignment.
    Topic(&'a str),
}

/// Calls to the balancer, which need `ottla.version` 2. A call that changes something returns once
/// the controller has stored the change, before any replica has moved.
impl Admin {
    /// Returns the load of the brokers, and the partitions that move, would move or are blocked.
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time.
    pub async fn describe_balancer(
        &self,
        scope: BalancerScope<'_>,
    ) -> Result<DescribeBalancerResponse, AdminError> {
        let request = DescribeBalancerRequest::default().with_timeout_ms(self.timeout_ms());
        let request = match scope {
            BalancerScope::Cluster => request,
            BalancerScope::Broker(broker) => request.with_broker(broker.get()),
            BalancerScope::Topic(topic) => request.with_topic(Some(topic.to_owned().into())),
        };
        call!(self, any Always, request)
    }

    /// Lets load balancing start without waiting for `ottla.balancer.delay.ms`.
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time. After a timeout the change
    /// may have been made; the call is safe to repeat.
    pub async fn start_balancer(&self) -> Result<(), AdminError> {
        let request = StartBalancerRequest::default().with_timeout_ms(self.timeout_ms());
        call!(self, any Always, request).map(drop)
    }

    /// Begins or cancels a decommission.
    ///
    /// # Errors
    /// The broker is unknown, or too few brokers would remain.
    pub async fn set_decommissioning(&self, broker: BrokerId, on: bool) -> Result<(), AdminError> {
        let request = self.flag_request(broker, BrokerFlag::Decommissioning, on);
        call!(self, any Always, request).map(drop)
    }

    /// Begins a decommission, and lowers the replication factor of topics for which too few brokers
    /// would remain. Returns those topics and their new replication factor.
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time. After a timeout the change
    /// may have been made; the call is safe to repeat.
    pub async fn force_decommission(
        &self,
        broker: BrokerId,
    ) -> Result<(Vec<String>, i16), AdminError> {
        let request = self
            .flag_request(broker, BrokerFlag::Decommissioning, true)
            .with_force(true);
        let response = call!(self, any Always, request)?;
        let topics = response.lowered_topics.iter().map(ToString::to_string);
        Ok((topics.collect(), response.replication_factor))
    }

    /// Begins or ends a broker's maintenance. When maintenance begins, the call returns after the
    /// broker has given up every leadership that another replica can take.
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time. After a timeout the change
    /// may have been made; the call is safe to repeat.
    pub async fn set_maintenance(&self, broker: BrokerId, on: bool) -> Result<(), AdminError> {
        let request = self.flag_request(broker, BrokerFlag::Maintenance, on);
        call!(self, any Always, request).map(drop)
    }

    fn flag_request(&self, broker: BrokerId, flag: BrokerFlag, on: bool) -> AlterBrokerFlagRequest {
        AlterBrokerFlagRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_broker(broker.get())
            .with_flag(flag.name().into())
            .with_enable(on)
    }

    /// Tells the balancer to add or remove replicas until each partition of the topic has `factor`
    /// replicas.
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time. After a timeout the change
    /// may have been made; the call is safe to repeat.
    pub async fn alter_replication_factor(
        &self,
        topic: &str,
        factor: i16,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let request = AlterReplicationFactorRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topic(topic.to_owned().into())
            .with_replication_factor(factor)
            .with_validate_only(validate_only);
        call!(self, any Always, request).map(drop)
    }

    /// Lets the balancer move the manually assigned partitions of `topics`, or of all topics if
    /// `topics` is empty.
    ///
    /// # Errors
    /// The cluster rejected the request, or no broker responded in time. After a timeout the change
    /// may have been made; the call is safe to repeat.
    pub async fn adopt_topics(&self, topics: &[String]) -> Result<(), AdminError> {
        let request = AdoptTopicsRequest::default()
            .with_timeout_ms(self.timeout_ms())
            .with_topics(topics.iter().cloned().map(Into::into).collect());
        call!(self, any Always, request).map(drop)
    }
}

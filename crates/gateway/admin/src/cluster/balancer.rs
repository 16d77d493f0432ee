//! DescribeBalancer, StartBalancer, AlterBrokerFlag, AlterReplicationFactor and AdoptTopics
//! (docs/internals/metadata.md#the-balancer).

use std::collections::BTreeSet;

use ottla_access::Resource;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, error_code, reject},
};
use ottla_metadata::{
    BalanceCommand, BrokerFlag, Command, CommandError, Image,
    balancer::{BrokerBalance, PartitionBalance, Request, Scope, Status},
};
use ottla_types::{BrokerId, TopicId};
use ottla_wire::{
    ErrorCode,
    messages::{
        AdoptTopicsRequest, AdoptTopicsResponse, AlterBrokerFlagRequest, AlterBrokerFlagResponse,
        AlterReplicationFactorRequest, AlterReplicationFactorResponse, DescribeBalancerRequest,
        DescribeBalancerResponse, StartBalancerRequest, StartBalancerResponse,
        describe_balancer_response::{BalancedBroker, BalancedPartition},
    },
};

use crate::{
    audit::audit,
    controller_call::{Call, done, execute, missing_result},
};

pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeBalancerRequest,
) -> Result<DescribeBalancerResponse, Rejection> {
    let scope = match (&request.topic, request.broker) {
        (Some(name), _) => {
            cx.authorize_item(Resource::topic(name)).map_err(denial)?;
            Scope::Topic(topic_id(&cx.image(), name)?)
        }
        (None, ..0) => Scope::Cluster,
        (None, id) => Scope::Broker(BrokerId(id)),
    };
    let status = call(cx, Request::Describe(scope), request.timeout_ms).await?;
    let image = cx.image();
    let totals = status.totals;
    let partitions = status.partitions.into_iter();
    Ok(DescribeBalancerResponse::default()
        .with_waiting(status.waiting.map(Into::into))
        .with_paused(status.is_paused)
        .with_blocked(totals.blocked.cast_signed())
        .with_moving(totals.moving.cast_signed())
        .with_planned(totals.planned.cast_signed())
        .with_copy_bytes(totals.bytes.cast_signed())
        .with_unmanaged(totals.unmanaged.cast_signed())
        .with_brokers(status.brokers.into_iter().map(broker_row).collect())
        .with_partitions(
            partitions
                .filter_map(|partition| partition_row(&image, partition))
                .filter(|row| cx.allows_item(Resource::topic(&row.topic)))
                .collect(),
        ))
}

fn broker_row(broker: BrokerBalance) -> BalancedBroker {
    let percent = broker
        .disk_percent
        .and_then(|percent| percent.try_into().ok());
    let conditions = broker
        .conditions
        .iter()
        .map(|condition| condition.name().into());
    BalancedBroker::default()
        .with_id(broker.broker_id.get())
        .with_rack(broker.rack.map(Into::into))
        .with_conditions(conditions.collect())
        .with_replicas(broker.replicas.cast_signed())
        .with_leaders(broker.leaders.cast_signed())
        .with_size_bytes(broker.bytes.cast_signed())
        .with_disk_percent(percent.unwrap_or(-1))
        .with_outlook(broker.outlook.map(Into::into))
}

fn partition_row(image: &Image, row: PartitionBalance) -> Option<BalancedPartition> {
    let ids = |ids: Vec<BrokerId>| ids.into_iter().map(BrokerId::get).collect();
    Some(
        BalancedPartition::default()
            .with_topic(image.topic_name(row.id.topic_id)?.to_owned().into())
            .with_partition(row.id.partition.get())
            .with_state(row.state.name().into())
            .with_replicas(ids(row.replicas))
            .with_target(ids(row.target))
            .with_copy_bytes(row.bytes.cast_signed())
            .with_reason(row.reason.into()),
    )
}

pub(crate) async fn start(
    cx: &RequestContext,
    request: StartBalancerRequest,
) -> Result<StartBalancerResponse, Rejection> {
    let entry = audit(cx, "start the balancer".to_owned());
    let result = call(cx, Request::Start, request.timeout_ms).await;
    entry.finish(result.as_ref().err().map(|rejection| rejection.code));
    result.map(|_| StartBalancerResponse::default())
}

pub(crate) async fn alter_flag(
    cx: &RequestContext,
    request: AlterBrokerFlagRequest,
) -> Result<AlterBrokerFlagResponse, Rejection> {
    let flag = match request.flag.parse() {
        Ok(flag @ (BrokerFlag::Maintenance | BrokerFlag::Decommissioning)) => flag,
        Ok(BrokerFlag::Lost | BrokerFlag::Cordoned) | Err(_) => {
            return reject(ErrorCode::InvalidRequest, "unknown flag");
        }
    };
    let broker_id = BrokerId(request.broker);
    let is_set = request.enable;
    let (command, response) = match (request.force, flag, is_set) {
        (false, ..) => {
            let command = BalanceCommand::SetFlag {
                broker_id,
                flag,
                is_set,
            };
            (command, AlterBrokerFlagResponse::default())
        }
        (true, BrokerFlag::Decommissioning, true) => (
            BalanceCommand::ForceDecommission(broker_id),
            lowered_topics(&cx.image(), broker_id),
        ),
        _ => {
            return reject(
                ErrorCode::InvalidRequest,
                "only a decommission can be forced",
            );
        }
    };
    submit(cx, command, request.timeout_ms, false).await?;
    Ok(response)
}

fn lowered_topics(image: &Image, broker_id: BrokerId) -> AlterBrokerFlagResponse {
    let (factor, stranded) = image.stranded_without(broker_id);
    let names = BTreeSet::from_iter(stranded.filter_map(|(id, _)| image.topic_name(id.topic_id)));
    AlterBrokerFlagResponse::default()
        .with_lowered_topics(
            names
                .into_iter()
                .map(|name| name.to_owned().into())
                .collect(),
        )
        .with_replication_factor(factor.try_into().unwrap_or(i16::MAX))
}

pub(crate) async fn alter_factor(
    cx: &RequestContext,
    request: AlterReplicationFactorRequest,
) -> Result<AlterReplicationFactorResponse, Rejection> {
    let Ok(factor) = request.replication_factor.try_into() else {
        let reason = "the replication factor is negative";
        return reject(ErrorCode::InvalidReplicationFactor, reason);
    };
    let command = BalanceCommand::SetReplicationFactor {
        topic_id: topic_id(&cx.image(), &request.topic)?,
        factor,
        validate_only: request.validate_only,
    };
    submit(cx, command, request.timeout_ms, request.validate_only).await?;
    Ok(AlterReplicationFactorResponse::default())
}

pub(crate) async fn adopt(
    cx: &RequestContext,
    request: AdoptTopicsRequest,
) -> Result<AdoptTopicsResponse, Rejection> {
    let image = cx.image();
    let named = request.topics.iter().map(|name| topic_id(&image, name));
    let mut topics: Vec<_> = named.collect::<Result<_, _>>()?;
    if topics.is_empty() {
        topics.extend(image.topics.keys());
    }
    topics.sort_unstable();
    topics.dedup();
    submit(cx, BalanceCommand::Adopt(topics), request.timeout_ms, false).await?;
    Ok(AdoptTopicsResponse::default())
}

fn topic_id(image: &Image, name: &str) -> Result<TopicId, Rejection> {
    match (image.topic(name), ottla_types::validate_topic_name(name)) {
        (Some(topic), _) => Ok(topic.topic_id),
        (None, Err(reason)) => reject(error_code::topic_name(reason), reason),
        (None, Ok(())) => reject(
            ErrorCode::UnknownTopicOrPartition,
            format!("no topic {name}"),
        ),
    }
}

async fn call(cx: &RequestContext, request: Request, timeout_ms: i32) -> Result<Status, Rejection> {
    let deadline = cx.controller_deadline(timeout_ms);
    let call = cx.broker().call_balancer(&request, deadline);
    let status = cx.call_controller(deadline, call).await;
    status.map_err(|error| Rejection::new(error_code::controller(&error), error))
}

async fn submit(
    cx: &RequestContext,
    command: BalanceCommand,
    timeout_ms: i32,
    validate_only: bool,
) -> Result<(), Rejection> {
    let call = Call {
        command: Command::Balance(command),
        items: 1,
        deadline: cx.controller_deadline(timeout_ms),
        validate_only,
    };
    let results = execute(cx, call, |outcome| {
        done(outcome).map(|()| vec![Ok::<_, CommandError>(())])
    });
    results.await.pop().unwrap_or_else(missing_result)
}

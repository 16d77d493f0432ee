//! Conversions between the balancer's calls and the messages of `proto/controller.proto`.

use ottla_metadata::balancer::{
    BrokerBalance, PartitionBalance, Request, Scope, Status, Totals, Usage,
};
use ottla_types::{BrokerEpoch, BrokerId, PartitionIndex, TopicId};

use crate::{
    controller::{
        self as proto,
        balancer_call::{Empty, Kind},
        broker_usage, topic_sizes,
    },
    convert::{self, Malformed},
};

impl From<&Request> for proto::BalancerCall {
    fn from(request: &Request) -> Self {
        let kind = match request {
            Request::Report(usage) => Kind::Report(encode_usage(usage)),
            Request::Describe(Scope::Cluster) => Kind::DescribeCluster(Empty {}),
            Request::Describe(Scope::Broker(id)) => Kind::DescribeBroker(id.get()),
            Request::Describe(Scope::Topic(id)) => {
                Kind::DescribeTopic(convert::uuid_bytes(id.uuid()))
            }
            Request::Start => Kind::Start(Empty {}),
            Request::Sizes(id) => Kind::Sizes(id.get()),
        };
        proto::BalancerCall { kind: Some(kind) }
    }
}

impl TryFrom<proto::BalancerCall> for Request {
    type Error = Malformed;

    fn try_from(call: proto::BalancerCall) -> Result<Self, Malformed> {
        Ok(match convert::required(call.kind, "kind")? {
            Kind::Report(usage) => Request::Report(decode_usage(usage)?),
            Kind::DescribeCluster(_) => Request::Describe(Scope::Cluster),
            Kind::DescribeBroker(id) => Request::Describe(Scope::Broker(broker_id(id)?)),
            Kind::DescribeTopic(id) => Request::Describe(Scope::Topic(topic_id(&id)?)),
            Kind::Start(_) => Request::Start,
            Kind::Sizes(id) => Request::Sizes(broker_id(id)?),
        })
    }
}

impl From<Status> for proto::BalancerStatus {
    fn from(status: Status) -> Self {
        let sizes = status.sizes.into_iter().map(|(id, partitions)| {
            let partitions = partitions
                .into_iter()
                .map(|(index, size_bytes)| topic_sizes::Size {
                    partition: index.get(),
                    size_bytes,
                });
            proto::TopicSizes {
                topic_id: convert::uuid_bytes(id.uuid()),
                partitions: partitions.collect(),
            }
        });
        proto::BalancerStatus {
            waiting: status.waiting,
            is_paused: status.is_paused,
            brokers: status.brokers.into_iter().map(encode_broker).collect(),
            blocked: status.totals.blocked,
            moving: status.totals.moving,
            planned: status.totals.planned,
            copy_bytes: status.totals.bytes,
            unmanaged: status.totals.unmanaged,
            partitions: status
                .partitions
                .into_iter()
                .map(encode_partition)
                .collect(),
            sizes: sizes.collect(),
        }
    }
}

impl TryFrom<proto::BalancerStatus> for Status {
    type Error = Malformed;

    fn try_from(status: proto::BalancerStatus) -> Result<Self, Malformed> {
        let sizes = convert::each(status.sizes, |topic| {
            let partitions = convert::each(topic.partitions, |size| {
                Ok((partition_index(size.partition)?, size.size_bytes))
            })?;
            Ok((topic_id(&topic.topic_id)?, partitions))
        })?;
        Ok(Status {
            waiting: status.waiting,
            is_paused: status.is_paused,
            brokers: convert::each(status.brokers, decode_broker)?,
            totals: Totals {
                blocked: status.blocked,
                moving: status.moving,
                planned: status.planned,
                bytes: status.copy_bytes,
                unmanaged: status.unmanaged,
            },
            partitions: convert::each(status.partitions, decode_partition)?,
            sizes: sizes.into_iter().collect(),
        })
    }
}

fn encode_usage(usage: &Usage) -> proto::BrokerUsage {
    let topics = usage.topics.iter().map(|(id, replicas)| {
        let replicas =
            replicas.iter().map(
                |&(index, size_bytes, bytes_per_second)| broker_usage::Replica {
                    partition: index.get(),
                    size_bytes,
                    bytes_per_second,
                },
            );
        broker_usage::Topic {
            topic_id: convert::uuid_bytes(id.uuid()),
            replicas: replicas.collect(),
        }
    });
    proto::BrokerUsage {
        broker_id: usage.broker_id.get(),
        broker_epoch: usage.broker_epoch.get(),
        total_bytes: usage.total_bytes,
        usable_bytes: usage.usable_bytes,
        closed_bytes: usage.closed_bytes,
        largest_free_bytes: usage.largest_free_bytes,
        has_failed_disk: usage.has_failed_disk,
        topics: topics.collect(),
    }
}

fn decode_usage(usage: proto::BrokerUsage) -> Result<Usage, Malformed> {
    let topics = convert::each(usage.topics, |topic| {
        let replicas = convert::each(topic.replicas, |replica| {
            let index = partition_index(replica.partition)?;
            Ok((index, replica.size_bytes, replica.bytes_per_second))
        })?;
        Ok((topic_id(&topic.topic_id)?, replicas))
    })?;
    Ok(Usage {
        broker_id: broker_id(usage.broker_id)?,
        broker_epoch: broker_epoch(usage.broker_epoch)?,
        total_bytes: usage.total_bytes,
        usable_bytes: usage.usable_bytes,
        closed_bytes: usage.closed_bytes,
        largest_free_bytes: usage.largest_free_bytes,
        has_failed_disk: usage.has_failed_disk,
        topics,
    })
}

fn encode_broker(broker: BrokerBalance) -> proto::BrokerBalance {
    proto::BrokerBalance {
        broker_id: broker.broker_id.get(),
        rack: broker.rack,
        conditions: broker.conditions.iter().map(ToString::to_string).collect(),
        replicas: broker.replicas,
        leaders: broker.leaders,
        size_bytes: broker.bytes,
        disk_percent: broker.disk_percent,
        outlook: broker.outlook,
    }
}

fn decode_broker(broker: proto::BrokerBalance) -> Result<BrokerBalance, Malformed> {
    let condition = |name: String| name.parse().map_err(|_| Malformed("conditions"));
    Ok(BrokerBalance {
        broker_id: broker_id(broker.broker_id)?,
        rack: broker.rack,
        conditions: convert::each(broker.conditions, condition)?,
        replicas: broker.replicas,
        leaders: broker.leaders,
        bytes: broker.size_bytes,
        disk_percent: broker.disk_percent,
        outlook: broker.outlook,
    })
}

fn encode_partition(row: PartitionBalance) -> proto::PartitionBalance {
    proto::PartitionBalance {
        topic_id: convert::uuid_bytes(row.id.topic_id.uuid()),
        partition: row.id.partition.get(),
        state: row.state.to_string(),
        replicas: row.replicas.into_iter().map(BrokerId::get).collect(),
        target: row.target.into_iter().map(BrokerId::get).collect(),
        copy_bytes: row.bytes,
        reason: row.reason,
    }
}

fn decode_partition(row: proto::PartitionBalance) -> Result<PartitionBalance, Malformed> {
    Ok(PartitionBalance {
        id: convert::partition_id(&row.topic_id, row.partition)?,
        state: row.state.parse().map_err(|_| Malformed("state"))?,
        replicas: convert::each(row.replicas, broker_id)?,
        target: convert::each(row.target, broker_id)?,
        bytes: row.copy_bytes,
        reason: row.reason,
    })
}

fn broker_id(field: i32) -> Result<BrokerId, Malformed> {
    BrokerId::new(field).ok_or(Malformed("broker_id"))
}

fn broker_epoch(field: i64) -> Result<BrokerEpoch, Malformed> {
    BrokerEpoch::new(field).ok_or(Malformed("broker_epoch"))
}

fn partition_index(field: i32) -> Result<PartitionIndex, Malformed> {
    PartitionIndex::new(field).ok_or(Malformed("partition"))
}

fn topic_id(field: &[u8]) -> Result<TopicId, Malformed> {
    TopicId::new(convert::uuid(field, "topic_id")?).ok_or(Malformed("topic_id"))
}

#[cfg(test)]
mod tests {
    use ottla_types::{BrokerCondition, MoveState};

    use super::*;

    #[test]
    fn every_balancer_request_survives_a_round_trip_through_protobuf() {
        let topic = topic_id(&[1; 16]).unwrap();
        let usage = Usage {
            broker_id: BrokerId(2),
            broker_epoch: BrokerEpoch::saturating(3),
            total_bytes: 4,
            usable_bytes: 5,
            closed_bytes: 6,
            largest_free_bytes: 7,
            has_failed_disk: true,
            topics: vec![(topic, vec![(PartitionIndex(8), 9, 10)])],
        };
        for request in [
            Request::Report(usage),
            Request::Describe(Scope::Cluster),
            Request::Describe(Scope::Broker(BrokerId(0))),
            Request::Describe(Scope::Topic(topic)),
            Request::Start,
            Request::Sizes(BrokerId(0)),
        ] {
            assert_eq!(proto::BalancerCall::from(&request).try_into(), Ok(request));
        }
    }

    #[test]
    fn a_balancer_status_survives_a_round_trip_through_protobuf() {
        let id = convert::partition_id(&[1; 16], 2).unwrap();
        let status = Status {
            waiting: Some("waiting".to_owned()),
            is_paused: true,
            brokers: vec![BrokerBalance {
                broker_id: BrokerId(3),
                rack: Some("rack".to_owned()),
                conditions: vec![BrokerCondition::FailedDisk],
                replicas: 4,
                leaders: 5,
                bytes: 6,
                disk_percent: Some(0),
                outlook: None,
            }],
            totals: Totals {
                blocked: 7,
                moving: 8,
                planned: 9,
                bytes: 10,
                unmanaged: 11,
            },
            partitions: vec![PartitionBalance {
                id,
                state: MoveState::Moving,
                replicas: vec![BrokerId(12)],
                target: vec![BrokerId(13)],
                bytes: 14,
                reason: "reason".to_owned(),
            }],
            sizes: [(id.topic_id, vec![(id.partition, 15)])].into(),
        };
        assert_eq!(
            proto::BalancerStatus::from(status.clone()).try_into(),
            Ok(status)
        );
    }
}

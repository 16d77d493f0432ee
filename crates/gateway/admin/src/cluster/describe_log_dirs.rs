//! DescribeLogDirs: returns this broker's log directories and the sizes of their replicas.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::{LogDirInfo, ReplicaRole, ReplicaStatus};
use ottla_gateway::{RequestContext, translate::lookup};
use ottla_metadata::Image;
use ottla_types::{PartitionId, PartitionIndex};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName,
        describe_log_dirs_response::{
            DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
        },
    },
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let image = cx.image();
    let bytes = |bytes: Option<u64>| bytes.map_or(-1, |n| i64::try_from(n).unwrap_or(i64::MAX));
    let row = |(number, dir): (usize, LogDirInfo)| {
        let row = DescribeLogDirsResult::default()
            .with_log_dir(dir.path.display().to_string().into())
            .with_is_cordoned(dir.cordoned)
            .with_total_bytes(bytes(dir.total_bytes))
            .with_usable_bytes(bytes(dir.usable_bytes));
        if dir.failed {
            row.with_error_code(ErrorCode::KafkaStorageError.code())
        } else {
            row.with_topics(topics(cx, &image, &request, number))
        }
    };
    let rows = cx
        .broker()
        .log_dirs()
        .into_iter()
        .enumerate()
        .map(row)
        .collect();
    DescribeLogDirsResponse::default().with_results(rows)
}

fn topics(
    cx: &RequestContext,
    image: &Image,
    request: &DescribeLogDirsRequest,
    log_dir: usize,
) -> Vec<DescribeLogDirsTopic> {
    let wanted: Option<BTreeSet<PartitionId>> = request.topics.as_ref().map(|topics| {
        let ids = topics.iter().flat_map(|topic| {
            let find = |index: &i32| lookup::partition_by_name(image, &topic.topic, *index).ok();
            topic.partitions.iter().filter_map(find)
        });
        ids.collect()
    });
    let mut by_topic: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for id in wanted.map_or_else(|| cx.broker().local_partitions(), Vec::from_iter) {
        // Skip partitions without a local replica, and topics that were just deleted.
        let (Some(name), Some(status), Some((current, future))) = (
            image.topic_name(id.topic_id),
            cx.broker().replica_status(id),
            cx.broker().replica_location(id),
        ) else {
            continue;
        };
        let row = partition(id.partition, &status);
        if current == log_dir {
            by_topic.entry(name).or_default().push(row);
        } else if let Some(future) = future.filter(|future| future.log_dir == log_dir) {
            let row = row
                .with_partition_size(i64::try_from(future.size_bytes).unwrap_or(i64::MAX))
                .with_offset_lag(future.offset_lag)
                .with_is_future_key(true);
            by_topic.entry(name).or_default().push(row);
        }
    }
    let rows = by_topic.into_iter().map(|(name, partitions)| {
        DescribeLogDirsTopic::default()
            .with_name(TopicName(name.to_owned().into()))
            .with_partitions(partitions)
    });
    rows.collect()
}

fn partition(index: PartitionIndex, status: &ReplicaStatus) -> DescribeLogDirsPartition {
    // A follower's offset lag is its high watermark minus its log end offset.
    let lag = match status.role {
        ReplicaRole::Leader => 0,
        ReplicaRole::Follower | ReplicaRole::Offline => {
            status.high_watermark.since(status.log_end_offset).max(0)
        }
    };
    DescribeLogDirsPartition::default()
        .with_partition_index(index.get())
        .with_partition_size(i64::try_from(status.size_bytes).unwrap_or(i64::MAX))
        .with_offset_lag(lag)
}

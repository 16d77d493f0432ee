//! Client-side helpers for the coordinator tests.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use ottla_types::PartitionIndex;

use super::cluster::GROUP;
use crate::groups::{
    CommitPartition, CommitRequest, CommitTopic, FetchOffsetsRequest, GroupError, GroupsHandle,
};

pub(super) fn commit_request(topic: &str, partition: i32, offset: i64) -> CommitRequest {
    CommitRequest {
        group_id: GROUP.to_owned(),
        generation: None,
        member_id: None,
        group_instance_id: None,
        member_epoch_supported: true,
        retention_ms: None,
        topics: vec![CommitTopic {
            name: topic.to_owned(),
            partitions: vec![CommitPartition {
                partition: PartitionIndex(partition),
                offset,
                leader_epoch: None,
                metadata: String::new(),
            }],
        }],
    }
}

/// Commits one offset for the test group without being a member.
pub(super) async fn commit(
    handle: &GroupsHandle,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<(), GroupError> {
    let response = handle
        .call(commit_request(topic, partition, offset))
        .await?;
    response[0].partitions[0].1.clone()
}

/// Fetches the test group's committed offset for one partition.
pub(super) async fn fetch(
    handle: &GroupsHandle,
    topic: &str,
    partition: i32,
) -> Result<Option<i64>, GroupError> {
    let request = FetchOffsetsRequest {
        group_id: GROUP.to_owned(),
        member: None,
        topics: Some(vec![(topic.to_owned(), vec![PartitionIndex(partition)])]),
        require_stable: true,
    };
    let response = handle.call_all(vec![request]).await.remove(0)?;
    Ok(response[0].partitions[0]
        .committed
        .as_ref()
        .map(|committed| committed.offset))
}

/// Retries a call for up to 10 s while it fails with a retriable coordinator error.
pub(super) async fn eventually<T, F: Future<Output = Result<T, GroupError>>>(
    mut send: impl FnMut() -> F,
) -> T {
    let give_up = Instant::now() + Duration::from_secs(10);
    loop {
        match send().await {
            Ok(response) => return response,
            Err(
                error @ (GroupError::NotCoordinator
                | GroupError::CoordinatorLoadInProgress
                | GroupError::CoordinatorNotAvailable),
            ) => assert!(Instant::now() < give_up, "still {error}"),
            Err(error) => panic!("{error}"),
        }
        sleep(Duration::from_millis(2)).await;
    }
}

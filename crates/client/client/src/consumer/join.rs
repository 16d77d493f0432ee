//! The JoinGroup and SyncGroup exchange, including partition assignment on the group leader.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use ottla_wire::{
    ErrorCode,
    messages::{
        GroupId, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest,
        join_group_request::JoinGroupRequestProtocol, join_group_response::JoinGroupResponseMember,
        sync_group_request::SyncGroupRequestAssignment,
    },
};

use super::{
    assignor::{Assignments, Assignor, Counts, Member},
    protocol,
};
use crate::{
    error::code,
    group::{Coordinator, GroupError},
    leaders::text,
    metadata::TopicPartition,
};

const PROTOCOL_TYPE: &str = "consumer";
/// Extra time to wait for a JoinGroup or SyncGroup response beyond the rebalance timeout.
const JOIN_GRACE: Duration = Duration::from_secs(5);
/// How long a cancelled join still waits for its member id, which LeaveGroup needs.
const MEMBER_ID_GRACE: Duration = Duration::from_secs(1);

/// The subscription and timeouts used for every join.
#[derive(Clone, Debug)]
pub(super) struct JoinConfig {
    pub(super) topics: BTreeSet<Arc<str>>,
    pub(super) assignors: Vec<Assignor>,
    pub(super) instance_id: Option<String>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) request_timeout: Duration,
}

/// The result of a successful join.
#[derive(Clone, Debug)]
pub(super) struct Joined {
    pub(super) generation: i32,
    pub(super) assignment: Vec<TopicPartition>,
    /// The partition counts that the assignment was based on, if this member is the group leader.
    pub(super) assigned_counts: Option<Counts>,
}

/// The reason a join failed.
#[derive(Clone, Debug)]
pub(super) enum JoinError {
    /// Retry the join after a backoff.
    Retry(String),
    /// Retry the join after a backoff, without the current member id.
    AsNewMember(String),
    /// A non-retriable error.
    Fatal(GroupError),
}

/// Runs JoinGroup and SyncGroup once, or until `stop` is cancelled. Returns the member id even on
/// failure, because the coordinator may have assigned one.
pub(super) fn join(
    coordinator: Coordinator,
    join_config: JoinConfig,
    member_id: String,
    owned: Vec<TopicPartition>,
    generation: i32,
    stop: CancellationToken,
) -> BoxFuture<'static, (String, Result<Joined, JoinError>)> {
    Box::pin(async move {
        let mut attempt = JoinAttempt {
            coordinator,
            join_config,
            member_id,
            stop,
        };
        let result = attempt.run(&owned, generation).await;
        (attempt.member_id, result)
    })
}

struct JoinAttempt {
    coordinator: Coordinator,
    join_config: JoinConfig,
    member_id: String,
    stop: CancellationToken,
}

impl JoinAttempt {
    async fn run(
        &mut self,
        owned: &[TopicPartition],
        generation: i32,
    ) -> Result<Joined, JoinError> {
        let subscription =
            protocol::encode_subscription(&self.join_config.topics, owned, generation)
                .map_err(|error| JoinError::Fatal(GroupError::Request(error.into())))?;
        let response = self.join_group(&subscription).await?;
        let is_leader = !response.members.is_empty() && response.leader == response.member_id;
        let (assignments, assigned_counts) = if is_leader {
            let members = members(&response)?;
            let counts = self.count_partitions(&members).await?;
            // A restarted static leader keeps the old assignment but still tracks partition counts
            // (KIP-814).
            let assignments = if response.skip_assignment {
                Assignments::new()
            } else {
                self.assignor(&response)?.assign(&members, &counts)
            };
            (assignments, Some(counts))
        } else {
            (Assignments::new(), None)
        };
        let assignment = self.sync_group(&response, &assignments).await?;
        Ok(Joined {
            generation: response.generation_id,
            assignment,
            assigned_counts,
        })
    }

    async fn join_group(&mut self, subscription: &Bytes) -> Result<JoinGroupResponse, JoinError> {
        loop {
            let join_config = &self.join_config;
            let member_id = &self.member_id;
            let group = self.coordinator.key().to_owned();
            let build = |version: i16| {
                let protocols = join_config.assignors.iter().map(|assignor| {
                    JoinGroupRequestProtocol::default()
                        .with_name(text(assignor.name()))
                        .with_metadata(subscription.clone())
                });
                let mut request = JoinGroupRequest::default()
                    .with_group_id(GroupId(text(&group)))
                    .with_session_timeout_ms(millis(join_config.session_timeout))
                    .with_member_id(text(member_id))
                    .with_protocol_type(text(PROTOCOL_TYPE))
                    .with_protocols(protocols.collect());
                request.rebalance_timeout_ms = millis(join_config.rebalance_timeout);
                if version >= 5 {
                    request.group_instance_id = join_config.instance_id.as_deref().map(text);
                }
                request
            };
            let wait = join_config
                .request_timeout
                .max(join_config.rebalance_timeout + JOIN_GRACE);
            let call = self.coordinator.call_join(Instant::now() + wait, build);
            let response = tokio::select! {
                response = call => response.map_err(retry)?,
                () = self.stopped() => return Err(JoinError::Retry(STOPPED.to_owned())),
            };
            match code(response.error_code) {
                ErrorCode::None => {
                    self.member_id = response.member_id.to_string();
                    return Ok(response);
                }
                // Rejoin with the member id that the coordinator assigned (KIP-394).
                ErrorCode::MemberIdRequired => self.member_id = response.member_id.to_string(),
                error => return Err(self.rejected(error)),
            }
        }
    }

    async fn stopped(&self) {
        self.stop.cancelled().await;
        if self.member_id.is_empty() && self.join_config.instance_id.is_none() {
            sleep(MEMBER_ID_GRACE).await;
        }
    }

    fn rejected(&self, error: ErrorCode) -> JoinError {
        if error.is_retriable() {
            self.coordinator.forget();
            return JoinError::Retry(error.to_string());
        }
        match error {
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => {
                JoinError::Retry(error.to_string())
            }
            ErrorCode::UnknownMemberId => JoinError::AsNewMember(error.to_string()),
            _ => JoinError::Fatal(GroupError::Rejected(error)),
        }
    }

    /// Returns the assignor that the coordinator selected.
    fn assignor(&self, response: &JoinGroupResponse) -> Result<&Assignor, JoinError> {
        let chosen = response.protocol_name.as_deref().unwrap_or_default();
        let mut offered = self.join_config.assignors.iter();
        offered
            .find(|assignor| assignor.name() == chosen)
            .ok_or_else(|| {
                let error = ErrorCode::InconsistentGroupProtocol;
                JoinError::Fatal(GroupError::Rejected(error))
            })
    }

    /// Returns the partition count of every topic that any member subscribes to, or 0 for a missing
    /// topic. The group leader rejoins when a count changes.
    async fn count_partitions(&self, members: &[Member]) -> Result<Counts, JoinError> {
        let topics = members.iter().flat_map(|member| member.topics.clone());
        let topics: BTreeSet<Arc<str>> = topics.collect();
        let cluster = self.coordinator.cluster();
        cluster.want(|wanted| wanted.topics.extend(topics.iter().cloned()));
        let deadline = Instant::now() + self.join_config.request_timeout;
        let refreshed = cluster.refresh(deadline).await;
        refreshed.map_err(|error| JoinError::Retry(error.to_string()))?;
        let metadata = cluster.metadata();
        let counted = topics.into_iter().filter_map(|name| {
            let topic = metadata.topic(&name);
            let count = topic.map_or(0, |topic| topic.partitions.len());
            Some((name, i32::try_from(count).ok()?))
        });
        Ok(counted.collect())
    }

    async fn sync_group(
        &self,
        joined: &JoinGroupResponse,
        assignments: &Assignments,
    ) -> Result<Vec<TopicPartition>, JoinError> {
        let mut rows = Vec::new();
        for (member, partitions) in assignments {
            let bytes = protocol::encode_assignment(partitions)
                .map_err(|error| JoinError::Fatal(GroupError::Request(error.into())))?;
            let row = SyncGroupRequestAssignment::default()
                .with_member_id(text(member))
                .with_assignment(bytes);
            rows.push(row);
        }
        let build = |version: i16| {
            let mut request = SyncGroupRequest::default()
                .with_group_id(GroupId(text(self.coordinator.key())))
                .with_generation_id(joined.generation_id)
                .with_member_id(text(&self.member_id))
                .with_assignments(rows);
            if version >= 3 {
                request.group_instance_id = self.join_config.instance_id.as_deref().map(text);
            }
            if version >= 5 {
                request.protocol_type = Some(text(PROTOCOL_TYPE));
                request.protocol_name.clone_from(&joined.protocol_name);
            }
            request
        };
        let wait = self
            .join_config
            .request_timeout
            .max(self.join_config.rebalance_timeout + JOIN_GRACE);
        let deadline = Instant::now() + wait;
        let response = tokio::select! {
            response = self.coordinator.call_join(deadline, build) => response.map_err(retry)?,
            () = self.stopped() => return Err(JoinError::Retry(STOPPED.to_owned())),
        };
        match code(response.error_code) {
            ErrorCode::None => protocol::decode_assignment(response.assignment)
                .map_err(|error| JoinError::Fatal(GroupError::Request(error.into()))),
            error => Err(self.rejected(error)),
        }
    }
}

const STOPPED: &str = "the subscription has ended";

/// Decodes the member subscriptions in the group leader's JoinGroup response.
fn members(response: &JoinGroupResponse) -> Result<Vec<Member>, JoinError> {
    let member = |member: &JoinGroupResponseMember| {
        let subscription = protocol::decode_subscription(member.metadata.clone())
            .map_err(|error| JoinError::Fatal(GroupError::Request(error.into())))?;
        Ok(Member {
            id: member.member_id.to_string(),
            instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
            topics: subscription.topics,
            owned: subscription.owned,
            generation: subscription.generation,
        })
    };
    response.members.iter().map(member).collect()
}

fn retry(error: GroupError) -> JoinError {
    match error {
        GroupError::TimedOut(last) => JoinError::Retry(last.unwrap_or_default()),
        GroupError::Request(error) if error.is_retriable() => JoinError::Retry(error.to_string()),
        GroupError::Rejected(code) if code.is_retriable() => JoinError::Retry(code.to_string()),
        error @ (GroupError::Request(_) | GroupError::Rejected(_)) => JoinError::Fatal(error),
    }
}

fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

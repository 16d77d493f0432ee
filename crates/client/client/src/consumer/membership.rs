//! The consumer's group membership state.

use std::{collections::BTreeSet, sync::Arc};

use tokio::{task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use ottla_types::Backoff;

use super::{
    assignor::Counts,
    config::ConsumerConfig,
    heartbeat::{HeartbeatConfig, HeartbeatState, HeartbeatTask, MemberStatus},
    join::{JoinConfig, Joined},
};
use crate::{
    group::{Committer, Coordinator},
    metadata::{Metadata, TopicPartition},
};

/// The stage of the consumer's group membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The consumer needs to join or rejoin the group.
    Outside,
    /// A JoinGroup or SyncGroup request is in flight.
    Joining,
    /// The consumer is a member of the current generation.
    Member,
    /// Another process uses the same `group.instance.id`. The consumer does not rejoin until it
    /// subscribes again.
    Fenced,
}

pub(super) struct Membership {
    pub(super) coordinator: Coordinator,
    pub(super) join_config: JoinConfig,
    pub(super) stage: Stage,
    pub(super) member_id: String,
    pub(super) generation: i32,
    pub(super) heartbeat_state: Arc<HeartbeatState>,
    /// Partitions to revoke before the next join.
    pub(super) revoking: BTreeSet<TopicPartition>,
    /// The earliest time for the next join attempt.
    pub(super) not_before: Option<Instant>,
    pub(super) backoff: Backoff,
    /// The current or most recent join task.
    pub(super) joining: Option<JoinHandle<()>>,
    assigned_counts: Option<Counts>,
    /// Cancels the heartbeat task of the current or most recent generation.
    heartbeat: Option<CancellationToken>,
    /// Cancels the pending join and the heartbeat task that it will start.
    next_heartbeat: Option<CancellationToken>,
    timing: HeartbeatConfig,
}

impl Membership {
    pub(super) fn new(
        coordinator: Coordinator,
        config: &ConsumerConfig,
        topics: BTreeSet<Arc<str>>,
    ) -> Membership {
        Membership {
            join_config: JoinConfig {
                topics,
                assignors: config.assignors.clone(),
                instance_id: config.group_instance_id.clone(),
                session_timeout: config.session_timeout,
                rebalance_timeout: config.max_poll_interval,
                request_timeout: config.client.request_timeout,
            },
            coordinator,
            stage: Stage::Outside,
            member_id: String::new(),
            generation: -1,
            heartbeat_state: Arc::new(HeartbeatState::new()),
            revoking: BTreeSet::new(),
            not_before: None,
            backoff: Backoff::new(config.client.retry_backoff, config.client.retry_backoff_max),
            joining: None,
            assigned_counts: None,
            heartbeat: None,
            next_heartbeat: None,
            timing: HeartbeatConfig {
                interval: config.heartbeat_interval,
                session_timeout: config.session_timeout,
                max_poll_interval: config.max_poll_interval,
            },
        }
    }

    /// Returns whether rebalances are cooperative, that is, whether all configured assignors are.
    pub(super) fn is_cooperative(&self) -> bool {
        self.join_config
            .assignors
            .iter()
            .all(|assignor| assignor.is_cooperative())
    }

    pub(super) fn committer(&self) -> Committer {
        Committer {
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            instance_id: self.join_config.instance_id.clone(),
        }
    }

    /// Prepares the heartbeat task for the next generation. If the member still owns partitions,
    /// the old task keeps running during the join, to detect that they were lost.
    pub(super) fn prepare_heartbeat(&mut self, holds_partitions: bool) -> HeartbeatTask {
        if !holds_partitions {
            self.stop_heartbeats();
        }
        let stop = self.coordinator.cluster().shutdown().child_token();
        self.next_heartbeat = Some(stop.clone());
        HeartbeatTask {
            coordinator: self.coordinator.clone(),
            heartbeat_state: Arc::clone(&self.heartbeat_state),
            timing: self.timing,
            instance_id: self.join_config.instance_id.clone(),
            stop,
            last: self.heartbeat.clone(),
        }
    }

    /// Applies a successful join. The new generation's heartbeat task is already running.
    pub(super) fn enter(&mut self, joined: &Joined) {
        self.stage = Stage::Member;
        self.heartbeat = self.next_heartbeat.take();
        self.generation = joined.generation;
        self.assigned_counts.clone_from(&joined.assigned_counts);
        self.backoff.reset();
        self.not_before = None;
    }

    /// Resets the state after losing group membership. Set `reset_member_id` if the member id is no
    /// longer valid.
    pub(super) fn lose(&mut self, reset_member_id: bool) {
        self.stop_heartbeats();
        self.stage = Stage::Outside;
        self.generation = -1;
        self.revoking.clear();
        self.heartbeat_state.set(MemberStatus::Member);
        if reset_member_id {
            self.member_id.clear();
        }
    }

    pub(super) fn stop_heartbeats(&mut self) {
        let heartbeats = [self.heartbeat.take(), self.next_heartbeat.take()];
        for heartbeat in heartbeats.into_iter().flatten() {
            heartbeat.cancel();
        }
    }

    /// Returns whether this member is the group leader and a partition count has changed since it
    /// computed the assignment.
    pub(super) fn partition_counts_changed(&self, metadata: &Metadata) -> bool {
        let Some(assigned_counts) = &self.assigned_counts else {
            return false;
        };
        let count = |topic: &Arc<str>| {
            let topic = metadata.topic(topic)?;
            i32::try_from(topic.partitions.len()).ok()
        };
        self.stage == Stage::Member
            && self
                .join_config
                .topics
                .iter()
                .chain(assigned_counts.keys())
                .any(|topic| {
                    count(topic).is_some_and(|count| assigned_counts.get(topic) != Some(&count))
                })
    }
}

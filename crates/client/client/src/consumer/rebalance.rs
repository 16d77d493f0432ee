//! Rebalance handling. One poll reports partitions as revoked, and the next poll releases them.

use std::collections::BTreeSet;

use tokio::time::Instant;

use ottla_wire::ErrorCode;

use super::{
    Consumer, Event,
    heartbeat::MemberStatus,
    join::{self, JoinError, Joined},
    leave::leave,
    membership::Stage,
    partition::{PartitionState, Phase},
    record::{ConsumerError, RebalanceEvent},
};
use crate::{
    group::{Committer, GroupError},
    metadata::TopicPartition,
};

impl Consumer {
    /// Releases the partitions that the previous poll reported as revoked.
    pub(super) fn complete_revocation(&mut self) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        if membership.revoking.is_empty() {
            return;
        }
        for partition in std::mem::take(&mut membership.revoking) {
            self.partitions.remove(&partition);
        }
        // Rejoin, so that the revoked partitions can be assigned to other members.
        if membership.stage == Stage::Member {
            membership.stage = Stage::Outside;
        }
    }

    /// Applies join and heartbeat results, and starts a join if one is needed.
    pub(super) async fn update_membership(&mut self) -> Result<(), ConsumerError> {
        if let Some(joined) = self.joined.clone() {
            self.enter(&joined).await;
            self.joined = None;
        }
        let metadata = self.cluster.metadata();
        let Some(membership) = &mut self.membership else {
            return Ok(());
        };
        if !membership.revoking.is_empty() {
            return Ok(());
        }
        let is_member = membership.stage == Stage::Member;
        match membership.heartbeat_state.status() {
            MemberStatus::Member if membership.partition_counts_changed(&metadata) => {
                self.begin_rebalance().await;
            }
            MemberStatus::Rebalancing if is_member => self.begin_rebalance().await,
            // Ignore ILLEGAL_GENERATION during a join, when the old generation is expected to end.
            MemberStatus::Lost { reset_member_id } if is_member || reset_member_id => {
                self.lose(reset_member_id)
            }
            MemberStatus::Member | MemberStatus::Rebalancing | MemberStatus::Lost { .. } => {}
            MemberStatus::Fenced(code) => {
                self.lose(true);
                self.stop_joining_if_fenced(code);
                return Err(GroupError::Rejected(code).into());
            }
        }
        self.join(Instant::now());
        Ok(())
    }

    /// Starts a rebalance. Eager members revoke all partitions first; cooperative members keep
    /// theirs.
    async fn begin_rebalance(&mut self) {
        let is_cooperative = self.membership.as_ref().is_some_and(|m| m.is_cooperative());
        if is_cooperative || self.partitions.is_empty() {
            if let Some(membership) = &mut self.membership {
                membership.stage = Stage::Outside;
            }
            return;
        }
        let all: BTreeSet<TopicPartition> = self.partitions.keys().cloned().collect();
        self.announce_revoked(all).await;
        if let Some(membership) = &mut self.membership {
            membership.stage = Stage::Outside;
        }
    }

    /// Auto-commits if enabled and queues a `Revoked` event. The application can still commit until
    /// its next poll.
    async fn announce_revoked(&mut self, revoking: BTreeSet<TopicPartition>) {
        for partition in &revoking {
            if let Some(state) = self.partitions.get_mut(partition) {
                state.is_revoking = true;
            }
        }
        if self.config.auto_commit.is_some() {
            let deadline = Instant::now() + self.config.client.request_timeout.min(COMMIT_MAX);
            if let Err(error) = self.commit_until(deadline).await {
                tracing::debug!(%error, "offsets were not committed before the rebalance");
            }
        }
        let revoked = revoking.iter().cloned().collect();
        self.rebalances.push_back(RebalanceEvent::Revoked(revoked));
        if let Some(membership) = &mut self.membership {
            membership.revoking = revoking;
        }
    }

    /// Drops all partitions after losing group membership. Other members may already own them.
    fn lose(&mut self, reset_member_id: bool) {
        let lost: Vec<TopicPartition> = self.partitions.keys().cloned().collect();
        self.partitions.clear();
        if let Some(membership) = &mut self.membership {
            if membership.stage == Stage::Joining {
                self.subscription_number += 1; // Discard the result of the pending join.
            }
            membership.lose(reset_member_id);
        }
        if !lost.is_empty() {
            self.rebalances.push_back(RebalanceEvent::Lost(lost));
        }
    }

    /// Stops rejoining after FENCED_INSTANCE_ID, or two processes would keep fencing each other.
    fn stop_joining_if_fenced(&mut self, code: ErrorCode) {
        if let Some(membership) = &mut self.membership
            && code == ErrorCode::FencedInstanceId
        {
            membership.stage = Stage::Fenced;
        }
    }

    fn join(&mut self, now: Instant) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        let waits = membership
            .not_before
            .is_some_and(|not_before| now < not_before);
        if membership.stage != Stage::Outside || waits || !membership.revoking.is_empty() {
            return;
        }
        membership.stage = Stage::Joining;
        let heartbeat = membership.prepare_heartbeat(!self.partitions.is_empty());
        let attempt = join::join(
            membership.coordinator.clone(),
            membership.join_config.clone(),
            membership.member_id.clone(),
            self.partitions.keys().cloned().collect(),
            membership.generation,
            heartbeat.stop.clone(),
        );
        let subscription = self.subscription_number;
        let timeout = self.config.client.request_timeout;
        let report = self.report.clone();
        let joining = self.spawn_task(async move {
            let (member_id, result) = attempt.await;
            if heartbeat.stop.is_cancelled() {
                // The join was cancelled. Leave the group, so that it does not wait for this
                // member.
                let member = stale(member_id, heartbeat.instance_id);
                let deadline = Instant::now() + timeout;
                return leave(&heartbeat.coordinator, &member, deadline).await;
            }
            if let Ok(joined) = &result {
                heartbeat.start(member_id.clone(), joined.generation);
            }
            let event = Event::Joined {
                subscription,
                member_id,
                result,
            };
            let _ = report.send(event).await;
        });
        if let Some(membership) = &mut self.membership {
            membership.joining = Some(joining);
        }
    }

    /// Cancels a pending join and waits for its task, which leaves the group if it had already
    /// joined.
    pub(super) async fn cancel_join(&mut self, deadline: Instant) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        membership.stop_heartbeats();
        let Some(mut joining) = membership.joining.take() else {
            return;
        };
        loop {
            tokio::select! {
                _ = &mut joining => break,
                // Keep draining events, because the join task may be blocked on a full channel.
                event = self.events.recv() => if let Some(event) = event { self.on_event(event) },
                () = tokio::time::sleep_until(deadline) => break,
            }
        }
        self.drain_events();
    }

    pub(super) fn on_joined(
        &mut self,
        subscription: u64,
        member_id: String,
        result: Result<Joined, JoinError>,
    ) {
        if subscription != self.subscription_number {
            // This join belongs to an earlier subscription, so remove its member from the group.
            if let Some(coordinator) = self.coordinator.clone() {
                let member = stale(member_id, self.config.group_instance_id.clone());
                let deadline = Instant::now() + self.config.client.request_timeout;
                self.spawn_task(async move {
                    leave(&coordinator, &member, deadline).await;
                });
            }
            return;
        }
        let Some(membership) = &mut self.membership else {
            return;
        };
        membership.member_id = member_id;
        let pause = |membership: &mut super::membership::Membership| {
            membership.stage = Stage::Outside;
            membership.not_before =
                Some(Instant::now() + membership.backoff.next_jittered(rand::random()));
        };
        match result {
            Ok(joined) => self.joined = Some(joined),
            Err(JoinError::Retry(reason)) => {
                tracing::debug!(%reason, "join again");
                pause(membership);
            }
            Err(JoinError::AsNewMember(reason)) => {
                tracing::debug!(%reason, "join as a new member");
                pause(membership);
                self.lose(true);
            }
            Err(JoinError::Fatal(error)) => {
                pause(membership);
                if let GroupError::Rejected(code @ ErrorCode::FencedInstanceId) = error {
                    self.lose(true);
                    self.stop_joining_if_fenced(code);
                } else {
                    self.lose(false);
                }
                self.errors.push(error.into());
            }
        }
    }

    /// Applies the assignment of a new generation.
    async fn enter(&mut self, joined: &Joined) {
        let Some(membership) = &mut self.membership else {
            return;
        };
        if membership.stage == Stage::Joining {
            membership.enter(joined);
        }
        let new: BTreeSet<TopicPartition> = joined.assignment.iter().cloned().collect();
        let topics = new.iter().map(|partition| partition.topic.clone());
        self.cluster.want(|wanted| wanted.topics.extend(topics));
        self.cluster.request_refresh();
        let old: BTreeSet<TopicPartition> = self.partitions.keys().cloned().collect();
        let added: Vec<TopicPartition> = new.difference(&old).cloned().collect();
        let revoked: BTreeSet<TopicPartition> = old.difference(&new).cloned().collect();
        for partition in &added {
            let state = PartitionState::new(Phase::NeedsCommitted, self.generations.next());
            self.partitions.insert(partition.clone(), state);
        }
        if !added.is_empty() {
            self.rebalances.push_back(RebalanceEvent::Assigned(added));
        }
        if !revoked.is_empty() {
            self.announce_revoked(revoked).await;
        }
    }
}

/// Returns the identity for a LeaveGroup request after an abandoned join.
fn stale(member_id: String, instance_id: Option<String>) -> Committer {
    Committer {
        member_id,
        instance_id,
        ..Committer::non_member()
    }
}

/// Timeout for the auto-commit before a revocation, which delays the whole group's rebalance.
const COMMIT_MAX: std::time::Duration = std::time::Duration::from_secs(5);

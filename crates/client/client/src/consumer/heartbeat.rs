//! The background task that sends group heartbeats and reports rebalances and lost membership.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use ottla_wire::{
    ErrorCode,
    messages::{GroupId, HeartbeatRequest},
};

use super::leave::leave;
use crate::{
    cluster::ConnectionKind,
    error::code,
    group::{Committer, Coordinator},
    leaders::text,
};

/// The member's status according to the latest heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberStatus {
    /// The member is in a stable group.
    #[default]
    Member,
    /// The group is rebalancing.
    Rebalancing,
    /// The member is no longer in the current generation and must rejoin.
    Lost {
        /// Whether the member id is invalid, so that the member must rejoin without it.
        reset_member_id: bool,
    },
    /// A fatal heartbeat error, such as another process using the same `group.instance.id`.
    Fenced(ErrorCode),
}

/// State shared between the consumer and its heartbeat task.
#[derive(Debug)]
pub(super) struct HeartbeatState {
    status: Mutex<MemberStatus>,
    pub(super) changed: Notify,
    last_poll: Mutex<Instant>,
}

impl HeartbeatState {
    pub(super) fn new() -> HeartbeatState {
        HeartbeatState {
            status: Mutex::default(),
            changed: Notify::new(),
            last_poll: Mutex::new(Instant::now()),
        }
    }

    pub(super) fn polled(&self) {
        *self.last_poll.lock() = Instant::now();
    }

    pub(super) fn status(&self) -> MemberStatus {
        *self.status.lock()
    }

    pub(super) fn set(&self, status: MemberStatus) {
        *self.status.lock() = status;
        self.changed.notify_one();
    }

    /// Publishes a heartbeat result, unless the task was cancelled and the result is stale.
    fn report(&self, stop: &CancellationToken, status: MemberStatus) {
        let mut current = self.status.lock();
        if !stop.is_cancelled() {
            *current = status;
            self.changed.notify_one();
        }
    }
}

/// The heartbeat interval and membership timeouts.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeartbeatConfig {
    pub(super) interval: Duration,
    pub(super) session_timeout: Duration,
    pub(super) max_poll_interval: Duration,
}

/// A heartbeat task that is ready to start. It starts as soon as the join completes, without
/// waiting for the next poll.
pub(super) struct HeartbeatTask {
    pub(super) coordinator: Coordinator,
    pub(super) heartbeat_state: Arc<HeartbeatState>,
    pub(super) timing: HeartbeatConfig,
    pub(super) instance_id: Option<String>,
    pub(super) stop: CancellationToken,
    /// Cancels the previous generation's heartbeat task, which keeps running until the new task
    /// starts.
    pub(super) last: Option<CancellationToken>,
}

impl HeartbeatTask {
    /// Starts sending heartbeats for the given generation.
    pub(super) fn start(self, member_id: String, generation_id: i32) {
        // Cancel the previous generation's task first, so that it cannot overwrite the new status.
        if let Some(last) = &self.last {
            last.cancel();
        }
        self.heartbeat_state.set(MemberStatus::Member);
        let member = Committer {
            generation_id,
            member_id,
            instance_id: self.instance_id,
        };
        let tasks = self.coordinator.cluster().tasks().clone();
        tasks.spawn(run(
            self.coordinator,
            member,
            self.heartbeat_state,
            self.timing,
            self.stop,
        ));
    }
}

/// Sends heartbeats until the task is cancelled or the membership ends.
async fn run(
    coordinator: Coordinator,
    member: Committer,
    heartbeat_state: Arc<HeartbeatState>,
    timing: HeartbeatConfig,
    stop: CancellationToken,
) {
    const EVICTED: MemberStatus = MemberStatus::Lost {
        reset_member_id: true,
    };
    let mut last_success = Instant::now();
    let mut pause = timing.interval;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
        let now = Instant::now();
        let polled = *heartbeat_state.last_poll.lock();
        if now.duration_since(polled) > timing.max_poll_interval {
            tracing::warn!(
                group = coordinator.key(),
                "max poll interval exceeded, leaving the group"
            );
            leave(&coordinator, &member, now + timing.interval).await;
            return heartbeat_state.report(&stop, EVICTED);
        }
        if now.duration_since(last_success) > timing.session_timeout {
            return heartbeat_state.report(&stop, EVICTED);
        }
        let deadline = now + timing.session_timeout / 3;
        let build = |version: i16| {
            let mut request = HeartbeatRequest::default()
                .with_group_id(GroupId(text(coordinator.key())))
                .with_generation_id(member.generation_id)
                .with_member_id(text(&member.member_id));
            if version >= 3 {
                request.group_instance_id = member.instance_id.as_deref().map(text);
            }
            request
        };
        let response = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            response = coordinator.call_once(ConnectionKind::Control, deadline, build) => response,
        };
        pause = timing.interval;
        match response.map(|response| code(response.error_code)) {
            Ok(ErrorCode::None) => last_success = Instant::now(),
            Ok(ErrorCode::RebalanceInProgress) => {
                last_success = Instant::now();
                heartbeat_state.report(&stop, MemberStatus::Rebalancing);
            }
            // The member is still known, and its pending join may have advanced the generation.
            // Keep sending heartbeats, which are the only liveness check until the join completes.
            Ok(ErrorCode::IllegalGeneration) => {
                last_success = Instant::now();
                heartbeat_state.report(
                    &stop,
                    MemberStatus::Lost {
                        reset_member_id: false,
                    },
                );
            }
            Ok(error @ ErrorCode::UnknownMemberId) => {
                tracing::debug!(group = coordinator.key(), %error, "membership lost");
                return heartbeat_state.report(&stop, EVICTED);
            }
            Ok(error) if error.is_retriable() => {
                coordinator.forget();
                pause = RETRY.min(timing.interval);
            }
            Ok(error) => return heartbeat_state.report(&stop, MemberStatus::Fenced(error)),
            Err(error) => {
                tracing::debug!(group = coordinator.key(), %error, "heartbeat failed");
                pause = RETRY.min(timing.interval);
            }
        }
    }
}

/// Delay before retrying a heartbeat that did not reach the coordinator.
const RETRY: Duration = Duration::from_millis(100);

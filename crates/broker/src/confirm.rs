//! Whether this broker still leads a partition, for answers that grant something (C-12).

use std::{
    future::Future,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::{
    sync::{Mutex, oneshot},
    time::{Instant, timeout_at},
};

use ottla_metadata::Command;
use ottla_types::{LeaderEpoch, PartitionId};

use crate::{
    api::ProduceError,
    handle::BrokerHandle,
    mailbox::{Confirmation, Input},
};

/// How long a confirmation may take. Within it a dead member of the ISR has been fenced.
pub const CONFIRMATION_WAIT: Duration = Duration::from_secs(5);

/// How long the in-sync replicas are asked before the controller is.
pub const ROUND_WAIT: Duration = Duration::from_secs(1);

/// What the controllers were asked, for everybody who asks at the same time: one command answers
/// all who had asked before it was sent.
#[derive(Default)]
pub(crate) struct ControllerRounds {
    /// Commands sent.
    begun: AtomicU64,
    /// The last one that was answered, and the index at which it was committed.
    last: Mutex<Option<(u64, u64)>>,
}

impl ControllerRounds {
    /// An index that was committed after the call; `None` if none was by the deadline.
    async fn index<F>(&self, deadline: Instant, send: impl FnOnce() -> F) -> Option<u64>
    where
        F: Future<Output = Option<u64>>,
    {
        let before = self.begun.load(Ordering::SeqCst);
        // One at a time: whoever waits here finds a command that was sent after it came.
        let mut last = timeout_at(deadline, self.last.lock()).await.ok()?;
        if let Some((round, index)) = *last
            && round > before
        {
            return Some(index);
        }
        let round = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let index = send().await?;
        *last = Some((round, index));
        Some(index)
    }
}

/// A command that changes nothing: an image that includes it says who led afterwards.
pub(crate) fn nothing() -> Command {
    Command::AlterConfigs {
        alterations: Vec::new(),
        validate_only: true,
    }
}

impl BrokerHandle {
    /// True if this broker led the partition in `leader_epoch` at some instant after the call: then
    /// nothing was committed in a later epoch before it. False if it did not, or if nobody who
    /// knows has said so before the deadline.
    pub async fn confirm_leadership(
        &self,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        deadline: Instant,
    ) -> bool {
        let (reply, answer) = oneshot::channel();
        self.shared.router.of(id).post(Input::Confirm {
            id,
            leader_epoch,
            reply,
        });
        let round = deadline.min(Instant::now() + ROUND_WAIT);
        match timeout_at(round, answer).await {
            Ok(Ok(Confirmation::Leads)) => true,
            // A member that answers nothing, and lacks nothing, may stay in the ISR for long.
            Ok(Ok(Confirmation::AskController)) | Err(_) => {
                self.confirm_with_controller(id, leader_epoch, deadline)
                    .await
            }
            // A shard that has ended, or that has no such partition, drops the question.
            Ok(Ok(Confirmation::NotLeader) | Err(_)) => false,
        }
    }

    /// What to tell a producer whose sequence has a gap in a log led here. It ends the producer for good,
    /// so it is told only once the leadership has been confirmed: what is missing may be in the log of a
    /// later leader (P-8, P-29).
    pub async fn confirm_gap(&self, id: PartitionId) -> ProduceError {
        let deadline = Instant::now() + CONFIRMATION_WAIT;
        if let Ok(view) = self.led_view(id, None)
            && self
                .confirm_leadership(id, view.leader_epoch, deadline)
                .await
        {
            ProduceError::OutOfOrderSequence
        } else {
            ProduceError::NotLeader { leader: None }
        }
    }

    /// An image that includes a command committed after the call says who leads.
    async fn confirm_with_controller(
        &self,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        deadline: Instant,
    ) -> bool {
        let send = || async {
            let answer = self.execute(nothing(), deadline).await;
            answer.ok().map(|(index, _)| index)
        };
        let rounds = &self.shared.controller_rounds;
        let Some(index) = rounds.index(deadline, send).await else {
            return false;
        };
        self.wait_for_image(index, deadline).await
            && self.image().partition(id).is_some_and(|record| {
                record.leader == Some(self.broker_id()) && record.leader_epoch == leader_epoch
            })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::join_all;
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn whoever_asks_during_a_round_shares_the_next_one() {
        let rounds = ControllerRounds::default();
        let (sent, go) = (AtomicU64::new(0), Arc::new(Notify::new()));
        let deadline = Instant::now() + Duration::from_secs(5);
        let ask = || {
            let (sent, go) = (&sent, Arc::clone(&go));
            rounds.index(deadline, move || async move {
                let number = sent.fetch_add(1, Ordering::SeqCst) + 1;
                go.notified().await;
                Some(number)
            })
        };
        let first = ask();
        tokio::pin!(first);
        assert!(futures::poll!(first.as_mut()).is_pending());
        let late = join_all((0..50).map(|_| ask()));
        tokio::pin!(late);
        assert!(futures::poll!(late.as_mut()).is_pending());
        go.notify_one();
        assert_eq!(first.await, Some(1));
        go.notify_one();
        // The first was sent before they asked: it says nothing of what they want to know.
        assert_eq!(late.await, vec![Some(2); 50]);
    }

    #[tokio::test]
    async fn nobody_waits_beyond_the_deadline_for_another() {
        let rounds = ControllerRounds::default();
        let stuck = rounds.index(Instant::now() + Duration::from_secs(60), || async {
            std::future::pending().await
        });
        tokio::pin!(stuck);
        assert!(futures::poll!(stuck.as_mut()).is_pending());
        let deadline = Instant::now() + Duration::from_millis(50);
        assert_eq!(rounds.index(deadline, || async { Some(7) }).await, None);
    }
}

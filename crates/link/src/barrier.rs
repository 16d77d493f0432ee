//! Shares one barrier command among concurrent callers.
//!
//! A caller may only use a barrier that was sent after its call began.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use crate::api::ControllerError;

#[derive(Default)]
pub(crate) struct Barriers {
    /// The number of barriers sent so far.
    sent: AtomicU64,
    /// The sequence number and commit index of the last committed barrier. The lock is held while
    /// a barrier is in flight.
    last: Mutex<(u64, u64)>,
}

impl Barriers {
    /// Returns a metadata index that was committed after this call began. Runs `commit` only if
    /// no other caller's barrier qualifies.
    pub(crate) async fn index(
        &self,
        deadline: Instant,
        commit: impl Future<Output = Result<u64, ControllerError>>,
    ) -> Result<u64, ControllerError> {
        let sent_before = self.sent.load(Ordering::SeqCst);
        let last = timeout_at(deadline, self.last.lock()).await;
        let mut last = last.map_err(|_| ControllerError::TimedOut)?;
        if last.0 <= sent_before {
            let sequence = self.sent.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (sequence, commit.await?);
        }
        Ok(last.1)
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin, time::Duration};

    use futures::{future::join_all, poll};
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn callers_that_arrive_during_a_barrier_share_the_next_one() {
        let (barriers, sent, commit) = (Barriers::default(), AtomicU64::new(0), Notify::new());
        let deadline = Instant::now() + Duration::from_secs(5);
        let call = || {
            barriers.index(deadline, async {
                let index = sent.fetch_add(1, Ordering::SeqCst) + 1;
                commit.notified().await;
                Ok(index)
            })
        };
        let mut first = pin!(call());
        assert!(poll!(first.as_mut()).is_pending());
        let mut late = pin!(join_all((0..50).map(|_| call())));
        assert!(poll!(late.as_mut()).is_pending());
        commit.notify_one();
        assert_eq!(first.await, Ok(1));
        commit.notify_one();
        assert_eq!(late.await, vec![Ok(2); 50]);
    }

    #[tokio::test]
    async fn a_stuck_barrier_does_not_hold_other_callers_past_their_deadline() {
        let barriers = Barriers::default();
        let mut stuck = pin!(barriers.index(Instant::now() + Duration::from_secs(60), pending()));
        assert!(poll!(stuck.as_mut()).is_pending());
        let deadline = Instant::now() + Duration::from_millis(50);
        assert_eq!(
            barriers.index(deadline, async { Ok(7) }).await,
            Err(ControllerError::TimedOut)
        );
    }
}

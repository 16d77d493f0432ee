//! Shares one barrier command among concurrent callers.
//!
//! A caller may only use a barrier that was sent after its call began.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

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

        commit: impl Future<Output = Result<u64, ControllerError>>,
    ) -> Result<u64, ControllerError> {
        let sent_before = self.sent.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.0 <= sent_before {
            let sequence = self.sent.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (sequence, commit.await?);
        }
        Ok(last.1)
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use futures::{future::join_all, poll};
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn callers_that_arrive_during_a_barrier_share_the_next_one() {
        let barriers = Barriers::default();
        let sent = AtomicU64::new(0);
        let commit = Notify::new();

        let call = || {
            barriers.index(async {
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
    async fn a_cancelled_barrier_lets_the_next_caller_send_its_own() {
        let barriers = Barriers::default();
        let mut stuck = Box::pin(barriers.index(pending()));
        assert!(poll!(stuck.as_mut()).is_pending());
        let mut next = pin!(barriers.index(async { Ok(7) }));
        assert!(poll!(next.as_mut()).is_pending());
        drop(stuck);
        assert_eq!(next.await, Ok(7));
    }
}

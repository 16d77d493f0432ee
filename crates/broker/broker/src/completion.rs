//! Collects the per-partition results of one produce request.
//!
//! Shards fill one slot per batch, and the last result wakes the request's task. At the deadline,
//! batches without a result time out with an unknown outcome (P-7). Their appends are not
//! cancelled.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;
use tokio::time::{Instant, Sleep};

use crate::{
    api::{Acks, ProduceError, Produced},
    clock::Clock,
};

pub(crate) type ProduceResult = Result<Produced, ProduceError>;

#[derive(Debug)]
struct Slots {
    results: Vec<Option<ProduceResult>>,
    missing: usize,
    waker: Option<Waker>,
}

/// The result slots of a produce request, shared between its task and the shards.
#[derive(Debug)]
pub(crate) struct Completion {
    slots: Mutex<Slots>,
    abandoned: AtomicBool,
}

impl Completion {
    pub(crate) fn new(count: usize) -> Arc<Completion> {
        let slots = Slots {
            results: vec![None; count],
            missing: count,
            waker: None,
        };
        Arc::new(Completion {
            slots: Mutex::new(slots),
            abandoned: AtomicBool::new(false),
        })
    }

    /// Stores the result of one batch. Later results for the same slot are ignored.
    pub(crate) fn complete(&self, slot: usize, result: ProduceResult) {
        let mut slots = self.slots.lock();
        let Some(empty) = slots
            .results
            .get_mut(slot)
            .filter(|result| result.is_none())
        else {
            return;
        };
        *empty = Some(result);
        slots.missing -= 1;
        if slots.missing == 0
            && let Some(waker) = slots.waker.take()
        {
            drop(slots);
            waker.wake();
        }
    }

    #[cfg(test)]
    pub(crate) fn take_if_done(&self) -> Option<Vec<ProduceResult>> {
        let mut slots = self.slots.lock();
        if slots.missing > 0 {
            return None;
        }
        Some(slots.results.drain(..).flatten().collect())
    }

    /// Marks the request as timed out or cancelled, so that shards can stop tracking it.
    pub(crate) fn abandon(&self) {
        self.abandoned.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed)
    }
}

/// What happens if the writer of a stored batch gets an error and sends the batch again.
#[derive(Clone, Copy)]
pub(crate) enum Resend {
    /// Its sequence number or its append condition protects the log.
    Harmless,
    Duplicates,
}

/// The response slot of one batch within its produce request.
pub(crate) struct Ticket {
    pub(crate) acks: Acks,
    pub(crate) resend: Resend,
    pub(crate) completion: Arc<Completion>,
    pub(crate) slot: usize,
}

impl Ticket {
    pub(crate) fn complete(self, result: ProduceResult) {
        self.completion.complete(self.slot, result);
    }
}

/// A future that yields one result per produced batch, in request order. Dropping it does not
/// cancel the appends.
#[must_use = "await the future to get the produce results"]
pub struct ProduceFuture {
    completion: Arc<Completion>,
    clock: Clock,
    deadline: Instant,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl ProduceFuture {
    pub(crate) fn new(
        completion: Arc<Completion>,
        clock: Clock,
        deadline: Instant,
    ) -> ProduceFuture {
        ProduceFuture {
            completion,
            clock,
            deadline,
            sleep: None,
        }
    }

    fn take(&self, default_error: &ProduceError) -> Vec<ProduceResult> {
        let results = std::mem::take(&mut self.completion.slots.lock().results);
        results
            .into_iter()
            .map(|a| a.unwrap_or_else(|| Err(default_error.clone())))
            .collect()
    }
}

impl Future for ProduceFuture {
    type Output = Vec<ProduceResult>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Vec<ProduceResult>> {
        let this = &mut *self;
        let mut slots = this.completion.slots.lock();
        if slots.missing == 0 {
            drop(slots);
            return Poll::Ready(this.take(&ProduceError::TimedOut));
        }
        slots.waker = Some(context.waker().clone());
        drop(slots);
        let deadline = this.deadline;
        let expired = if let Clock::Driven(clock) = &this.clock {
            clock.poll_deadline(deadline, context)
        } else {
            let timer = || Box::pin(tokio::time::sleep_until(deadline));
            this.sleep.get_or_insert_with(timer).as_mut().poll(context)
        };
        expired.map(|()| this.take(&ProduceError::TimedOut))
    }
}

impl Drop for ProduceFuture {
    fn drop(&mut self) {
        self.completion.abandon();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn batches_without_a_result_time_out_at_the_deadline() {
        let completion = Completion::new(2);
        let deadline = Instant::now() + Duration::from_millis(20);
        let result = ProduceFuture::new(Arc::clone(&completion), Clock::system(), deadline);
        completion.complete(1, Err(ProduceError::NoSpace));
        completion.complete(1, Err(ProduceError::Storage));
        assert_eq!(
            result.await,
            vec![Err(ProduceError::TimedOut), Err(ProduceError::NoSpace)]
        );
        assert!(completion.is_abandoned());
        completion.complete(0, Err(ProduceError::Storage));
    }
}

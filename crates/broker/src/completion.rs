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

use crate::api::{Acks, ProduceError, Produced};

pub(crate) type Answer = Result<Produced, ProduceError>;

#[derive(Debug)]
struct Slots {
    answers: Vec<Option<Answer>>,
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
            answers: vec![None; count],
            missing: count,
            waker: None,
        };
        Arc::new(Completion {
            slots: Mutex::new(slots),
            abandoned: AtomicBool::new(false),
        })
    }

    /// Stores the result of one batch. Later results for the same slot are ignored.
    pub(crate) fn answer(&self, slot: usize, answer: Answer) {
        let mut slots = self.slots.lock();
        let Some(empty) = slots
            .answers
            .get_mut(slot)
            .filter(|answer| answer.is_none())
        else {
            return;
        };
        *empty = Some(answer);
        slots.missing -= 1;
        if slots.missing == 0
            && let Some(waker) = slots.waker.take()
        {
            drop(slots);
            waker.wake();
        }
    }

    /// Takes the results if every batch has one.
    pub(crate) fn take_if_done(&self) -> Option<Vec<Answer>> {
        let mut slots = self.slots.lock();
        if slots.missing > 0 {
            return None;
        }
        Some(slots.answers.drain(..).flatten().collect())
    }

    /// Marks the request as timed out or cancelled, so that shards can stop tracking it.
    pub(crate) fn abandon(&self) {
        self.abandoned.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed)
    }
}

/// The response slot of one batch within its produce request.
pub(crate) struct Ticket {
    pub(crate) acks: Acks,
    pub(crate) completion: Arc<Completion>,
    pub(crate) slot: usize,
}

impl Ticket {
    pub(crate) fn answer(self, answer: Answer) {
        self.completion.answer(self.slot, answer);
    }
}

/// A future that yields one result per produced batch, in request order. Dropping it does not
/// cancel the appends.
#[must_use = "the answer is only in the future's output"]
pub struct ProduceAnswer {
    completion: Arc<Completion>,
    deadline: Instant,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl ProduceAnswer {
    pub(crate) fn new(completion: Arc<Completion>, deadline: Instant) -> ProduceAnswer {
        ProduceAnswer {
            completion,
            deadline,
            sleep: None,
        }
    }

    fn take(&self, unanswered: &ProduceError) -> Vec<Answer> {
        let answers = std::mem::take(&mut self.completion.slots.lock().answers);
        answers
            .into_iter()
            .map(|a| a.unwrap_or_else(|| Err(unanswered.clone())))
            .collect()
    }
}

impl Future for ProduceAnswer {
    type Output = Vec<Answer>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Vec<Answer>> {
        let this = &mut *self;
        let mut slots = this.completion.slots.lock();
        if slots.missing == 0 {
            drop(slots);
            return Poll::Ready(this.take(&ProduceError::TimedOut));
        }
        slots.waker = Some(context.waker().clone());
        drop(slots);
        let deadline = this.deadline;
        let sleep = this
            .sleep
            .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        match sleep.as_mut().poll(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(()) => Poll::Ready(this.take(&ProduceError::TimedOut)),
        }
    }
}

impl Drop for ProduceAnswer {
    fn drop(&mut self) {
        self.completion.abandon();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn what_is_unanswered_at_the_deadline_timed_out() {
        let completion = Completion::new(2);
        let deadline = Instant::now() + Duration::from_millis(20);
        let answer = ProduceAnswer::new(Arc::clone(&completion), deadline);
        completion.answer(1, Err(ProduceError::NoSpace));
        completion.answer(1, Err(ProduceError::Storage));
        assert_eq!(
            answer.await,
            vec![Err(ProduceError::TimedOut), Err(ProduceError::NoSpace)]
        );
        assert!(completion.is_abandoned());
        completion.answer(0, Err(ProduceError::Storage));
    }
}

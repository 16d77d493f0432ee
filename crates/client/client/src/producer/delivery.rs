//! The results of records that were queued together, and the futures that wait for them.
//!
//! The records share one allocation, so a [`Delivery`] costs none.

use std::{
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::record::{DeliveryError, RecordMetadata};
use crate::metadata::TopicPartition;

/// A future that resolves when a record is acknowledged or has failed permanently.
///
/// Dropping it does not cancel the delivery.
#[derive(Debug)]
pub struct Delivery {
    results: Arc<Results>,
    /// The record's index in `results`.
    index: usize,
    timestamp: i64,
    /// The index of this future's waker, once it has had to wait.
    waker: Option<usize>,
}

/// The acknowledgement of consecutive records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledgement {
    pub(super) base_offset: Option<i64>,
    pub(super) log_append_time: Option<i64>,
    pub(super) at: Instant,
}

/// The duty to give consecutive records their result. They fail if it is dropped without one.
#[derive(Debug)]
pub(super) struct Promise {
    results: Arc<Results>,
    /// The records that have no result yet.
    indexes: Range<usize>,
}

#[derive(Debug)]
struct Results {
    partition: TopicPartition,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// One entry, or several if the records were split.
    known: Vec<(Range<usize>, Result<Acknowledgement, DeliveryError>)>,
    wakers: Vec<Option<Waker>>,
}

impl Promise {
    pub(super) fn new(partition: TopicPartition) -> Promise {
        let state = Mutex::default();
        Promise {
            results: Arc::new(Results { partition, state }),
            indexes: 0..0,
        }
    }

    /// Adds a record.
    pub(super) fn push(&mut self, timestamp: i64) -> Delivery {
        let index = self.indexes.end;
        self.indexes.end += 1;
        Delivery {
            results: Arc::clone(&self.results),
            index,
            timestamp,
            waker: None,
        }
    }

    /// Keeps the first `count` records, and returns the promise for the others.
    pub(super) fn split_off(&mut self, count: usize) -> Promise {
        let rest = self.indexes.start + count..self.indexes.end;
        self.indexes.end = rest.start;
        Promise {
            results: Arc::clone(&self.results),
            indexes: rest,
        }
    }

    /// Gives the records their result. Only the first one counts.
    pub(super) fn settle(&mut self, result: Result<Acknowledgement, DeliveryError>) {
        let indexes = std::mem::take(&mut self.indexes);
        if indexes.is_empty() {
            return;
        }
        let mut state = self.results.state.lock();
        state.known.push((indexes, result));
        let wakers = state.wakers.iter_mut().filter_map(Option::take);
        wakers.for_each(Waker::wake);
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        // The runtime dropped the sender task, so the records may or may not have been sent.
        self.settle(Err(DeliveryError::Closed {
            may_have_happened: true,
        }));
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, DeliveryError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let delivery = self.get_mut();
        let mut state = delivery.results.state.lock();
        let mut known = state.known.iter();
        let Some((indexes, result)) = known.find(|(indexes, _)| indexes.contains(&delivery.index))
        else {
            let slot = *delivery.waker.get_or_insert_with(|| {
                state.wakers.push(None);
                state.wakers.len() - 1
            });
            state.wakers[slot] = Some(context.waker().clone());
            return Poll::Pending;
        };
        let delta = i64::try_from(delivery.index - indexes.start).unwrap_or(i64::MAX);
        Poll::Ready(result.clone().map(|written| RecordMetadata {
            partition: delivery.results.partition.clone(),
            offset: written.base_offset.map(|base| base.saturating_add(delta)),
            timestamp: written.log_append_time.unwrap_or(delivery.timestamp),
            acknowledged_at: written.at,
        }))
    }
}

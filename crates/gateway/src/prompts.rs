//! Remembers which silent leaders a connection has yet to be prompted to leave (ADR 41).

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::watch;

use ottla_broker::{BrokerHandle, SilentLeader};
use ottla_metadata::Image;

/// Kafka's default `broker.session.timeout.ms`. Its clients get through a shorter silence unharmed.
pub(crate) const KAFKA_BROKER_SESSION: Duration = Duration::from_secs(9);

/// What a client risks when it abandons its requests to a silent leader.
#[derive(Clone, Copy)]
pub(crate) enum Recipient {
    /// A consumer or an idempotent producer.
    RetriesSafely,
    /// A producer without idempotence. It is prompted only once Kafka would have failed over too,
    /// because a leader that resumes can still acknowledge its batches.
    MayDuplicate,
}

/// Shared by the requests of one connection, because a prompt can become due while they wait.
#[derive(Clone)]
pub(crate) struct Prompts(Arc<Mutex<watch::Receiver<Arc<Vec<SilentLeader>>>>>);

impl Prompts {
    pub(crate) fn new(broker: &BrokerHandle) -> Prompts {
        Prompts(Arc::new(Mutex::new(broker.silent_leaders())))
    }

    /// Returns the silent leaders once after each new one, when `image` shows its fencing and the
    /// recipient is due.
    pub(crate) fn take(
        &self,
        broker: &BrokerHandle,
        image: &Image,
        recipient: Recipient,
    ) -> Option<Arc<Vec<SilentLeader>>> {
        let mut receiver = self.0.lock();
        // Stale metadata could name a leader that is back.
        if !receiver.has_changed().unwrap_or(false) || broker.staleness().is_some() {
            return None;
        }
        let leaders = Arc::clone(&receiver.borrow_and_update());
        let delay = match recipient {
            Recipient::RetriesSafely => Duration::ZERO,
            Recipient::MayDuplicate => KAFKA_BROKER_SESSION,
        };
        let is_early = |leader: &SilentLeader| {
            let fenced_at = broker.metadata().fenced_at(leader.broker_id);
            image.index <= leader.live_until || fenced_at.is_some_and(|at| at.elapsed() < delay)
        };
        if leaders.iter().any(is_early) {
            receiver.mark_changed();
            return None;
        }
        Some(leaders)
    }
}

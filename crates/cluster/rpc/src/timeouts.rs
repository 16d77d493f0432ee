//! Adaptive timeouts for the steps of opening a stream to another node, kept separately for each
//! address (docs/internals/replication.md#slow-nodes).
//!
//! # Invariant
//! A slow or silent address never extends the timeouts of another address.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, error::Elapsed, timeout};

use ottla_tasks::AdaptiveTimeout;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    Tcp,
    /// TLS and SASL.
    Handshake,
    /// The first response to a call.
    Response,
}

impl Step {
    fn max(self) -> Duration {
        match self {
            // Keep TCP attempts short: the kernel retransmits its SYN ever more rarely, so a long
            // attempt would be slow to notice that the network works again.
            Step::Tcp => Duration::from_secs(2),
            Step::Handshake | Step::Response => Duration::from_secs(10),
        }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    address: String,
    step: Step,
    min: Duration,
}

/// The timeouts that have grown beyond their minimum.
#[derive(Debug, Default)]
pub(crate) struct Timeouts(Mutex<HashMap<Key, AdaptiveTimeout>>);

impl Timeouts {
    /// Runs a step under a timeout of at least `min`. An error of the step leaves the timeout as it
    /// is.
    pub(crate) async fn run<T, E>(
        &self,
        address: &str,
        step: Step,
        min: Duration,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Elapsed> {
        let address = address.to_owned();
        let key = Key { address, step, min };
        let initial = AdaptiveTimeout::new(min, step.max());
        let mut limit = self.0.lock().get(&key).copied().unwrap_or(initial);
        let began = Instant::now();
        let result = timeout(limit.get(), work).await;
        match result {
            Ok(Ok(_)) => limit.on_response(began.elapsed()),
            Ok(Err(_)) => return result,
            Err(_) => limit.on_timeout(),
        }
        if limit == initial {
            self.0.lock().remove(&key);
        } else {
            self.0.lock().insert(key, limit);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_grows_for_its_address_alone_and_is_forgotten_once_it_has_shrunk() {
        let timeouts = Timeouts::default();
        let min = Duration::from_millis(10);
        for _ in 0..2 {
            let silence = std::future::pending::<Result<(), ()>>();
            assert!(timeouts.run("slow", Step::Tcp, min, silence).await.is_err());
        }
        let refusal = std::future::ready(Err::<(), ()>(()));
        assert!(timeouts.run("dead", Step::Tcp, min, refusal).await.is_ok());
        let grown = Vec::from_iter(timeouts.0.lock().values().map(AdaptiveTimeout::get));
        assert_eq!(grown, [min * 4]);
        for _ in 0..100 {
            let success = std::future::ready(Ok::<(), ()>(()));
            assert!(timeouts.run("slow", Step::Tcp, min, success).await.is_ok());
        }
        assert!(timeouts.0.lock().is_empty());
    }
}

//! Counts the delivery results of produced records.

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

use ottla_client::{Delivery, DeliveryError, ErrorCode};
use tokio::sync::{SetOnce, mpsc};

use super::input::Location;
use crate::failure::{Exit, Failure, Outcome};

/// Number of failures that are printed individually; later ones are only counted.
const PRINTED_FAILURES_MAX: u64 = 5;

/// Records of one chunk of input that the producer has accepted.
pub(crate) struct InFlight {
    pub(super) start: Location,
    pub(super) records: Vec<Pending>,
}

/// A record whose delivery is pending.
pub(super) struct Pending {
    /// Its line, counted from the start of the chunk.
    pub(super) line: u64,
    pub(super) bytes: u64,
    pub(super) delivery: Delivery,
}

/// Delivery counters, which the progress bar reads concurrently.
#[derive(Debug, Default)]
pub(crate) struct DeliveryStats {
    delivered: AtomicU64,
    failed: AtomicU64,
    maybe_written: AtomicU64,
    bytes: AtomicU64,
    /// Set when a record has reached its delivery timeout.
    timed_out: SetOnce<()>,
    /// The error code of the first record that a broker rejected.
    rejection: OnceLock<ErrorCode>,
}

impl DeliveryStats {
    pub(crate) fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }

    pub(crate) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    pub(crate) fn maybe_written(&self) -> u64 {
        self.maybe_written.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Waits until a record has reached its delivery timeout.
    pub(crate) async fn timed_out(&self) {
        self.timed_out.wait().await;
    }

    /// Combines `fed`, the result of reading and sending the input, with the delivery results into
    /// the command's result.
    pub(crate) fn outcome(&self, fed: Outcome) -> Outcome {
        let failure = match (fed, self.rejection.get()) {
            (Err(failure), _) => failure,
            (Ok(()), _) if self.failed() == 0 => return Ok(()),
            (Ok(()), Some(code)) => Failure::failed(format!("records were rejected: {code}")),
            (Ok(()), None) => Failure::already_reported(Exit::Failed),
        };
        Err(if self.timed_out.initialized() {
            failure.hint("`ottla cluster health` shows whether brokers or the quorum are down")
        } else {
            failure
        })
    }

    /// Counts a failed record, and prints the error if it is one of the first few.
    pub(crate) fn record_failure(&self, location: &Location, reason: &str) {
        let before = self.failed.fetch_add(1, Ordering::Relaxed);
        if before < PRINTED_FAILURES_MAX {
            eprintln!("ottla: {location}: {reason}");
        } else if before == PRINTED_FAILURES_MAX {
            eprintln!("ottla: further failures are only counted");
        }
    }
}

/// Awaits and counts each delivery in order until the channel is closed.
pub(crate) async fn count(in_flight: &mut mpsc::Receiver<InFlight>, stats: &DeliveryStats) {
    while let Some(InFlight { start, records }) = in_flight.recv().await {
        for record in records {
            match record.delivery.await {
                Ok(_) => {
                    stats.delivered.fetch_add(1, Ordering::Relaxed);
                    stats.bytes.fetch_add(record.bytes, Ordering::Relaxed);
                }
                Err(error) => count_failure(error, &start.after(record.line), stats),
            }
        }
    }
}

fn count_failure(error: DeliveryError, location: &Location, stats: &DeliveryStats) {
    if error.may_have_happened() {
        stats.maybe_written.fetch_add(1, Ordering::Relaxed);
    }
    let mut reason = error.to_string();
    match error {
        DeliveryError::TimedOut {
            last_error,
            may_have_happened,
        } => {
            // Only the first timeout sets it.
            let _ = stats.timed_out.set(());
            reason += match (last_error, may_have_happened) {
                (Some(_), _) => "",
                (None, true) => ": the leader or an in-sync replica did not respond",
                (None, false) => ": no leader was reachable, or no controller gave a producer id",
            };
        }
        DeliveryError::Rejected { code, .. } => {
            stats.rejection.get_or_init(|| code);
        }
        _ => {}
    }
    stats.record_failure(location, &reason);
}

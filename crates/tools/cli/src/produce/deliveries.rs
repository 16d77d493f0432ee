//! Counts the delivery results of produced records.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use ottla_client::{Delivery, DeliveryError, ErrorCode};
use tokio::sync::{Notify, mpsc};

use crate::failure::{Exit, Failure, Outcome};

/// Number of failures that are printed individually; later ones are only counted.
const PRINTED_FAILURES_MAX: u64 = 5;

/// A record that the producer has accepted and whose delivery is pending.
pub(crate) struct InFlight {
    pub(crate) location: String,
    pub(crate) bytes: u64,
    pub(crate) delivery: Delivery,
}

/// Delivery counters, which the progress bar reads concurrently.
#[derive(Debug, Default)]
pub(crate) struct DeliveryStats {
    delivered: AtomicU64,
    failed: AtomicU64,
    maybe_written: AtomicU64,
    bytes: AtomicU64,
    has_timed_out: AtomicBool,
    /// Notified when a record has reached its delivery timeout.
    pub(crate) timed_out: Notify,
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

    pub(crate) fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Relaxed)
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
        Err(if self.has_timed_out() {
            failure.hint("`ottla cluster health` shows whether brokers or the quorum are down")
        } else {
            failure
        })
    }

    /// Counts a failed record, and prints the error if it is one of the first few.
    pub(crate) fn record_failure(&self, location: &str, reason: &str) {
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
    while let Some(record) = in_flight.recv().await {
        match record.delivery.await {
            Ok(_) => {
                stats.delivered.fetch_add(1, Ordering::Relaxed);
                stats.bytes.fetch_add(record.bytes, Ordering::Relaxed);
            }
            Err(error) => {
                if error.may_have_happened() {
                    stats.maybe_written.fetch_add(1, Ordering::Relaxed);
                }
                let mut reason = error.to_string();
                match error {
                    DeliveryError::TimedOut {
                        last_error,
                        may_have_happened,
                    } => {
                        stats.has_timed_out.store(true, Ordering::Relaxed);
                        stats.timed_out.notify_one();
                        reason += match (last_error, may_have_happened) {
                            (Some(_), _) => "",
                            (None, true) => ": the leader or an in-sync replica did not respond",
                            (None, false) => {
                                ": no leader was reachable, or no controller gave a producer id"
                            }
                        };
                    }
                    DeliveryError::Rejected { code, .. } => {
                        stats.rejection.get_or_init(|| code);
                    }
                    _ => {}
                }
                stats.record_failure(&record.location, &reason);
            }
        }
    }
}

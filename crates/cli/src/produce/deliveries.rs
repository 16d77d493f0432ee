//! Counts the delivery results of produced records.

use std::sync::atomic::{AtomicU64, Ordering};

use ottla_client::Delivery;
use tokio::sync::mpsc;

/// Number of failures that are printed individually; later ones are only counted.
const PRINTED_FAILURES_MAX: u64 = 5;

/// A record that the producer has accepted and whose delivery is pending.
pub(super) struct InFlight {
    pub(super) location: String,
    pub(super) bytes: u64,
    pub(super) delivery: Delivery,
}

/// Delivery counters, which the progress bar reads concurrently.
#[derive(Debug, Default)]
pub(super) struct DeliveryStats {
    delivered: AtomicU64,
    failed: AtomicU64,
    maybe_written: AtomicU64,
    bytes: AtomicU64,
}

impl DeliveryStats {
    pub(super) fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    pub(super) fn maybe_written(&self) -> u64 {
        self.maybe_written.load(Ordering::Relaxed)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts a failed record, and prints the error if it is one of the first few.
    pub(super) fn record_failure(&self, location: &str, reason: &str) {
        let before = self.failed.fetch_add(1, Ordering::Relaxed);
        if before < PRINTED_FAILURES_MAX {
            eprintln!("ottla: {location}: {reason}");
        } else if before == PRINTED_FAILURES_MAX {
            eprintln!("ottla: further failures are only counted");
        }
    }
}

/// Awaits and counts each delivery in order until the channel is closed.
pub(super) async fn count(in_flight: &mut mpsc::Receiver<InFlight>, stats: &DeliveryStats) {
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
                stats.record_failure(&record.location, &error.to_string());
            }
        }
    }
}

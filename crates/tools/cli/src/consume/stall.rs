//! Detects a consumer that cannot read records which are known to exist.

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{CommittedOffset, Consumer, TopicPartition};
use tokio::time::Instant;

use crate::failure::{Failure, Outcome};

/// Fails once no position of a consumer has advanced for a timeout.
pub(super) struct StallTimer {
    timeout: Duration,
    positions: BTreeMap<TopicPartition, CommittedOffset>,
    advanced_at: Instant,
}

impl StallTimer {
    pub(super) fn start(timeout: Duration) -> StallTimer {
        StallTimer {
            timeout,
            positions: BTreeMap::new(),
            advanced_at: Instant::now(),
        }
    }

    /// Call this after each poll that has not reached the end.
    pub(super) fn check(&mut self, consumer: &Consumer) -> Outcome {
        let positions = consumer.positions();
        if positions != self.positions || consumer.assignment().is_empty() {
            self.advanced_at = Instant::now();
            self.positions = positions;
        } else if self.advanced_at.elapsed() > self.timeout {
            return Err(
                Failure::failed("timed out before the end of all partitions")
                    .hint("`ottla cluster health` shows whether their leaders are up"),
            );
        }
        Ok(())
    }
}

//! Detects a consumer that cannot read records which are known to exist.

use std::{collections::BTreeMap, time::Duration};

use ottla_client::{CommittedOffset, Consumer, TopicPartition};
use tokio::time::Instant;

use crate::failure::{Failure, Outcome};

/// Fails once no position of a consumer has advanced for a timeout.
pub(crate) struct StallTimer {
    timeout: Duration,
    positions: BTreeMap<TopicPartition, CommittedOffset>,
    advanced_at: Instant,
}

impl StallTimer {
    pub(crate) fn start(timeout: Duration) -> StallTimer {
        StallTimer {
            timeout,
            positions: BTreeMap::new(),
            advanced_at: Instant::now(),
        }
    }

    /// Call this after each poll that has not reached the end.
    pub(crate) fn check(&mut self, consumer: &Consumer) -> Outcome {
        let positions = consumer.positions();
        if positions != self.positions || consumer.assignment().is_empty() {
            self.advanced_at = Instant::now();
            self.positions = positions;
        } else if self.advanced_at.elapsed() > self.timeout {
            return Err(stalled(consumer));
        }
        Ok(())
    }
}

fn stalled(consumer: &Consumer) -> Failure {
    let failed = consumer
        .positions()
        .into_iter()
        .find_map(|(partition, position)| {
            let code = consumer.fetch_error(&partition)?;
            Some(format!(
                "{partition} cannot be read at offset {}: {code}",
                position.offset
            ))
        });
    let message = failed.unwrap_or_else(|| "timed out before the end of all partitions".to_owned());
    Failure::failed(message).hint("`ottla cluster health` shows leaders that are down, and damage")
}

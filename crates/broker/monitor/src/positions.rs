//! The partition leader's half of a lag measurement: the backlog behind a committed offset.
//!
//! Timestamps are cached, so a stopped group causes one read per partition and not one per sample.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use ottla_broker::BrokerHandle;
use ottla_types::Offset;

use crate::protocol::{Backlog, Position};

/// The time that one query may spend on reading timestamps. Results are cached, so the next query
/// continues with the remaining positions.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
const LOOKUPS_PER_JOB: usize = 16;

/// The timestamps of recently queried positions.
#[derive(Default)]
pub(crate) struct Positions(Mutex<BTreeMap<Position, Cached>>);

struct Cached {
    /// The timestamp of the first batch with records below `high_watermark`, if there is one.
    timestamp: Option<i64>,
    high_watermark: Offset,
    used_at: Instant,
}

impl Positions {
    /// Returns the backlog of each position that this broker leads and can read in time.
    pub(crate) async fn backlogs(
        &self,
        broker: &BrokerHandle,
        positions: &[Position],
    ) -> Vec<Option<Backlog>> {
        let now = Instant::now();
        let locate = |&(id, offset): &Position| {
            let replica = broker
                .replica_gauges(id)
                .filter(|replica| replica.is_leader)?;
            let bounds = Backlog {
                log_start_offset: replica.log_start_offset,
                last_stable_offset: replica.last_stable_offset,
                high_watermark: replica.high_watermark,
                log_end_offset: replica.log_end_offset,
                timestamp: None,
            };
            Some(((id, offset.max(replica.log_start_offset)), bounds))
        };
        let located: Vec<_> = positions.iter().map(locate).collect();
        let missing: Vec<_> = located
            .iter()
            .flatten()
            .filter(|(position, bounds)| self.get(*position, *bounds, now).is_none())
            .map(|(position, bounds)| (*position, bounds.high_watermark))
            .collect();
        for job in missing.chunks(LOOKUPS_PER_JOB) {
            let ends: BTreeMap<Position, Offset> = job.iter().copied().collect();
            let lookup = broker.timestamps_at(ends.keys().copied().collect());
            let Ok(found) = timeout_at(now + READ_TIMEOUT, lookup).await else {
                break;
            };
            for (position, timestamp) in found {
                let cached = Cached {
                    timestamp,
                    high_watermark: ends[&position],
                    used_at: now,
                };
                self.0.lock().insert(position, cached);
            }
        }
        located
            .into_iter()
            .map(|range| range.and_then(|(position, bounds)| self.get(position, bounds, now)))
            .collect()
    }

    /// Forgets the positions that nobody has queried for `age`.
    pub(crate) fn expire(&self, age: Duration) {
        let now = Instant::now();
        self.0.lock().retain(|_, cached| now - cached.used_at < age);
    }

    /// Adds the timestamp at a position to the `bounds` of its log. Returns `None` if the timestamp
    /// is not cached and must be read.
    fn get(&self, position: Position, bounds: Backlog, now: Instant) -> Option<Backlog> {
        if position.1 >= bounds.high_watermark {
            return Some(bounds);
        }
        let mut cache = self.0.lock();
        let cached = cache.get_mut(&position)?;
        // A backlog of only transaction markers may have gained records since.
        if cached.timestamp.is_none() && cached.high_watermark < bounds.high_watermark {
            return None;
        }
        cached.used_at = now;
        Some(Backlog {
            timestamp: cached.timestamp,
            ..bounds
        })
    }
}

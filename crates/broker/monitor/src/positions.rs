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

/// The backlog of recently queried positions, each with the time of its last use.
#[derive(Default)]
pub(crate) struct Positions(Mutex<BTreeMap<Position, (Backlog, Instant)>>);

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
            Some((
                (id, offset.max(replica.log_start_offset)),
                replica.high_watermark,
            ))
        };
        let located: Vec<_> = positions.iter().map(locate).collect();
        let is_missing = |&(position, high_watermark): &(Position, Offset)| {
            self.get(position, high_watermark, now).is_none()
        };
        let missing: Vec<_> = located
            .iter()
            .flatten()
            .copied()
            .filter(is_missing)
            .collect();
        for job in missing.chunks(LOOKUPS_PER_JOB) {
            let ends: BTreeMap<Position, Offset> = job.iter().copied().collect();
            let lookup = broker.timestamps_at(ends.keys().copied().collect());
            let Ok(found) = timeout_at(now + READ_TIMEOUT, lookup).await else {
                break;
            };
            for (position, timestamp) in found {
                let backlog = Backlog {
                    high_watermark: ends[&position],
                    timestamp,
                };
                self.0.lock().insert(position, (backlog, now));
            }
        }
        located
            .into_iter()
            .map(|range| {
                range.and_then(|(position, high_watermark)| self.get(position, high_watermark, now))
            })
            .collect()
    }

    /// Forgets the positions that nobody has queried for `age`.
    pub(crate) fn expire(&self, age: Duration) {
        let now = Instant::now();
        self.0.lock().retain(|_, (_, used)| now - *used < age);
    }

    /// Returns the backlog from a position to a high watermark, or `None` if its timestamp is not
    /// cached and must be read.
    fn get(&self, position: Position, high_watermark: Offset, now: Instant) -> Option<Backlog> {
        let mut timestamp = None;
        if position.1 < high_watermark {
            let mut cache = self.0.lock();
            let (cached, used) = cache.get_mut(&position)?;
            // A backlog of only transaction markers may have gained records since.
            if cached.timestamp.is_none() && cached.high_watermark < high_watermark {
                return None;
            }
            timestamp = cached.timestamp;
            *used = now;
        }
        Some(Backlog {
            high_watermark,
            timestamp,
        })
    }
}

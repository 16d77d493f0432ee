//! Reading every flushed byte of every log in turns, so that damage is found while another replica
//! can still heal it (P-28).
//!
//! It reads past the page cache, one piece at a time on the I/O pool, no faster than it must to be
//! through within its period, and never faster than it may. What it finds it leaves with the log,
//! whose partition acts on it.
//!
//! Where a regular pass begins follows from the wall clock, as if it had never stopped: a broker
//! that restarts more often than the period is long reads all of its logs nonetheless. The clock
//! decides nothing else here (P-22).

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use ottla_storage::Damage;
use ottla_types::{Offset, PartitionIndex, WallClockMs};

use crate::{clock::Clock, handle::Shared, view::PartitionHandle};

/// Read at a time.
const PIECE_BYTES: usize = 1 << 20;
/// Until there is anything to read, it is looked for so often.
const NOTHING_YET: Duration = Duration::from_secs(10);
/// A regular pass aims to be through after this part of its period, in percent.
const AIM_PERCENT: u64 = 90;

/// A replica that is damaged and not healed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedReplica {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// The first offset known to be lost here.
    pub offset: Offset,
    /// No other replica is known to have it.
    pub is_lost: bool,
}

impl DamagedReplica {
    /// This replica, if it is damaged at this moment.
    pub(crate) fn of(handle: &PartitionHandle) -> Option<DamagedReplica> {
        let damage = handle.view.load().reader.as_ref()?.damage()?;
        Some(DamagedReplica::new(handle, damage))
    }

    fn new(handle: &PartitionHandle, damage: Damage) -> DamagedReplica {
        DamagedReplica {
            topic: handle.topic.to_string(),
            partition: handle.id.partition,
            offset: damage.offset,
            is_lost: handle.view.load().has_lost_records,
        }
    }
}

/// How far the scrub of a broker's logs is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubStatus {
    /// A pass is under way that somebody asked for, or such a pass is about to begin.
    pub requested: bool,
    /// Bytes of the pass under way, or of the last one.
    pub total_bytes: u64,
    /// How many of them have been read.
    pub read_bytes: u64,
    /// Passes since the broker started that came to their end, regular and requested.
    pub passes: u64,
    /// When the last of them did.
    pub last_end: Option<WallClockMs>,
    /// Logs that could not be read in the pass under way, or the last one, for reasons that are
    /// not damage.
    pub unread_logs: u64,
    /// What the pass under way, or the last one, has found, healed since or not.
    pub found: Vec<DamagedReplica>,
    /// Replicas here that are known to be damaged at this moment, however that was found.
    pub damaged: Vec<DamagedReplica>,
}

/// What the scrubber and those who ask it share.
#[derive(Default)]
pub(crate) struct Scrubbing {
    status: Mutex<ScrubStatus>,
    requested: Notify,
}

impl Scrubbing {
    /// Asks for a pass over everything, at once and as fast as it may; one that is under way for
    /// somebody else will do.
    pub(crate) fn request(&self) {
        let mut status = self.status.lock();
        if !status.requested {
            status.requested = true;
            status.read_bytes = 0;
            status.found.clear();
            self.requested.notify_one();
        }
    }

    pub(crate) fn status(&self) -> ScrubStatus {
        self.status.lock().clone()
    }
}

/// The task.
pub(crate) struct Scrubber {
    pub(crate) shared: Arc<Shared>,
    pub(crate) clock: Clock,
    pub(crate) shutdown: CancellationToken,
}

/// What ends a pass before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interrupted {
    Shutdown,
    Requested,
}

impl Scrubber {
    pub(crate) async fn run(self) {
        let mut requested = false;
        loop {
            let ended = if requested {
                self.requested().await
            } else {
                self.regular().await
            };
            requested = match ended {
                Ok(()) => false,
                Err(Interrupted::Requested) => true,
                Err(Interrupted::Shutdown) => return,
            };
        }
    }

    /// One pass as fast as it may; a regular one is due a period later.
    async fn requested(&self) -> Result<(), Interrupted> {
        self.pass(true).await?;
        match self.shared.config.scrub_period_ms {
            0 => Ok(()),
            period_ms => self.wait(Duration::from_millis(period_ms), false).await,
        }
    }

    /// One pass that takes its whole period; without a period, a wait for somebody who asks.
    async fn regular(&self) -> Result<(), Interrupted> {
        let period = Duration::from_millis(self.shared.config.scrub_period_ms);
        if period.is_zero() {
            return self.wait(Duration::MAX, false).await;
        }
        let end = Instant::now() + period;
        if self.shared.registry.all().is_empty() {
            return self.wait(period.min(NOTHING_YET), false).await;
        }
        self.pass(false).await?;
        self.wait(end.saturating_duration_since(Instant::now()), false)
            .await
    }

    /// Waits so long, or until something more important comes.
    async fn wait(&self, time: Duration, requested: bool) -> Result<(), Interrupted> {
        tokio::select! {
            () = self.shutdown.cancelled() => Err(Interrupted::Shutdown),
            () = self.shared.scrubbing.requested.notified(), if !requested => {
                Err(Interrupted::Requested)
            }
            () = tokio::time::sleep(time) => Ok(()),
        }
    }

    async fn pass(&self, requested: bool) -> Result<(), Interrupted> {
        let config = &self.shared.config;
        let mut logs: Vec<Arc<PartitionHandle>> =
            self.shared.registry.all().values().cloned().collect();
        logs.sort_by(|a, b| (&a.topic, a.id).cmp(&(&b.topic, b.id)));
        let sizes: Vec<u64> = logs.iter().map(|log| log.view.load().size_bytes).collect();
        let total_bytes = sizes.iter().sum();
        let rate = if requested {
            config.scrub_bytes_per_second_max
        } else {
            logs.rotate_left(first(&sizes, self.clock.wall(), config.scrub_period_ms));
            regular_rate(total_bytes, config.scrub_period_ms).min(config.scrub_bytes_per_second_max)
        };
        {
            let mut status = self.shared.scrubbing.status.lock();
            (status.total_bytes, status.read_bytes) = (total_bytes, 0);
            status.unread_logs = 0;
            status.found.clear();
        }
        for log in &logs {
            self.scrub(log, rate.max(1), requested).await?;
        }
        let mut status = self.shared.scrubbing.status.lock();
        status.passes += 1;
        status.last_end = Some(self.clock.wall());
        status.requested &= !requested;
        self.shared.metrics.scrubs.one();
        let (logs, unread) = (logs.len(), status.unread_logs);
        info!(logs, bytes = status.read_bytes, unread, "logs scrubbed");
        Ok(())
    }

    async fn scrub(
        &self,
        log: &PartitionHandle,
        rate: u64,
        requested: bool,
    ) -> Result<(), Interrupted> {
        let view = log.view.load_full();
        let Some(reader) = view.reader.as_ref() else {
            return Ok(());
        };
        let mut scrub = reader.scrub(view.flushed_offset);
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            let job = move || {
                let read = scrub.step(&mut buffer);
                (scrub, buffer, read)
            };
            let Some((next, room, read)) = self.shared.io_pool.run(job).await else {
                return self.wait(Duration::from_secs(1), requested).await;
            };
            (scrub, buffer) = (next, room);
            match read {
                Ok(Some(read)) => {
                    self.shared.metrics.scrubbed_bytes.add_len(read);
                    let read = u64::try_from(read).unwrap_or(u64::MAX);
                    self.shared.scrubbing.status.lock().read_bytes += read;
                    let pause_micros = read.saturating_mul(1_000_000) / rate;
                    self.wait(Duration::from_micros(pause_micros), requested)
                        .await?;
                }
                Ok(None) => {
                    let found = scrub.damage();
                    let found = found.map(|damage| DamagedReplica::new(log, damage));
                    self.shared.scrubbing.status.lock().found.extend(found);
                    return Ok(());
                }
                Err(error) => {
                    warn!(topic = %log.topic, partition = %log.id.partition, %error, "scrub log");
                    self.shared.scrubbing.status.lock().unread_logs += 1;
                    return Ok(());
                }
            }
        }
    }
}

/// Bytes a second that bring a regular pass through in time.
fn regular_rate(total_bytes: u64, period_ms: u64) -> u64 {
    let aim_ms = (period_ms / 100 * AIM_PERCENT).max(1);
    total_bytes.saturating_mul(1_000) / aim_ms + 1
}

/// The log that a pass is at which has always gone on: the wall clock's place within the period is
/// its place within all bytes.
fn first(sizes: &[u64], now: WallClockMs, period_ms: u64) -> usize {
    let total = u128::from(sizes.iter().sum::<u64>());
    let now_ms = u64::try_from(now.0).unwrap_or(0);
    let into = u128::from(now_ms.checked_rem(period_ms).unwrap_or(0));
    let place = total * into / u128::from(period_ms.max(1));
    let mut passed = 0;
    let at = sizes.iter().position(|size| {
        passed += u128::from(*size);
        passed > place
    });
    at.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_regular_pass_goes_on_where_the_clock_says_it_was() {
        let sizes = [10, 0, 30, 60];
        let first = |now| first(&sizes, WallClockMs(now), 1_000);
        assert_eq!([0, 99, 100, 399, 400, 999].map(first), [0, 0, 2, 2, 3, 3]);
        assert_eq!(first(5_100), 2);
        assert_eq!(super::first(&[], WallClockMs(7), 1_000), 0);
        assert_eq!(super::first(&[5], WallClockMs(7), 0), 0);
    }

    #[test]
    fn it_is_through_before_the_period_is_over() {
        let rate = regular_rate(1 << 40, 7 * 86_400_000);
        let seconds = (1u64 << 40) / rate;
        assert!((500_000..7 * 86_400).contains(&seconds), "{seconds}");
        assert!(regular_rate(0, 1) >= 1);
    }
}

//! The broker's source of time and timers: the system's in production, virtual in the simulator.
//!
//! Background tasks and request handlers must use [`Clock`] instead of `tokio::time`, because the
//! simulator polls them without a tokio runtime.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::Instant;

use ottla_types::{MonotonicMs, WallClockMs};

/// A monotonic clock with timers, and the wall clock.
#[derive(Clone, Debug)]
pub enum Clock {
    /// The system's clocks, with the time at which the broker started.
    System(Instant),
    /// The simulator's virtual clocks.
    Driven(Arc<DrivenClock>),
}

/// The deadline of a timeout passed before its future completed.
pub struct Elapsed;

impl Clock {
    pub fn system() -> Clock {
        Clock::System(Instant::now())
    }

    /// Returns the monotonic time in milliseconds.
    pub fn now(&self) -> MonotonicMs {
        match self {
            // Start at one second, so that zero can mean "long ago".
            Clock::System(start) => MonotonicMs(1_000)
                .plus_ms(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)),
            Clock::Driven(clock) => clock.now(),
        }
    }

    /// Returns the monotonic time in microseconds, for measuring durations.
    pub(crate) fn micros(&self) -> u64 {
        match self {
            Clock::System(start) => u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX),
            Clock::Driven(clock) => clock.now().0.saturating_mul(1_000),
        }
    }

    pub fn instant(&self) -> Instant {
        match self {
            Clock::System(_) => Instant::now(),
            Clock::Driven(clock) => clock.instant_at(clock.now()),
        }
    }

    pub(crate) fn until(&self, deadline: MonotonicMs) -> Duration {
        Duration::from_millis(deadline.ms_since(self.now()))
    }

    /// Returns the wall clock time. It may jump, so no timeout may depend on it. Stored timestamps
    /// and deletions use [`crate::BrokerHandle::time`] instead (guarantee `no-early-expiry`).
    #[allow(clippy::disallowed_methods, reason = "this is the broker's clock")]
    pub fn wall(&self) -> WallClockMs {
        if let Clock::Driven(clock) = self {
            return clock.wall();
        }
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        WallClockMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    /// Returns when periodic work is next due: see [`ottla_tasks::next_tick`].
    pub(crate) fn next_tick(&self, period: Duration) -> Instant {
        match self {
            Clock::System(_) => ottla_tasks::next_tick(period),
            Clock::Driven(clock) => {
                let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
                clock.instant_at(MonotonicMs((clock.now().0 + 1).next_multiple_of(period_ms)))
            }
        }
    }

    /// Sleeps until [`Clock::next_tick`].
    pub(crate) async fn tick(&self, period: Duration) {
        self.sleep_until(self.next_tick(period)).await;
    }

    pub async fn sleep(&self, duration: Duration) {
        match self.instant().checked_add(duration) {
            Some(deadline) => self.sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    }

    /// Runs `future` until it completes or the deadline passes. The future is polled at least once.
    ///
    /// # Errors
    /// The deadline passed first. The future is dropped.
    pub async fn timeout_at<F: Future>(
        &self,
        deadline: Instant,
        future: F,
    ) -> Result<F::Output, Elapsed> {
        tokio::select! {
            biased;
            output = future => Ok(output),
            () = self.sleep_until(deadline) => Err(Elapsed),
        }
    }

    async fn sleep_until(&self, deadline: Instant) {
        match self {
            Clock::System(_) => tokio::time::sleep_until(deadline).await,
            Clock::Driven(clock) => poll_fn(|context| clock.poll_deadline(deadline, context)).await,
        }
    }
}

/// A virtual clock that advances only when the simulator sets it.
#[derive(Debug)]
pub struct DrivenClock {
    origin: Instant,
    monotonic_ms: AtomicU64,
    wall_ms: AtomicI64,
}

impl Default for DrivenClock {
    fn default() -> DrivenClock {
        // Start a year ahead: a deadline mistakenly taken from the system clock has then always
        // expired, instead of making the simulation depend on real time.
        DrivenClock::starting_at(Instant::now() + Duration::from_secs(365 * 86_400))
    }
}

impl DrivenClock {
    /// Creates a clock whose monotonic time zero stands for `origin` in the deadlines of requests.
    pub fn starting_at(origin: Instant) -> DrivenClock {
        DrivenClock {
            origin,
            monotonic_ms: AtomicU64::new(0),
            wall_ms: AtomicI64::new(0),
        }
    }

    /// Sets the virtual monotonic time and wall clock time.
    pub fn set(&self, monotonic: MonotonicMs, wall: WallClockMs) {
        self.monotonic_ms.store(monotonic.0, Ordering::Relaxed);
        self.wall_ms.store(wall.0, Ordering::Relaxed);
    }

    pub fn now(&self) -> MonotonicMs {
        MonotonicMs(self.monotonic_ms.load(Ordering::Relaxed))
    }

    pub fn wall(&self) -> WallClockMs {
        WallClockMs(self.wall_ms.load(Ordering::Relaxed))
    }

    /// Converts a virtual monotonic time into a deadline for a broker request.
    pub fn instant_at(&self, time: MonotonicMs) -> Instant {
        self.origin + Duration::from_millis(time.0)
    }

    /// Polls a virtual timer. There is no timer queue: a pending timer wakes its task, so the
    /// simulator's next poll checks it again.
    pub(crate) fn poll_deadline(&self, deadline: Instant, context: &Context<'_>) -> Poll<()> {
        if self.instant_at(self.now()) >= deadline {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

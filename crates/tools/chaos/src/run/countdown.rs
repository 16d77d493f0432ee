//! Tracks a backlog that should shrink: reports its progress, and notices when it stops shrinking.

use std::time::Duration;

use tokio::time::Instant;

const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// If the estimated wait is longer than this, the progress line suggests less input.
const LONG_WAIT: Duration = Duration::from_secs(60);

pub(super) struct Countdown {
    /// What is counted, such as "lag".
    subject: &'static str,
    patience: Duration,
    first: Sample,
    lowest: Sample,
    shown_at: Instant,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    left: u64,
}

impl Countdown {
    /// Starts with a backlog of `left`. `patience` is the longest time to wait without progress.
    pub(super) fn new(
        subject: &'static str,
        left: u64,
        patience: Duration,
        now: Instant,
    ) -> Countdown {
        let first = Sample { at: now, left };
        Countdown {
            subject,
            patience,
            first,
            lowest: first,
            shown_at: first.at,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.lowest.left == 0
    }

    /// Returns whether to keep waiting: the backlog is not empty, and it has shrunk within
    /// `patience`.
    pub(super) fn is_running(&self, now: Instant) -> bool {
        !self.is_done() && now - self.lowest.at < self.patience
    }

    /// Records the current backlog. Every few seconds, returns a progress line to print.
    pub(super) fn update(&mut self, left: u64, now: Instant) -> Option<String> {
        if left < self.lowest.left {
            self.lowest = Sample { at: now, left };
        }
        if left == 0 || now < self.shown_at + LINE_INTERVAL {
            return None;
        }
        self.shown_at = now;
        let idle = now - self.lowest.at;
        let done = self.first.left - self.lowest.left;
        let subject = self.subject;
        if done == 0 || idle > LINE_INTERVAL {
            return Some(format!(
                "{subject}: {left}, no progress for {} s of at most {} s",
                idle.as_secs(),
                self.patience.as_secs()
            ));
        }
        let rate = done as f64 / (now - self.first.at).as_secs_f64();
        let estimate = left as f64 / rate;
        let hint = if estimate > LONG_WAIT.as_secs_f64() {
            "; less input (--feed-rate, or a shorter file) shortens this"
        } else {
            ""
        };
        Some(format!(
            "{subject}: {left}, about {estimate:.0} s at {rate:.1} a second{hint}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_goes_on_with_an_estimate_until_the_backlog_stops_shrinking() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut countdown = Countdown::new("lag", 1000, Duration::from_secs(60), began);
        let line = countdown.update(900, at(50)).unwrap();
        assert!(line.starts_with("lag: 900, about 450 s") && line.contains("--feed-rate"));
        assert!(
            countdown
                .update(900, at(100))
                .unwrap()
                .contains("no progress for 50 s")
        );
        assert!(countdown.is_running(at(109)) && !countdown.is_running(at(110)));
    }
}

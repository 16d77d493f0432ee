//! The progress bar of `ottla bench`.

use std::{cell::Cell, io::IsTerminal as _, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use ottla_bench::Run;

const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// A progress bar that is shown only if standard error is a terminal.
pub(super) struct Progress {
    bar: ProgressBar,
    warm_up: Duration,
    /// Record count at the previous update, for computing the current rate.
    records: Cell<u64>,
}

impl Progress {
    pub(super) fn new(warm_up: Duration, duration: Duration) -> Progress {
        let bar = if std::io::stderr().is_terminal() {
            let all = warm_up.saturating_add(duration).as_millis();
            ProgressBar::new(u64::try_from(all).unwrap_or(u64::MAX))
        } else {
            ProgressBar::hidden()
        };
        if let Ok(style) = ProgressStyle::with_template("{wide_bar} {elapsed} {msg}") {
            bar.set_style(style);
        }
        bar.set_message("preparing");
        Progress {
            bar,
            warm_up,
            records: Cell::new(0),
        }
    }

    /// Sleeps for one update interval, then updates the progress bar.
    pub(super) async fn tick(&self, run: &Run) {
        tokio::time::sleep(UPDATE_INTERVAL).await;
        let elapsed = run.elapsed();
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let records = run.records();
        let rate = (records - self.records.replace(records)) as f64 / UPDATE_INTERVAL.as_secs_f64();
        let phase = if elapsed < self.warm_up {
            "warming up"
        } else {
            "measuring"
        };
        self.bar.set_position(millis);
        self.bar
            .set_message(format!("{phase}, {rate:.0} records/s"));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

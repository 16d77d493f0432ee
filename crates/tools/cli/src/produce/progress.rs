//! The progress bar of `ottla produce`.

use std::{cell::OnceCell, io::IsTerminal as _, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

use super::deliveries::DeliveryStats;
use crate::text::counted;

/// Delay before the progress bar appears, so that short runs show none.
const SHOW_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Progress {
    is_wanted: bool,
    size_bytes: Option<u64>,
    began: Instant,
    bar: OnceCell<ProgressBar>,
}

impl Progress {
    /// Creates a progress bar that is shown only on a terminal, and not while input is typed
    /// interactively.
    pub(super) fn new(size_bytes: Option<u64>, is_quiet: bool) -> Progress {
        let is_typed = size_bytes.is_none() && std::io::stdin().is_terminal();
        Progress {
            is_wanted: !is_quiet && !is_typed && std::io::stderr().is_terminal(),
            size_bytes,
            began: Instant::now(),
            bar: OnceCell::new(),
        }
    }

    pub(super) fn advance(&self, bytes_read: u64, stats: &DeliveryStats) {
        if !self.is_wanted || self.began.elapsed() < SHOW_AFTER {
            return;
        }
        let bar = self.bar.get_or_init(|| bar(self.size_bytes));
        bar.set_position(bytes_read);
        let failed = stats.failed();
        let failed = match failed {
            0 => String::new(),
            _ => format!(", {failed} failed"),
        };
        bar.set_message(format!("{}{failed}", counted(stats.delivered(), "record")));
    }

    pub(super) fn end(&self) {
        if let Some(bar) = self.bar.get() {
            bar.finish_and_clear();
        }
    }
}

fn bar(size_bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match size_bytes {
        Some(size) => (
            ProgressBar::new(size),
            "{wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta} {msg}",
        ),
        None => (
            ProgressBar::new_spinner(),
            "{spinner} {bytes} {bytes_per_sec} {elapsed} {msg}",
        ),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

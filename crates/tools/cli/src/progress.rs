//! The progress bar of commands that read or write many records.

use std::{cell::OnceCell, io::IsTerminal as _, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

/// Delay before the progress bar appears, so that short runs show none.
const SHOW_AFTER: Duration = Duration::from_secs(1);

/// The size of the work.
#[derive(Clone, Copy)]
pub(crate) enum Total {
    Bytes(u64),
    UnknownBytes,
    Offsets(u64),
}

/// A progress bar that is shown only on a terminal, and is cleared when it is dropped.
pub(crate) struct Progress {
    is_wanted: bool,
    total: Total,
    began: Instant,
    bar: OnceCell<ProgressBar>,
}

impl Progress {
    pub(crate) fn new(total: Total, is_quiet: bool) -> Progress {
        Progress {
            is_wanted: !is_quiet && std::io::stderr().is_terminal(),
            total,
            began: Instant::now(),
            bar: OnceCell::new(),
        }
    }

    pub(crate) fn advance(&self, position: u64, message: impl FnOnce() -> String) {
        if !self.is_wanted || self.began.elapsed() < SHOW_AFTER {
            return;
        }
        let bar = self.bar.get_or_init(|| bar(self.total));
        bar.set_position(position);
        bar.set_message(message());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = self.bar.get() {
            bar.finish_and_clear();
        }
    }
}

fn bar(total: Total) -> ProgressBar {
    let (bar, template) = match total {
        Total::Bytes(size) => (
            ProgressBar::new(size),
            "{wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta} {msg}",
        ),
        Total::UnknownBytes => (
            ProgressBar::new_spinner(),
            "{spinner} {bytes} {bytes_per_sec} {elapsed} {msg}",
        ),
        Total::Offsets(count) => (ProgressBar::new(count), "{wide_bar} {percent}% {eta} {msg}"),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

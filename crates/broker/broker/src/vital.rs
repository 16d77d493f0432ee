//! Aborts the process when an essential background task panics.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use tracing::error;

/// Runs a task and aborts the process if it panics. Without the task the broker would look healthy
/// and keep its leaderships while not working; aborting triggers a failover.
pub async fn vital(name: &'static str, task: impl Future<Output = ()>) {
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        error!(task = name, "essential task panicked, aborting");
        std::process::abort();
    }
}

//! Tasks that a broker cannot do without.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use tracing::error;

/// Runs a task whose panic ends the process: without it the broker would look alive, keep its leaderships
/// and serve less than it says. Elsewhere its partitions and groups go on.
pub async fn vital(name: &'static str, task: impl Future<Output = ()>) {
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        error!(
            task = name,
            "a task that this broker needs has panicked: the process ends"
        );
        std::process::abort();
    }
}

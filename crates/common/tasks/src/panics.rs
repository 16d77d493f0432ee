//! Tells the server's panic hook whether a panic will be caught. If not, the hook aborts.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
};

thread_local! {
    static CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether a panic on this thread would currently be caught and handled.
pub fn panics_are_caught() -> bool {
    CAUGHT.get()
}

/// Marks the current thread as one on which a panic does not abort the process. This is for threads
/// that serve connections, where tokio catches a panic and only one connection or request fails.
/// A [`crate::Task`] on such a thread still follows its failure policy.
pub fn catch_panics_on_this_thread() {
    CAUGHT.set(true);
}

/// Runs `job` and catches its panic instead of aborting the process. Any state that the job shares
/// with other code must stay usable after a panic.
///
/// # Errors
/// The job panicked. The error is the panic's payload.
pub fn catch_panic<T>(job: impl FnOnce() -> T) -> std::thread::Result<T> {
    let outer = CAUGHT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(job));
    CAUGHT.set(outer);
    result
}

//! Tells the server's panic hook whether a panic will be handled. The hook aborts on any other.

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

/// Marks a thread of a runtime that serves connections. There tokio catches a panic, which fails
/// only one connection or request. A [`crate::Task`] on such a thread still follows its policy.
pub fn catch_panics_on_this_thread() {
    CAUGHT.set(true);
}

/// Runs `job`, whose panic does not abort the process. What it shares must stay usable if it does.
///
/// # Errors
/// The job panicked. The error is the panic's payload.
pub fn catch_panic<T>(job: impl FnOnce() -> T) -> std::thread::Result<T> {
    let outer = CAUGHT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(job));
    CAUGHT.set(outer);
    result
}

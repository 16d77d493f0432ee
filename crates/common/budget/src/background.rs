//! Threads for computations whose cost a tenant chooses, such as validating or parsing a schema.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle, Runtime};

/// The stack size of threads that parse client input. In a debug build, compiling a regular
/// expression within the parser's own limits has overflowed a stack of 4 MiB.
pub const STACK_BYTES: usize = 16 << 20;

/// The pool of low-priority threads. They are separate from all other pools, because an
/// unprivileged thread that has lowered its priority cannot raise it again.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .thread_name("ottla-background")
        .thread_stack_size(STACK_BYTES)
        .on_thread_start(|| {
            // On Linux the nice value belongs to the calling thread. Failure only costs latency.
            _ = rustix::process::nice(10);
            ottla_tasks::catch_panics_on_this_thread();
        })
        .build()
        .expect("a runtime without drivers opens nothing")
});

/// Returns a runtime for `spawn_blocking` whose threads have a lower CPU priority than the network
/// and shard threads. It runs no async tasks. The caller must limit its number of jobs with a
/// [`crate::Budget`].
pub fn background() -> &'static Handle {
    POOL.handle()
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn background_work_has_a_large_stack() {
        let use_stack = || std::hint::black_box(&mut [1_u8; 6 << 20])[0];
        let job = super::background().spawn_blocking(use_stack);
        assert_eq!(job.await.unwrap(), 1);
    }

    #[tokio::test]
    async fn a_panic_of_background_work_does_not_abort() {
        let job = super::background().spawn_blocking(ottla_tasks::panics_are_caught);
        assert!(job.await.unwrap());
    }

    #[tokio::test]
    async fn background_work_has_a_lower_priority() {
        let niceness = || rustix::process::nice(0).unwrap();
        let lowered = super::background().spawn_blocking(niceness).await.unwrap();
        assert_eq!(lowered, (niceness() + 10).min(19));
    }
}

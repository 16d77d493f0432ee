//! Threads for computations whose cost a tenant chooses, such as validating or parsing a schema.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle, Runtime};

/// Process-wide, because a thread cannot get its priority back.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .thread_name("ottla-background")
        // On Linux the nice value belongs to the calling thread. Failure only costs latency.
        .on_thread_start(|| _ = rustix::process::nice(10))
        .build()
        .expect("a runtime without drivers opens nothing")
});

/// Returns a handle whose blocking threads yield the CPU to the network and shard threads. It runs
/// no async tasks, and the caller bounds its jobs with a [`crate::Budget`].
pub fn background() -> &'static Handle {
    POOL.handle()
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn x20_background_work_has_a_lower_priority() {
        let niceness = || rustix::process::nice(0).unwrap();
        let lowered = super::background().spawn_blocking(niceness).await.unwrap();
        assert_eq!(lowered, (niceness() + 10).min(19));
    }
}

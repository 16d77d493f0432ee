//! The server's panic hook.

use tracing::error;

/// The threads on which a panic only closes one Kafka or HTTP connection.
const CONNECTION_THREADS: [&str; 2] = ["ottla-data", "ottla-http"];

/// Installs a hook that aborts the process on a panic, so that its partitions fail over. A node
/// that lost a shard or Raft thread would otherwise look alive while serving nothing.
///
/// Panics on connection threads and in log reads do not abort. A panicking read returns an error,
/// because it would panic on the next leader too.
pub(crate) fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let backtrace = std::backtrace::Backtrace::capture();
        error!(thread = name, %panic, %backtrace, "panic");
        if !CONNECTION_THREADS.contains(&name) && !ottla_server::panics_are_caught() {
            eprintln!("ottla: panic on thread {name}: {panic}");
            std::process::abort();
        }
    }));
}

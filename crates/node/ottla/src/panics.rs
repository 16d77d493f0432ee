//! The server's panic hook.

use tracing::error;

/// Installs a hook that aborts the process on a panic, so that its partitions fail over. A node
/// that lost a shard or Raft thread would otherwise look alive while serving nothing.
///
/// The hook does not abort if the panic will be caught. That is so in a connection's task, in a
/// background task with its own panic policy, and in a log read. Failing over would not help a log
/// read, because it would panic on the next leader too.
pub(crate) fn abort_on_panic(print_last: fn(std::fmt::Arguments<'_>)) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let backtrace = std::backtrace::Backtrace::capture();
        error!(thread = name, %panic, %backtrace, "panic");
        if !ottla_server::panics_are_caught() {
            print_last(format_args!("ottla: panic on thread {name}: {panic}"));
            std::process::abort();
        }
    }));
}

//! Exit reasons of the server process and their exit codes.

use std::{io, process::ExitCode};

/// The reason why a server process exits. Each kind of failure has its own exit code.
#[derive(Debug, thiserror::Error)]
pub enum ExitReason {
    /// A signal triggered a graceful shutdown, which completed.
    #[error("stopped")]
    Stopped,
    #[error("{0}")]
    Config(String),
    /// A listener, named by its config key or its Kafka name, could not be bound.
    #[error("listener {listener}: bind {address}: {error}")]
    Bind {
        listener: String,
        address: String,
        error: io::Error,
    },
    /// Startup failed while opening a directory or starting a role.
    #[error("{0}")]
    Start(String),
    /// The running broker or controller failed permanently.
    #[error("{0}")]
    Fatal(String),
    /// The shutdown took longer than `ottla.shutdown.timeout.ms`.
    #[error("shutdown did not finish within ottla.shutdown.timeout.ms")]
    ShutdownTimeout,
    /// A second signal interrupted the graceful shutdown.
    #[error("a second signal interrupted the shutdown")]
    SecondSignal,
}

impl ExitReason {
    pub fn code(&self) -> u8 {
        match self {
            ExitReason::Stopped => 0,
            ExitReason::Bind { .. } | ExitReason::Start(_) => 1,
            ExitReason::Config(_) => 2,
            ExitReason::Fatal(_) => 3,
            ExitReason::ShutdownTimeout => 4,
            // 128 + 15, the conventional exit code of a process killed by SIGTERM.
            ExitReason::SecondSignal => 143,
        }
    }
}

impl From<&ExitReason> for ExitCode {
    fn from(reason: &ExitReason) -> ExitCode {
        ExitCode::from(reason.code())
    }
}

/// Exits immediately, without waiting for running tasks or writing the clean-shutdown marker.
#[allow(unsafe_code, reason = "neither std nor rustix has _exit")]
pub(crate) fn exit_now(reason: &ExitReason) -> ! {
    tracing::error!(%reason, "exiting immediately");
    // `std::process::exit` would run RocksDB's static destructors, which crashes a thread that is
    // opening or closing the store.
    // SAFETY: the call takes no pointers, and runs no more code of this process.
    unsafe { libc::_exit(reason.code().into()) }
}

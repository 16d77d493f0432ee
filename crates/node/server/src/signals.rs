//! Handles SIGTERM and SIGINT. The first signal starts a graceful shutdown; the second forces an
//! exit.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::ExitReason;

pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Installs the signal handlers, replacing the default action of terminating the process.
    pub(crate) fn listen() -> Result<Signals, ExitReason> {
        let start = |kind| {
            signal(kind).map_err(|error| ExitReason::Start(format!("listen for signals: {error}")))
        };
        Ok(Signals {
            terminate: start(SignalKind::terminate())?,
            interrupt: start(SignalKind::interrupt())?,
        })
    }

    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

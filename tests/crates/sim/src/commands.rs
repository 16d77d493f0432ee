//! Carries the commands of `Link::execute`, such as barriers, over the simulated network.
//!
//! A command is resent until its deadline, so it must be idempotent. `admins.rs` simulates retries
//! of the other commands.

use std::sync::mpsc;

use futures::{FutureExt as _, channel::oneshot};
use tokio::time::Instant;

use ottla_link::{ControllerError, Link};
use ottla_metadata::{Command, Outcome};

use crate::params::{MS, Micros};

const RETRY_BACKOFF: Micros = 20 * MS;

pub(crate) struct PendingCommand {
    pub(crate) command: Command,
    pub(crate) deadline: Instant,
    reply: oneshot::Sender<(u64, Outcome)>,
    /// Request token of the latest attempt.
    pub(crate) token: Option<u64>,
    pub(crate) send_at: Micros,
}

/// The controller commands that one broker is waiting for.
#[derive(Default)]
pub(crate) struct Commands {
    pub(crate) submitted: Option<mpsc::Receiver<PendingCommand>>,
    pub(crate) pending: Vec<PendingCommand>,
}

impl Commands {
    /// Makes `link` submit its commands to the returned queue.
    pub(crate) fn attach(link: &Link) -> Commands {
        let (submit, submitted) = mpsc::channel();
        link.set_transport(move |command, deadline| {
            let (reply, response) = oneshot::channel();
            let _ = submit.send(PendingCommand {
                command,
                deadline,
                reply,
                token: None,
                send_at: 0,
            });
            async { response.await.map_err(|_| ControllerError::TimedOut) }.boxed()
        });
        Commands {
            submitted: Some(submitted),
            pending: Vec::new(),
        }
    }

    /// Completes the command with this token, or schedules a retry if no controller was active.
    pub(crate) fn on_response(&mut self, now: Micros, token: u64, result: Option<(u64, Outcome)>) {
        let index = self
            .pending
            .iter()
            .position(|call| call.token == Some(token));
        match (index, result) {
            (Some(index), Some(result)) => drop(self.pending.remove(index).reply.send(result)),
            (Some(index), None) => self.pending[index].send_at = now + RETRY_BACKOFF,
            (None, _) => {}
        }
    }
}

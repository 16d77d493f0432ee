//! Carries the commands of `Link::execute`, such as barriers, over the simulated network.
//!
//! A command is resent until its deadline, so it must be idempotent. `admins.rs` simulates retries
//! of the other commands.

use std::sync::mpsc;

use futures::{FutureExt as _, channel::oneshot};
use tokio::time::Instant;

use ottla_link::{ControllerError, Link};
use ottla_metadata::{Command, Outcome};

use crate::{
    event::Request,
    params::{MS, Micros, SECOND},
    world::World,
};

const ATTEMPT_TIMEOUT: Micros = 2 * SECOND;
const RETRY_BACKOFF: Micros = 20 * MS;

struct PendingCommand {
    command: Command,
    deadline: Instant,
    reply: oneshot::Sender<(u64, Outcome)>,
    /// Request token of the latest attempt.
    token: Option<u64>,
    send_at: Micros,
}

/// The controller commands that one broker is waiting for.
#[derive(Default)]
pub(crate) struct Commands {
    submitted: Option<mpsc::Receiver<PendingCommand>>,
    pending: Vec<PendingCommand>,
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

impl World {
    /// Sends a broker's new controller commands and retries, and expires those past their deadline.
    pub(crate) fn send_commands(&mut self, node: usize) {
        let at = &mut self.nodes[node];
        let mut pending = std::mem::take(&mut at.link.commands.pending);
        pending.extend(
            at.link
                .commands
                .submitted
                .iter()
                .flat_map(mpsc::Receiver::try_iter),
        );
        pending.retain(|call| at.deadline(0) < call.deadline);
        for call in &mut pending {
            if call.send_at <= self.now {
                let (token, command) = (self.new_id(), Box::new(call.command.clone()));
                (call.token, call.send_at) = (Some(token), self.now + ATTEMPT_TIMEOUT);
                if matches!(*command, Command::Barrier) {
                    self.trace
                        .reach("a leader checked its leadership with the controller");
                }
                self.send_to_controller(node, Request::Execute { token, command });
            }
        }
        self.nodes[node].link.commands.pending = pending;
    }
}

//! Carries the commands of `ControllerClient::execute`, such as barriers, over the simulated
//! network.
//!
//! A command is resent until its deadline, so it must be idempotent. `admins.rs` simulates retries
//! of the other commands.

use std::sync::mpsc;

use futures::{FutureExt as _, channel::oneshot};
use tokio::time::Instant;

use ottla_controller_client::{ControllerClient, ControllerError, PendingCall, Transport};
use ottla_metadata::{
    Command, Outcome,
    balancer::{Request, Status},
};
use ottla_types::BrokerId;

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
    pub(crate) size_queries: Option<mpsc::Receiver<SizeQuery>>,
}

/// A broker's query to the balancer for the sizes of the replicas that the broker has to rebuild.
pub(crate) struct SizeQuery {
    pub(crate) broker_id: BrokerId,
    pub(crate) reply: oneshot::Sender<Status>,
}

struct Queues {
    commands: mpsc::Sender<PendingCommand>,
    size_queries: mpsc::Sender<SizeQuery>,
}

impl Transport for Queues {
    fn execute(&self, command: Command, deadline: Instant) -> PendingCall<(u64, Outcome)> {
        let (reply, response) = oneshot::channel();
        let _ = self.commands.send(PendingCommand {
            command,
            deadline,
            reply,
            token: None,
            send_at: 0,
        });
        async { response.await.map_err(|_| ControllerError::TimedOut) }.boxed()
    }

    fn call_balancer(&self, request: &Request) -> PendingCall<Status> {
        let (reply, response) = oneshot::channel();
        if let Request::Sizes(broker_id) = *request {
            let _ = self.size_queries.send(SizeQuery { broker_id, reply });
        }
        async { response.await.map_err(|_| ControllerError::TimedOut) }.boxed()
    }
}

impl Commands {
    /// Makes `controller_client` submit its commands to the returned queue.
    pub(crate) fn attach(controller_client: &ControllerClient) -> Commands {
        let (submit, submitted) = mpsc::channel();
        let (ask, asked) = mpsc::channel();
        controller_client.set_transport(Queues {
            commands: submit,
            size_queries: ask,
        });
        Commands {
            size_queries: Some(asked),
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

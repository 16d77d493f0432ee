//! A pipelined connection to one broker.
//!
//! # Invariants
//! * Requests are written in the order of [`Connection::start`], with increasing correlation ids.
//!   The idempotent producer depends on this.
//! * Every started request completes exactly once, with its response or a disconnection error.
//! * A request timeout closes the connection, so that a late response cannot be confused with that
//!   of a retry.

mod io;
mod sasl;
mod socket;
mod versions;

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use ottla_security::ClientSecurity;
use ottla_wire::{Request, RequestFrame, encode_request, negotiate};

use crate::{config::ClientConfig, error::RequestError};

pub(crate) use versions::{ServedVersions, api_versions_request};

/// Capacity of the queue of unwritten requests. Callers keep far fewer in flight.
const OUTGOING_MAX: usize = 1024;

/// A handle to an open connection; cheap to clone.
#[derive(Clone)]
pub(crate) struct Connection {
    shared: Arc<Shared>,
    versions: Arc<ServedVersions>,
}

struct Shared {
    address: String,
    client_id: String,
    pending: Mutex<Pending>,
    ended: CancellationToken,
}

struct Pending {
    next_correlation_id: i32,
    waiting: VecDeque<Waiting>,
    outgoing: mpsc::Sender<Outgoing>,
    /// Receives the response to the SASL request in flight.
    sasl_response: Option<oneshot::Sender<Bytes>>,
    /// The reason the connection was closed, or `None` while it is open.
    end: Option<String>,
}

struct Waiting {
    correlation_id: i32,
    response: oneshot::Sender<Result<Bytes, RequestError>>,
}

struct Outgoing {
    chunks: Vec<Bytes>,
    /// For requests without a response (`acks=0`): notified once the request is written to the
    /// socket.
    written: Option<oneshot::Sender<Result<Bytes, RequestError>>>,
}

/// The pending response to an in-flight request.
pub(crate) struct PendingResponse {
    receiver: oneshot::Receiver<Result<Bytes, RequestError>>,
    deadline: Instant,
    shared: Arc<Shared>,
}

impl Connection {
    /// Connects, logs in and negotiates API versions before `deadline`.
    pub(crate) fn open<'a>(
        address: &'a str,
        config: &'a ClientConfig,
        deadline: Instant,
        tasks: &'a TaskTracker,
        shutdown: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Connection, RequestError>> {
        Box::pin(async move {
            let deadline = deadline.min(Instant::now() + config.connect_timeout);
            let fail = |reason: String| RequestError::Connect {
                address: address.to_owned(),
                reason,
            };
            let timed_out = |_| fail("timed out".to_owned());
            let local = config
                .local_broker
                .as_ref()
                .filter(|local| local.address == address);
            let (reading, mut writing) = match local {
                Some(local) => {
                    socket::connect_local(local).map_err(|error| fail(error.to_string()))?
                }
                None => {
                    let connecting =
                        timeout_at(deadline, socket::connect(address, &config.security));
                    connecting.await.map_err(timed_out)??
                }
            };
            let security = match local {
                Some(_) => ClientSecurity::default(),
                None => config.security.clone(),
            };
            let (outgoing, to_write) = mpsc::channel(OUTGOING_MAX);
            let shared = Arc::new(Shared {
                address: address.to_owned(),
                client_id: config.client_id.clone(),
                pending: Mutex::new(Pending {
                    next_correlation_id: 0,
                    waiting: VecDeque::new(),
                    outgoing,
                    sasl_response: None,
                    end: None,
                }),
                ended: shutdown.child_token(),
            });
            // Stop the tasks if this function fails or is cancelled.
            let abort = shared.ended.clone().drop_guard();
            tasks.spawn(io::read(
                reading,
                config.response_bytes_max,
                Arc::clone(&shared),
            ));
            // Report a failed login or version negotiation as a connect error, which tells the
            // caller that its own request was not sent.
            let not_sent = |error| match error {
                RequestError::Authentication { .. } => error,
                other => fail(other.to_string()),
            };
            let login = timeout_at(deadline, sasl::log_in(&mut writing, &shared, &security));
            let renew_at = login.await.map_err(timed_out)?.map_err(not_sent)?;
            tasks.spawn(io::write(
                writing,
                to_write,
                Arc::clone(&shared),
                security,
                renew_at,
            ));
            let mut connection = Connection {
                shared,
                versions: Arc::default(),
            };
            let versions = versions::query(&connection, config.acting_as.as_ref(), deadline).await;
            connection.versions = Arc::new(versions.map_err(not_sent)?);
            abort.disarm();
            Ok(connection)
        })
    }

    /// Returns whether the connection accepts new requests.
    pub(crate) fn is_open(&self) -> bool {
        !self.shared.ended.is_cancelled()
    }

    /// Closes the connection and fails all in-flight requests with `reason`.
    pub(crate) fn close(&self, reason: &str) {
        self.shared.end(reason);
    }

    pub(crate) fn address(&self) -> &str {
        &self.shared.address
    }

    pub(crate) fn client_id(&self) -> &str {
        &self.shared.client_id
    }

    /// Returns the highest version of `R` that both sides support, up to `cap`.
    pub(crate) fn version_of<R: Request>(&self, cap: i16) -> Result<i16, RequestError> {
        self.versions
            .get(R::API.key())
            .and_then(|served| negotiate::<R>(served, cap.min(versions::highest_sent(R::API))))
            .ok_or_else(|| self.versions.unsupported(R::API, self.address()))
    }

    /// Queues a request for writing, in order and without blocking.
    pub(crate) fn start(
        &self,
        mut frame: RequestFrame,
        expects_response: bool,
        deadline: Instant,
    ) -> Result<PendingResponse, RequestError> {
        let (response, receiver) = oneshot::channel();
        let mut pending = self.shared.pending.lock();
        let rejected = |reason: &str| RequestError::Connect {
            address: self.shared.address.clone(),
            reason: reason.to_owned(),
        };
        if let Some(reason) = &pending.end {
            return Err(rejected(reason));
        }
        let correlation_id = pending.next_correlation_id;
        frame.set_correlation_id(correlation_id);
        let Ok(permit) = pending.outgoing.clone().try_reserve_owned() else {
            return Err(rejected("the send queue is full"));
        };
        pending.next_correlation_id = (correlation_id + 1) % sasl::CORRELATION_ID;
        let chunks = frame.into_chunks();
        let written = if expects_response {
            pending.waiting.push_back(Waiting {
                correlation_id,
                response,
            });
            None
        } else {
            Some(response)
        };
        permit.send(Outgoing { chunks, written });
        drop(pending);
        Ok(PendingResponse {
            receiver,
            deadline,
            shared: Arc::clone(&self.shared),
        })
    }

    /// Sends a request and waits for its decoded response.
    pub(crate) async fn call<R: Request>(
        &self,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, RequestError> {
        let frame = encode_request(version, &self.shared.client_id, request)?;
        let bytes = self.start(frame, true, deadline)?.wait().await?;
        Ok(ottla_wire::decode_response::<R>(version, bytes)?)
    }
}

impl PendingResponse {
    /// Waits for the response. Closes the connection if the deadline passes.
    pub(crate) async fn wait(self) -> Result<Bytes, RequestError> {
        match timeout_at(self.deadline, self.receiver).await {
            Ok(Ok(response)) => response,
            // The runtime shut down and dropped the connection's tasks.
            Ok(Err(_)) => Err(self.shared.disconnected("the client stopped")),
            Err(_) => {
                self.shared.end("a request timed out");
                Err(RequestError::TimedOut {
                    address: self.shared.address.clone(),
                })
            }
        }
    }
}

impl Shared {
    fn disconnected(&self, reason: &str) -> RequestError {
        RequestError::Disconnected {
            address: self.address.clone(),
            reason: reason.to_owned(),
        }
    }

    /// Closes the connection and fails its in-flight requests. Only the first reason is stored.
    fn end(&self, reason: &str) {
        let waiting = {
            let mut pending = self.pending.lock();
            if pending.end.is_none() {
                pending.end = Some(reason.to_owned());
            }
            std::mem::take(&mut pending.waiting)
        };
        self.ended.cancel();
        for waiting in waiting {
            // The caller may have stopped waiting for the response.
            let _ = waiting.response.send(Err(self.disconnected(reason)));
        }
    }

    /// Completes the oldest in-flight request. Returns `false` if the correlation id does not
    /// match.
    fn complete(&self, correlation_id: i32, body: Bytes) -> bool {
        let mut pending = self.pending.lock();
        if correlation_id == sasl::CORRELATION_ID {
            return pending
                .sasl_response
                .take()
                .is_some_and(|response| response.send(body).is_ok());
        }
        let matches = pending
            .waiting
            .front()
            .is_some_and(|oldest| oldest.correlation_id == correlation_id);
        if !matches {
            return false;
        }
        let oldest = pending.waiting.pop_front();
        drop(pending);
        if let Some(oldest) = oldest {
            let _ = oldest.response.send(Ok(body));
        }
        true
    }
}

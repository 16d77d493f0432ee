//! The registry's limits on memory, which follow the node's, and on threads. Tenants share them
//! fairly (guarantee `tenant-fairness`).

use std::time::Duration;

use axum::{
    body::{Body, Bytes, HttpBody as _},
    http::StatusCode,
};
use futures::StreamExt as _;
use tokio::time::{sleep, timeout};

use ottla_budget::{Budget, Lease};
use ottla_ledger::{Tenant, Usage};

use crate::error::{Code, Error, Result};

/// Maximum size of a request body: the largest schema, escaped as a JSON string.
const BODY_BYTES_MAX: usize = 3 * ottla_schema::SCHEMA_BYTES_MAX;
/// How long a request may hold memory or a thread while another tenant waits for it.
const CONTENDED_HOLD_MAX: Duration = Duration::from_secs(1);
/// A handler that has run for this long fails instead of checking a further version.
const HANDLER_TIME_MAX: Duration = Duration::from_secs(5);
/// Responses up to this size do not count against the memory budget, so clients that read slowly
/// cannot block them. Each connection has at most one response in flight.
pub(crate) const SMALL_RESPONSE_BYTES: usize = 64 << 10;

/// A smaller node is treated as one of this size, below which the largest request or listing would
/// not fit.
const MEMORY_BYTES_MIN: u64 = 256 << 20;

/// The registry's limits on memory, in bytes. The default is that of a large node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacities {
    pub(crate) stored: usize,
    pub(crate) cached: usize,
    pub(crate) requests: usize,
    pub(crate) responses: usize,
}

impl Capacities {
    /// Returns the limits of a node with this much memory, which is `None` if it is unknown.
    pub(crate) fn of(memory_bytes: Option<u64>) -> Capacities {
        let memory = memory_bytes.unwrap_or(u64::MAX).max(MEMORY_BYTES_MIN);
        let part = |divisor: u64, most: usize| {
            usize::try_from(memory / divisor).map_or(most, |bytes| bytes.min(most))
        };
        Capacities {
            stored: part(8, 256 << 20),
            cached: part(16, 128 << 20),
            requests: part(32, 32 << 20),
            responses: part(10, 64 << 20),
        }
    }
}

impl Default for Capacities {
    fn default() -> Capacities {
        Capacities::of(None)
    }
}

pub(crate) struct Limits {
    pub(crate) bodies: Budget,
    pub(crate) body_timeout: Duration,
    pub(crate) responses: Budget,
    /// Threads for handlers that parse schemas. All other handlers use `readers`, so that expensive
    /// schemas delay neither look-ups nor the broker. A tenant gets one of the two threads.
    pub(crate) parsers: Budget,
    pub(crate) readers: Budget,
    /// Serializes this node's writes.
    pub(crate) writers: Budget,
}

/// A request or response body, and its reservation in the memory budget.
#[derive(Default)]
pub(crate) struct Charged {
    pub(crate) bytes: Vec<u8>,
    pub(crate) _memory: Option<Lease>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Limits {
    pub(crate) fn new(capacities: Capacities) -> Limits {
        Limits {
            bodies: Budget::new("registry_request_bytes", capacities.requests),
            body_timeout: Duration::from_secs(10),
            responses: Budget::new("registry_response_bytes", capacities.responses),
            parsers: Budget::new("registry_parsers", 2),
            readers: Budget::new("registry_readers", 2),
            writers: Budget::new("registry_writers", 1),
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 5] {
        [
            &self.bodies,
            &self.responses,
            &self.parsers,
            &self.readers,
            &self.writers,
        ]
        .map(Budget::usage)
    }

    /// Reserves memory for a request body, waiting if necessary, and reads the body. A body of
    /// unknown length reserves the maximum size.
    pub(crate) async fn read_body(&self, tenant: &Tenant, body: Body) -> Result<Charged> {
        let too_large =
            || Code::TooLarge.with(format!("The request exceeds {BODY_BYTES_MAX} bytes."));
        let length = match body.size_hint().exact().map(usize::try_from) {
            None => BODY_BYTES_MAX,
            Some(Ok(length @ ..=BODY_BYTES_MAX)) => length,
            Some(_) => return Err(discard(body, too_large()).await),
        };
        let mut memory = self.bodies.acquire(tenant, length).await;
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::with_capacity(length);
        let read = async {
            while let Some(chunk) = chunks.next().await {
                let chunk = chunk.map_err(|error| Error::http(StatusCode::BAD_REQUEST, error))?;
                if bytes.len() + chunk.len() > length {
                    return Err(too_large());
                }
                bytes.extend_from_slice(&chunk);
            }
            Ok(())
        };
        let overdue = timeout(self.body_timeout, async {
            sleep(CONTENDED_HOLD_MAX).await;
            self.bodies.reclaiming(tenant).await;
        });
        let result = tokio::select! {
            result = read => result,
            _ = overdue => {
                let reason = "The request body arrived too slowly.";
                return Err(Error::http(StatusCode::REQUEST_TIMEOUT, reason));
            }
        };
        if let Err(error) = result {
            drop((bytes, memory));
            return Err(discard(Body::from_stream(chunks), error).await);
        }
        bytes.shrink_to_fit();
        memory.resize(bytes.capacity());
        Ok(Charged {
            bytes,
            _memory: Some(memory),
        })
    }

    /// Counts a large response against the tenant's memory budget until it is sent or its
    /// connection closes. Fails if the budget is exhausted.
    pub(crate) fn charge_response(&self, tenant: &Tenant, mut body: String) -> Result<Bytes> {
        body.shrink_to_fit();
        if body.len() <= SMALL_RESPONSE_BYTES {
            return Ok(Bytes::from(body));
        }
        let memory = self.responses.try_acquire(tenant, body.len());
        let memory = memory.map_err(|error| Error::http(StatusCode::TOO_MANY_REQUESTS, error))?;
        Ok(Bytes::from_owner(Charged {
            bytes: body.into_bytes(),
            _memory: Some(memory),
        }))
    }
}

/// Reads and discards the body of a refused request for a short time, and then returns `error`.
/// Closing a connection with unread data resets it, and the client would miss the response.
pub(crate) async fn discard(body: Body, error: Error) -> Error {
    let mut chunks = body.into_data_stream();
    let skip = async { while let Some(Ok(_)) = chunks.next().await {} };
    let _ = timeout(CONTENDED_HOLD_MAX, skip).await;
    error
}

/// Fails if a handler must stop after running for `elapsed`: it has reached the time limit, or
/// another tenant is waiting for one of `threads`.
pub(crate) fn check_time(threads: &Budget, elapsed: Duration) -> Result<()> {
    if elapsed > HANDLER_TIME_MAX {
        let reason = "Checking the subject's versions takes too long. Delete old versions.";
        return Err(Code::TooLarge.with(reason));
    }
    if elapsed > CONTENDED_HOLD_MAX && threads.is_starving() {
        let reason = "Checking the subject's versions takes long, and others wait. Try again.";
        return Err(Error::http(StatusCode::TOO_MANY_REQUESTS, reason));
    }
    Ok(())
}

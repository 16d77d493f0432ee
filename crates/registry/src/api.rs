//! Serves the REST API: reads a request within bounds, runs its handler, and commits its records.

mod call;
mod configs;
mod deletion;
mod routes;
mod schemas;
mod subjects;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::State,
    http::{
        HeaderMap, Method, StatusCode, Uri,
        header::{ACCEPT, CONTENT_TYPE},
    },
    response::{IntoResponse as _, Response},
};
use futures::StreamExt as _;
use percent_encoding::percent_decode_str;
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout},
};

use crate::{
    error::{Code, Error, MEDIA_TYPE, Result},
    host::Caller,
    snapshot::Snapshot,
    store::Registry,
    subject::NAME_BYTES_MAX,
};
use call::{Reply, Request};
use routes::Route;

/// Maximum size of a request body: the largest schema, escaped as a JSON string.
const BODY_BYTES_MAX: usize = 3 * ottla_schema::SCHEMA_BYTES_MAX;
/// Maximum size of all request bodies in memory.
const BODIES_BYTES_MAX: usize = 32 << 20;
/// Maximum size of all unsent responses. Small ones do not count, so slow readers cannot block them.
const RESPONSES_BYTES_MAX: usize = 64 << 20;
const SMALL_RESPONSE_BYTES: usize = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// A node pauses after this many writes. Otherwise a busy node with the lowest latency to the
/// partition leader could win every append.
const WRITES_PER_TURN: u64 = 64;

struct Api {
    registry: Registry,
    bodies: Semaphore,
    responses: Arc<Semaphore>,
    /// One thread for handlers that parse schemas and one for the others, so that expensive schemas
    /// delay neither look-ups nor the broker.
    parsing: Arc<Mutex<()>>,
    reading: Arc<Mutex<()>>,
    /// Serializes this node's writes, and counts them.
    writes: Mutex<u64>,
}

/// Returns the REST API. Every request needs a [`Caller`] extension.
pub fn router(registry: Registry) -> Router {
    let api = Api {
        registry,
        bodies: Semaphore::new(BODIES_BYTES_MAX),
        responses: Arc::new(Semaphore::new(RESPONSES_BYTES_MAX)),
        parsing: Arc::default(),
        reading: Arc::default(),
        writes: Mutex::new(0),
    };
    Router::new().fallback(serve).with_state(Arc::new(api))
}

async fn serve(
    State(api): State<Arc<Api>>,
    Extension(caller): Extension<Arc<dyn Caller>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let respond = async {
        let (body, _memory) = api.read_body(body).await?;
        let (route, mut request) = routes::find(&method, &uri, caller)?;
        (request.body, request.cluster_id) = (body, api.registry.cluster_id());
        let line = audit_line(&method, &uri, &request);
        let reply = api.execute(route, &Arc::new(request), &line).await?;
        charge_response(&api.responses, reply.body)
    };
    let result = timeout(REQUEST_TIMEOUT, respond).await.unwrap_or_else(|_| {
        Err(Code::Timeout.with("The request timed out. It may still take effect."))
    });
    api.registry.count_request(result.is_ok());
    let accepted = headers
        .get(ACCEPT)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let mut types = [
        MEDIA_TYPE,
        "application/vnd.schemaregistry+json",
        "application/json",
    ]
    .into_iter();
    let media_type = [(
        CONTENT_TYPE,
        types
            .find(|name| accepted.contains(name))
            .unwrap_or(MEDIA_TYPE),
    )];
    match result {
        Ok(body) if body.is_empty() => StatusCode::NO_CONTENT.into_response(),
        result => (media_type, result).into_response(),
    }
}

/// Describes a routed request. Each part has its own limit, so padding in one cannot hide another.
fn audit_line(method: &Method, uri: &Uri, request: &Request) -> String {
    let mut line = format!("{method} ");
    for segment in uri.path().split('/').filter(|segment| !segment.is_empty()) {
        let decoded = percent_decode_str(segment).decode_utf8_lossy();
        line.push('/');
        line.extend(decoded.chars().take(NAME_BYTES_MAX));
    }
    for name in ["permanent", "force", "recursive"] {
        if request
            .param(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            line.extend([" ", name]);
        }
    }
    line
}

fn overloaded() -> Error {
    Error::http(
        StatusCode::TOO_MANY_REQUESTS,
        "Too many large requests are in progress.",
    )
}

struct ChargedBody {
    body: String,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}

/// Charges a large response to `budget` until it is sent or its connection closes.
fn charge_response(budget: &Arc<Semaphore>, body: String) -> Result<Bytes> {
    if body.len() <= SMALL_RESPONSE_BYTES {
        return Ok(Bytes::from(body));
    }
    let bytes = u32::try_from(body.capacity().min(RESPONSES_BYTES_MAX)).unwrap_or(u32::MAX);
    let permit = Arc::clone(budget).try_acquire_many_owned(bytes);
    Ok(Bytes::from_owner(ChargedBody {
        body,
        _memory: permit.map_err(|_| overloaded())?,
    }))
}

impl Api {
    /// Reads a body, and charges each chunk to the memory budget as it arrives.
    async fn read_body(&self, body: Body) -> Result<(Vec<u8>, SemaphorePermit<'_>)> {
        let charge = |bytes: usize| {
            let permit = self
                .bodies
                .try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
            permit.map_err(|_| overloaded())
        };
        let (mut chunks, mut body, mut memory) = (body.into_data_stream(), Vec::new(), charge(0)?);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| Error::http(StatusCode::BAD_REQUEST, error))?;
            if body.len() + chunk.len() > BODY_BYTES_MAX {
                // Closing a connection with unread data resets it, and the client misses the response.
                drop((body, memory));
                while let Some(Ok(_)) = chunks.next().await {}
                return Err(
                    Code::TooLarge.with(format!("The request exceeds {BODY_BYTES_MAX} bytes."))
                );
            }
            memory.merge(charge(chunk.len())?);
            body.extend_from_slice(&chunk);
        }
        Ok((body, memory))
    }

    async fn execute(&self, route: Route, request: &Arc<Request>, line: &str) -> Result<Reply> {
        if route.may_use_cache
            && let Ok(reply) = self.run(route, request, self.registry.recent().await).await
            && !reply.is_provisional
        {
            return Ok(reply);
        }
        // Most registrations are of known schemas, so only an actual write waits for its turn.
        let (mut turn, mut started) = (None, Instant::now());
        let reply = loop {
            let snapshot = self.registry.snapshot().await?;
            let reply = self.run(route, request, snapshot.clone()).await?;
            if reply.records.is_empty() {
                return Ok(reply);
            }
            if turn.is_none() {
                // Log first: the append can complete after the client has disconnected.
                request.caller.audit(line);
                turn = self.writes.try_lock().ok();
            }
            if turn.is_none() {
                drop((snapshot, reply));
                turn = Some(self.writes.lock().await);
            } else if self.registry.commit(snapshot, &reply.records).await? {
                break reply;
            }
            started = Instant::now();
        };
        if let Some(mut writes) = turn {
            *writes += 1;
            if writes.is_multiple_of(WRITES_PER_TURN) {
                sleep((2 * started.elapsed()).min(Duration::from_millis(200))).await;
            }
        }
        Ok(reply)
    }

    async fn run(&self, route: Route, request: &Arc<Request>, snapshot: Snapshot) -> Result<Reply> {
        let parses = !request.body.is_empty() || request.param("format").is_some();
        let thread = Arc::clone(if parses { &self.parsing } else { &self.reading })
            .lock_owned()
            .await;
        let request = Arc::clone(request);
        let handled = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            route.handle(&request, &snapshot)
        });
        handled
            .await
            .map_err(|error| Error::http(StatusCode::INTERNAL_SERVER_ERROR, error))?
    }
}

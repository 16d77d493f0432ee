//! Serves the REST API: reads a request within size and time limits, runs its handler, and appends
//! the resulting records to the registry's topic.

mod call;
mod configs;
mod deletion;
mod routes;
mod schemas;
mod subjects;
#[cfg(test)]
mod tests;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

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
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use ottla_budget::{Budget, Lease};

use crate::{
    error::{Code, Error, MEDIA_TYPE, Result},
    host::Caller,
    limits,
    store::{Registry, Write},
    subject::NAME_BYTES_MAX,
};
use call::{Reply, Request};
use routes::Route;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// A node pauses briefly after this many writes. Otherwise a busy node with the lowest latency to
/// the partition leader could win every conditional append, and starve the other nodes.
const WRITES_PER_TURN: u64 = 64;

struct Api {
    registry: Registry,
    writes: AtomicU64,
}

/// Returns the REST API. Every request needs a [`Caller`] extension.
pub fn router(registry: Registry) -> Router {
    let api = Api {
        registry,
        writes: AtomicU64::new(0),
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
    let respond = api.respond(&method, &uri, caller, body);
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

/// Describes a request for the audit log. Each path segment is truncated separately, so that a very
/// long segment cannot push the following segments out of the line.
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

impl Api {
    async fn respond(
        &self,
        method: &Method,
        uri: &Uri,
        caller: Arc<dyn Caller>,
        body: Body,
    ) -> Result<Bytes> {
        let limits = self.registry.limits();
        let tenant = caller.tenant().clone();
        let routed = routes::find(method, uri, caller).and_then(|(route, request)| {
            route.authorize(&request)?;
            Ok((route, request))
        });
        let (route, mut request) = match routed {
            Ok(routed) => routed,
            Err(error) => return Err(limits::discard(body, error).await),
        };
        if route.has_body() {
            request.body = limits.read_body(&tenant, body).await?;
        }
        request.cluster_id = self.registry.cluster_id();
        let line = audit_line(method, uri, &request);
        let reply = self.execute(route, &Arc::new(request), &line).await?;
        limits.charge_response(&tenant, reply.body)
    }

    async fn execute(&self, route: Route, request: &Arc<Request>, line: &str) -> Result<Reply> {
        if route.may_use_cache {
            self.registry.refresh_if_due().await;
            if let Ok((reply, _)) = self.run(route, request, None).await
                && !reply.is_provisional
            {
                return Ok(reply);
            }
        }
        // Run the handler without the write lock first. Most registrations are of known schemas and
        // write nothing, so only a request that really writes takes the lock and runs again.
        let writers = &self.registry.limits().writers;
        let tenant = request.caller.tenant();
        let mut write_lock = None;
        let mut audited = None;
        loop {
            let started = Instant::now();
            self.registry.refresh().await?;
            let (reply, write) = self.run(route, request, write_lock.clone()).await?;
            let Some(write) = write else {
                return Ok(reply);
            };
            // Write the audit log before the append, because the append can complete after the
            // client has disconnected.
            if audited.as_ref() != Some(&reply.resolved) {
                request.caller.audit(&match &reply.resolved {
                    Some(subject) => format!("{line}, an alias of {subject}"),
                    None => line.to_owned(),
                });
                audited = Some(reply.resolved.clone());
            }
            write_lock = write_lock.or_else(|| writers.try_acquire(tenant, 1).ok().map(Arc::new));
            if write_lock.is_none() {
                drop((reply, write));
                write_lock = Some(Arc::new(writers.acquire(tenant, 1).await));
            } else if self.registry.commit(write).await? {
                if (self.writes.fetch_add(1, Relaxed) + 1).is_multiple_of(WRITES_PER_TURN) {
                    sleep((2 * started.elapsed()).min(Duration::from_millis(200))).await;
                }
                return Ok(reply);
            }
        }
    }

    /// Runs the handler on a blocking thread. A request that holds the `write_lock` does not wait
    /// for a thread permit, because all other writers are waiting for that request.
    async fn run(
        &self,
        route: Route,
        request: &Arc<Request>,
        write_lock: Option<Arc<Lease>>,
    ) -> Result<(Reply, Option<Write>)> {
        let limits = self.registry.limits();
        let threads = Budget::clone(match write_lock {
            Some(_) => &limits.writers,
            None if route.has_body() || request.param("format").is_some() => &limits.parsers,
            None => &limits.readers,
        });
        let thread = match write_lock {
            Some(write_lock) => write_lock,
            None => Arc::new(threads.acquire(request.caller.tenant(), 1).await),
        };
        let request = Arc::clone(request);
        let snapshot = self.registry.cached();
        let abandoned = CancellationToken::new();
        let _waiting = abandoned.clone().drop_guard();
        let handled = ottla_budget::background().spawn_blocking(move || -> Result<_> {
            let _thread = thread;
            let started = Instant::now();
            let proceed = || {
                if abandoned.is_cancelled() {
                    Err(Code::Timeout.with("The client has left."))
                } else {
                    limits::check_time(&threads, started.elapsed())
                }
            };
            let mut reply = route.handle(&request, &snapshot, &proceed)?;
            let records = std::mem::take(&mut reply.records);
            let owner = reply.owner.as_ref().unwrap_or(request.caller.tenant());
            let write =
                (!records.is_empty()).then(|| Write::new(&snapshot, &records, owner.clone()));
            Ok((reply, write))
        });
        handled
            .await
            .map_err(|error| Error::http(StatusCode::INTERNAL_SERVER_ERROR, error))?
    }
}

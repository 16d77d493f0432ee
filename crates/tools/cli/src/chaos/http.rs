//! The HTTP interface of `ottla chaos --serve`.
//!
//! # Invariant
//! The server listens only on loopback. It acts only on requests that carry the random token which
//! it printed to standard output at startup.

use std::{
    convert::Infallible,
    hash::{BuildHasher, RandomState},
    io::{self, Write},
    net::Ipv4Addr,
    pin::pin,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{AUTHORIZATION, CONTENT_TYPE},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_chaos::{Call, Service};
use serde_json::json;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

const BODY_BYTES_MAX: usize = 4096;
const CONNECTIONS_MAX: usize = 256;
/// How long an HTTP client may take to send its headers, or to read the verdict after the run.
const CLIENT_LIMIT: Duration = Duration::from_secs(2);

pub(super) struct Server {
    listener: TcpListener,
    token: String,
    calls: mpsc::Sender<Call>,
    /// The outcome as JSON, once the run has ended.
    verdict: watch::Sender<Option<String>>,
}

struct Refusal(StatusCode, String);

impl Server {
    /// Listens on a free port. Once the cluster is up, the run calls the returned [`Service`] to
    /// print a JSON line with the server's URL, its token and the bootstrap servers.
    pub(super) async fn bind() -> io::Result<(Server, Service)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let token = uuid::Uuid::new_v4().simple().to_string();
        let (calls, received) = mpsc::channel(1);
        let ready = json!({"url": format!("http://{}", listener.local_addr()?), "token": token});
        let service = Service {
            on_ready: Box::new(move |environment| {
                let mut line = ready.clone();
                line["bootstrap_servers"] = json!(environment["KAFKA_BOOTSTRAP_SERVERS"]);
                line["environment"] = json!(environment);
                let _ = writeln!(io::stdout(), "{line}");
            }),
            calls: received.into(),
        };
        Ok((
            Server {
                listener,
                token,
                calls,
                verdict: watch::Sender::default(),
            },
            service,
        ))
    }

    /// Serves requests until `run` has ended and the pending `/verdict` requests have been
    /// answered.
    pub(super) async fn serve<E>(
        &self,
        run: impl Future<Output = Result<ottla_chaos::Outcome, E>>,
    ) -> Result<ottla_chaos::Outcome, E> {
        let mut run = pin!(run);
        let mut connections = FuturesUnordered::new();
        let outcome = loop {
            tokio::select! {
                outcome = &mut run => break outcome?,
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    connections.extend(accepted.map(|(socket, _)| self.connection(socket)));
                }
                Some(()) = connections.next() => {}
            }
        };
        let mut verdict = json!(outcome);
        verdict["summary"] = super::summary::text(&outcome, &[]).into();
        self.verdict.send_replace(Some(verdict.to_string()));
        let _ = timeout(CLIENT_LIMIT, connections.count()).await;
        Ok(outcome)
    }

    async fn connection(&self, socket: TcpStream) {
        let service = service_fn(|request| async {
            let (status, body) = match self.handle(request).await {
                Ok(body) => (StatusCode::OK, body),
                Err(Refusal(status, error)) => (status, json!({"error": error}).to_string()),
            };
            let response = Response::builder()
                .status(status)
                .header(CONTENT_TYPE, "application/json");
            Ok::<_, Infallible>(
                response
                    .body(Full::new(Bytes::from(body)))
                    .unwrap_or_default(),
            )
        });
        let mut builder = http1::Builder::new();
        builder
            .keep_alive(false)
            .timer(TokioTimer::new())
            .header_read_timeout(CLIENT_LIMIT);
        let _ = builder
            .serve_connection(TokioIo::new(socket), service)
            .await;
    }

    async fn handle(&self, request: Request<Incoming>) -> Result<String, Refusal> {
        let given = request
            .headers()
            .get(AUTHORIZATION)
            .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        // Compare hashes under a fresh random key, so that the comparison's timing leaks no token.
        let key = RandomState::new();
        if given.is_none_or(|given| key.hash_one(given) != key.hash_one(&self.token)) {
            return Err(Refusal(
                StatusCode::UNAUTHORIZED,
                "send `Authorization: Bearer TOKEN`".to_owned(),
            ));
        }
        let (reply, replied) = oneshot::channel();
        let call = match (request.method() == Method::POST).then(|| request.uri().path()) {
            Some("/faults") => {
                let body = Limited::new(request.into_body(), BODY_BYTES_MAX)
                    .collect()
                    .await
                    .map_err(bad_request)?;
                Call::Begin(
                    String::from_utf8_lossy(&body.to_bytes()).into_owned(),
                    reply,
                )
            }
            Some("/heal") => Call::Heal(reply),
            Some("/verdict") => {
                let _ = self.calls.send(Call::Finish).await;
                let mut verdict = self.verdict.subscribe();
                return Ok(verdict
                    .wait_for(Option::is_some)
                    .await
                    .map_err(bad_request)?
                    .clone()
                    .unwrap_or_default());
            }
            _ => {
                return Err(Refusal(
                    StatusCode::NOT_FOUND,
                    "POST to /faults, /heal or /verdict".to_owned(),
                ));
            }
        };
        let _ = self.calls.send(call).await;
        replied
            .await
            .map_err(|_| bad_request("the run has ended"))?
            .map_err(bad_request)?;
        Ok("{}".to_owned())
    }
}

fn bad_request(error: impl ToString) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, error.to_string())
}

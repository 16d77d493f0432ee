//! The HTTP accept loop with its connection limits, and the minimal client behind `ottla
//! healthcheck`.

use std::{
    collections::VecDeque,
    io::{Read as _, Write as _},
    net::{TcpStream, ToSocketAddrs as _},
    sync::{Arc, Weak},
    time::Duration,
};

use axum::Router;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, warn};

/// Maximum number of open HTTP connections. A new connection evicts the oldest, so that idle
/// connections cannot block a health check.
const CONNECTIONS_MAX: usize = 64;
/// Time within which a client must send its request headers before it is disconnected.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum connection age, so that a client that stops reading does not hold a slot forever.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);

/// Accepts connections and serves them with `router` until `shutdown` is cancelled.
pub(crate) async fn serve(
    listener: TcpListener,
    router: Router,
    tasks: TaskTracker,
    shutdown: CancellationToken,
) {
    let mut connections = Connections::default();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shutdown.cancelled() => return,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                // Accept usually fails because file descriptors ran out. Back off instead of
                // spinning.
                warn!(%error, "failed to accept an http connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let service = TowerToHyperService::new(router.clone());
        let evicted = connections.admit();
        let shutdown = shutdown.clone();
        tasks.spawn(async move {
            let connection = hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .max_buf_size(16 << 10)
                .serve_connection(TokioIo::new(stream), service);
            tokio::select! {
                result = tokio::time::timeout(CONNECTION_AGE_MAX, connection) => {
                    if let Ok(Err(error)) = result {
                        debug!(%error, "http connection ended");
                    }
                }
                () = shutdown.cancelled() => {}
                () = evicted.cancelled() => {}
            }
        });
    }
}

/// Eviction tokens of the open connections, oldest first.
#[derive(Default)]
struct Connections(VecDeque<Weak<CancellationToken>>);

impl Connections {
    /// Registers a connection, evicting the oldest one at the limit. The connection counts as open
    /// until the returned eviction token is dropped.
    fn admit(&mut self) -> Arc<CancellationToken> {
        self.0.retain(|token| token.strong_count() > 0);
        if self.0.len() >= CONNECTIONS_MAX
            && let Some(oldest) = self.0.pop_front().and_then(|token| token.upgrade())
        {
            oldest.cancel();
        }
        let token = Arc::default();
        self.0.push_back(Arc::downgrade(&token));
        token
    }
}

/// Sends `GET url` and returns the body on HTTP 200, or an error message otherwise. Used in
/// container images that have no curl.
pub fn healthcheck(url: &str, timeout: Duration) -> Result<String, String> {
    let rest = url
        .strip_prefix("http://")
        .ok_or("the URL must start with http://")?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let address = host
        .to_socket_addrs()
        .map_err(|error| format!("{host}: {error}"))?
        .next();
    let address = address.ok_or_else(|| format!("{host} has no address"))?;
    let failed = |error: std::io::Error| format!("{url}: {error}");
    let mut stream = TcpStream::connect_timeout(&address, timeout).map_err(failed)?;
    stream.set_read_timeout(Some(timeout)).map_err(failed)?;
    stream.set_write_timeout(Some(timeout)).map_err(failed)?;
    let request = format!("GET /{path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(failed)?;
    let mut response = String::new();
    stream
        .take(1 << 20)
        .read_to_string(&mut response)
        .map_err(failed)?;
    let (head, body) = response
        .split_once("\r\n\r\n")
        .unwrap_or((response.as_str(), ""));
    let status = head.split(' ').nth(1).unwrap_or("no status");
    if status == "200" {
        Ok(body.to_owned())
    } else {
        Err(format!("{status}: {}", body.trim()))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Serves `router`, opens `idle` connections that send nothing, and then requests `path`.
    pub(crate) async fn get(router: Router, idle: usize, path: &str) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (tasks, shutdown) = (TaskTracker::new(), CancellationToken::new());
        tasks.spawn(serve(listener, router, tasks.clone(), shutdown.clone()));
        let mut connections = Vec::new();
        for _ in 0..idle {
            connections.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let url = format!("http://{address}{path}");
        let response =
            tokio::task::spawn_blocking(move || healthcheck(&url, HEADER_TIMEOUT / 2)).await;
        shutdown.cancel();
        tasks.close();
        tasks.wait().await;
        response.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn x7_idle_connections_do_not_block_a_health_check() {
        let router = Router::new().fallback(async || "ok");
        assert_eq!(get(router, 3 * CONNECTIONS_MAX, "/").await.unwrap(), "ok");
    }
}

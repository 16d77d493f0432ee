//! The HTTP accept loop with its connection limits.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use axum::Router;
use hyper::{
    Request,
    body::Incoming,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use ottla_security::{AuthError, ListenerSecurity, audit_login};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, warn};

use crate::http_auth::HttpClient;

/// Maximum number of open connections to the HTTP port.
pub(crate) const CONNECTIONS_MAX: usize = 64;
/// Time within which a client must send its request headers before it is disconnected.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The age at which a connection is closed after its current response.
const KEEP_ALIVE_MAX: Duration = Duration::from_secs(60);
/// Maximum connection age, which ends a download whose client has stopped reading.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(900);

/// Accepts connections and serves them with `router` until `shutdown` is cancelled. At
/// `connections_max`, a new one evicts the oldest, so that idle ones cannot block a health check.
pub(crate) async fn serve(
    listener: TcpListener,
    security: Arc<ListenerSecurity>,
    router: Router,
    connections_max: usize,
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
        let connection = serve_connection(stream, Arc::clone(&security), router.clone());
        let evicted = connections.admit(connections_max);
        let shutdown = shutdown.clone();
        tasks.spawn(async move {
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

async fn serve_connection(
    socket: TcpStream,
    security: Arc<ListenerSecurity>,
    router: Router,
) -> io::Result<()> {
    let address = socket.peer_addr()?.ip().to_canonical();
    socket.set_nodelay(true)?;
    let accepted = tokio::time::timeout(HEADER_TIMEOUT, security.accept(socket)).await?;
    let (stream, principal) = accepted.inspect_err(|error| {
        if error.kind() == io::ErrorKind::InvalidData {
            audit_login(
                security.name(),
                address,
                "HTTP",
                Err(&AuthError::new(error.to_string())),
            );
        }
    })?;
    let (router, client) = (
        TowerToHyperService::new(router),
        HttpClient { address, principal },
    );
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(client.clone());
        router.call(request)
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(16 << 10)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    if let Ok(result) = tokio::time::timeout(KEEP_ALIVE_MAX, &mut connection).await {
        return result.map_err(io::Error::other);
    }
    connection.as_mut().graceful_shutdown();
    connection.await.map_err(io::Error::other)
}

/// Eviction tokens of the open connections, oldest first.
#[derive(Default)]
struct Connections(VecDeque<Weak<CancellationToken>>);

impl Connections {
    /// Registers a connection, evicting the oldest one at the limit. The connection counts as open
    /// until the returned eviction token is dropped.
    fn admit(&mut self, limit: usize) -> Arc<CancellationToken> {
        self.0.retain(|token| token.strong_count() > 0);
        if self.0.len() >= limit
            && let Some(oldest) = self.0.pop_front().and_then(|token| token.upgrade())
        {
            oldest.cancel();
        }
        let token = Arc::default();
        self.0.push_back(Arc::downgrade(&token));
        token
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Serves `router`, opens `idle` connections that send nothing, and then requests `path`.
    pub(crate) async fn get(router: Router, idle: usize, path: &str) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (tasks, shutdown) = (TaskTracker::new(), CancellationToken::new());
        let security = Arc::new(ListenerSecurity::plaintext("HTTP"));
        tasks.spawn(serve(
            listener,
            security,
            router,
            CONNECTIONS_MAX,
            tasks.clone(),
            shutdown.clone(),
        ));
        let mut connections = Vec::new();
        for _ in 0..idle {
            connections.push(TcpStream::connect(address).await.unwrap());
        }
        let (mut stream, mut response) =
            (TcpStream::connect(address).await.unwrap(), String::new());
        stream
            .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
            .await
            .unwrap();
        tokio::time::timeout(HEADER_TIMEOUT / 2, stream.read_to_string(&mut response))
            .await
            .unwrap()
            .unwrap();
        shutdown.cancel();
        tasks.close();
        tasks.wait().await;
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        match head.split(' ').nth(1).unwrap() {
            "200" => Ok(body.to_owned()),
            status => Err(format!("{status}: {}", body.trim())),
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn x7_idle_connections_do_not_block_a_health_check() {
        let router = Router::new().fallback(async || "ok");
        assert_eq!(get(router, 3 * CONNECTIONS_MAX, "/").await.unwrap(), "ok");
    }
}

//! Shares the connections of an HTTP port between tenants, and closes connections whose client
//! stops reading.
//!
//! A new connection is always accepted, so that a health check gets through (guarantee
//! `bounded-resources`). At the limit, it evicts the least recently active connection of the tenant
//! that has the most. The evicted connection is a logged-in one only if those hold more than three
//! quarters of the limit.

use std::{
    cmp::Reverse,
    io,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, OnceLock, Weak},
    task::{Context, Poll},
    time::Duration,
};

use ottla_budget::{Budget, Lease};
use ottla_ledger::{Ledger, Tenant, Usage};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

/// A connection is closed if its client reads nothing of a response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a client has to read a metrics page while other tenants wait for that page's
/// memory.
const RECLAIM_DELAY: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Connections {
    resource: &'static str,
    capacity: usize,
    open: Vec<Weak<Connection>>,
    evictions: u64,
}

impl Connections {
    pub(crate) fn new(resource: &'static str, capacity: usize) -> Arc<Mutex<Connections>> {
        Arc::new(Mutex::new(Connections {
            resource,
            capacity,
            open: Vec::new(),
            evictions: 0,
        }))
    }

    /// Registers a connection until the result is dropped.
    pub(super) fn admit(&mut self, address: IpAddr) -> Arc<Connection> {
        self.open.retain(|open| open.strong_count() > 0);
        if self.open.len() >= self.capacity {
            self.evict();
        }
        let connection = Arc::new(Connection {
            address: Tenant::address(address),
            login: Arc::default(),
            evicted: CancellationToken::new(),
            activity: Mutex::new(Activity {
                last: Instant::now(),
                blocked_since: None,
                page: None,
            }),
        });
        self.open.push(Arc::downgrade(&connection));
        connection
    }

    fn evict(&mut self) {
        let (open, ledger) = self.snapshot();
        let logins = open
            .iter()
            .filter(|connection| connection.has_login())
            .count();
        let takes_login = logins > ledger.share_max();
        let victim = open.iter().min_by_key(|connection| {
            let held = ledger.held(connection.tenant());
            let last = connection.activity.lock().last;
            (connection.has_login() != takes_login, Reverse(held), last)
        });
        if let Some(victim) = victim {
            victim.evicted.cancel();
            self.open
                .retain(|open| open.as_ptr() != Arc::as_ptr(victim));
            self.evictions += 1;
        }
    }

    fn snapshot(&self) -> (Vec<Arc<Connection>>, Ledger) {
        let open = Vec::from_iter(self.open.iter().filter_map(Weak::upgrade));
        let owners = open.iter().map(|connection| connection.tenant());
        let ledger = Ledger::counting(self.resource, self.capacity, owners);
        (open, ledger)
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            refusals: self.evictions,
            ..self.snapshot().1.usage()
        }
    }
}

/// One open connection. The server adds it to each request as an extension.
pub(crate) struct Connection {
    address: Tenant,
    /// See [`ottla_console::HttpClient::login`].
    pub(super) login: Arc<OnceLock<Tenant>>,
    evicted: CancellationToken,
    activity: Mutex<Activity>,
}

struct Activity {
    /// The time of the last request or successful write.
    last: Instant,
    blocked_since: Option<Instant>,
    page: Option<HeldPage>,
}

/// The memory that a connection's last metrics page holds until the client has read the page.
struct HeldPage {
    budget: Budget,
    lease: Weak<Lease>,
    ready_at: Instant,
}

impl Connection {
    pub(crate) fn tenant(&self) -> &Tenant {
        self.login.get().unwrap_or(&self.address)
    }

    fn has_login(&self) -> bool {
        self.login.get().is_some()
    }

    pub(super) fn on_request(&self) {
        self.activity.lock().last = Instant::now();
    }

    /// Lets `budget` take a response's memory back by closing this connection.
    pub(crate) fn hold(&self, budget: Budget, lease: &Arc<Lease>) {
        self.activity.lock().page = Some(HeldPage {
            budget,
            lease: Arc::downgrade(lease),
            ready_at: Instant::now(),
        });
    }

    /// Waits until the connection must be closed.
    pub(super) async fn ended(&self) {
        loop {
            let is_evicted = timeout(CHECK_INTERVAL, self.evicted.cancelled())
                .await
                .is_ok();
            if is_evicted || self.is_too_slow(Instant::now()) {
                return;
            }
        }
    }

    fn is_too_slow(&self, now: Instant) -> bool {
        let activity = self.activity.lock();
        let is_reclaimed = |page: &HeldPage| {
            let is_overdue = page.ready_at + RECLAIM_DELAY <= now;
            let lease = page.lease.upgrade().filter(|_| is_overdue);
            lease.is_some_and(|lease| page.budget.is_reclaiming(lease.tenant()))
        };
        activity
            .blocked_since
            .is_some_and(|since| since + WRITE_TIMEOUT <= now)
            || activity.page.as_ref().is_some_and(is_reclaimed)
    }
}

/// A stream that tells its [`Connection`] whether the client is reading.
pub(super) struct Watched<S>(pub(super) S, pub(super) Arc<Connection>);

impl<S: Unpin> Watched<S> {
    fn record<T>(&mut self, write: impl FnOnce(Pin<&mut S>) -> Poll<T>) -> Poll<T> {
        let result = write(Pin::new(&mut self.0));
        let now = Instant::now();
        let mut activity = self.1.activity.lock();
        if result.is_ready() {
            activity.last = now;
            activity.blocked_since = None;
        } else {
            activity.blocked_since.get_or_insert(now);
        }
        result
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.record(|stream| stream.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.record(|stream| stream.poll_write_vectored(cx, bufs))
    }

    /// Always true: without vectored writes, hyper copies a response into its own buffer, which no
    /// memory budget counts.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.record(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.record(|stream| stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn open(table: &Mutex<Connections>, host: u8, login: Option<&str>) -> Arc<Connection> {
        let connection = table.lock().admit([10, 0, 0, host].into());
        if let Some(login) = login {
            connection.login.get_or_init(|| Tenant::named(login));
        }
        connection
    }

    #[test]
    fn a_flood_of_connections_evicts_neither_a_user_nor_a_health_check() {
        let table = Connections::new("http_connections", 16);
        let admin = [(); 3].map(|()| open(&table, 0, Some("admin")));
        let mut flood = Vec::from_iter((2..100).map(|host| open(&table, host, None)));
        flood.extend((0..50).map(|_| open(&table, 2, None)));
        flood.extend((0..50).map(|host| open(&table, host, Some("mallory"))));
        let probe = open(&table, 1, None);
        flood.extend((0..50).map(|_| open(&table, 2, Some("mallory"))));
        assert!(
            admin
                .iter()
                .chain([&probe])
                .all(|connection| !connection.evicted.is_cancelled())
        );
        assert_eq!(table.lock().usage().used, 16);
    }

    #[test]
    fn a_client_that_reads_nothing_is_closed() {
        let connection = open(&Connections::new("http_connections", 1), 0, None);
        let (mut client, server) = tokio::io::duplex(1);
        let mut stream = Watched(server, Arc::clone(&connection));
        assert!(stream.write_all(b"ab").now_or_never().is_none());
        assert!(connection.is_too_slow(Instant::now() + WRITE_TIMEOUT));
        assert!(client.read_u8().now_or_never().is_some());
        assert!(stream.write_all(b"b").now_or_never().is_some());
        assert!(!connection.is_too_slow(Instant::now() + WRITE_TIMEOUT));
    }

    #[test]
    fn a_connection_with_an_unread_page_is_closed_when_another_tenant_waits_for_memory() {
        let connection = open(&Connections::new("http_connections", 1), 0, None);
        let budget = Budget::new("pages", 100);
        let other = Tenant::named("other");
        let lease = Arc::new(budget.charge(connection.tenant(), 100));
        connection.hold(budget.clone(), &lease);
        let later = Instant::now() + RECLAIM_DELAY;
        assert!(!connection.is_too_slow(later));
        let mut waiting = Box::pin(budget.acquire(&other, 10));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(connection.is_too_slow(later));
    }
}

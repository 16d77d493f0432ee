//! Resolves the names of other nodes in the background, and keeps each name's last answer
//! (docs/internals/replication.md#slow-nodes).
//!
//! Every use starts a lookup, so a changed address takes effect at once while lookups are fast.
//!
//! # Invariants
//! * A name has at most one lookup in progress, on a thread of its own.
//! * A caller waits for a slow lookup only if the name has no cached answer.
//! * A cached answer is dropped only when the name server says that the name does not exist.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, ToSocketAddrs as _},
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// How long a caller waits for a lookup, counted from its start, before it uses the cached answer.
const FRESH_WAIT: Duration = Duration::from_millis(100);
/// A lookup that takes longer than this is logged.
const SLOW: Duration = Duration::from_secs(1);
/// Minimum time between two warnings about one name.
const WARN_INTERVAL: Duration = Duration::from_secs(30);
/// How glibc, musl and macOS describe `EAI_NONAME` and `EAI_NODATA`. The standard library hides the
/// code.
const NO_SUCH_NAME: [&str; 5] = [
    "Name or service not known",
    "No address associated with",
    "Name does not resolve",
    "Name has no usable address",
    "nodename nor servname provided",
];

type LookUp = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

/// The addresses of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) addresses: Vec<IpAddr>,
    /// False for a cached answer, whose addresses may belong to another node by now.
    pub(crate) is_fresh: bool,
}

/// The resolver of one node.
pub(crate) struct Resolver {
    look_up: Arc<LookUp>,
    names: Mutex<HashMap<String, watch::Sender<Name>>>,
}

#[derive(Default)]
struct Name {
    kept: Option<Vec<IpAddr>>,
    /// Why the last lookup failed, if it did.
    error: Option<String>,
    /// When the lookup in progress began.
    began: Option<Instant>,
    ended: u64,
    warned_at: Option<Instant>,
}

impl Default for Resolver {
    fn default() -> Resolver {
        Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.map(|at| at.ip()).collect()))
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    pub(crate) fn new(
        look_up: impl Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static,
    ) -> Resolver {
        Resolver {
            look_up: Arc::new(look_up),
            names: Mutex::default(),
        }
    }

    /// Returns the addresses of `host`. The lookup goes on if this future is dropped.
    pub(crate) async fn resolve(&self, host: &str) -> io::Result<Answer> {
        if let Ok(literal) = host.trim_matches(['[', ']']).parse() {
            return Ok(Answer {
                addresses: vec![literal],
                is_fresh: true,
            });
        }
        let name = self
            .names
            .lock()
            .entry(host.to_owned())
            .or_default()
            .clone();
        let mut changes = name.subscribe();
        let now = Instant::now();
        let mut running_since = None;
        let mut ended = 0;
        let mut has_kept = false;
        name.send_if_modified(|name| {
            running_since = name.began;
            ended = name.ended;
            has_kept = name.kept.is_some();
            name.began.get_or_insert(now);
            false
        });
        if running_since.is_none() {
            self.start(host, &name);
        }
        let lookup = async { changes.wait_for(|name| name.ended > ended).await.is_ok() };
        let has_ended = if has_kept {
            let deadline = running_since.unwrap_or(now) + FRESH_WAIT;
            timeout_at(deadline, lookup).await == Ok(true)
        } else {
            lookup.await
        };
        name.borrow().answer(host, has_ended)
    }

    pub(crate) fn has_answer(&self, host: &str) -> bool {
        self.names
            .lock()
            .get(host)
            .is_some_and(|name| name.borrow().kept.is_some())
    }

    fn start(&self, host: &str, name: &watch::Sender<Name>) {
        let look_up = self.look_up.clone();
        let own_host = host.to_owned();
        let own_name = name.clone();
        let run = move || finish(&own_host, &own_name, look_up(&own_host));
        let thread = thread::Builder::new().name("ottla-resolver".to_owned());
        if let Err(error) = thread.spawn(run) {
            finish(host, name, Err(error));
        }
    }
}

fn finish(host: &str, name: &watch::Sender<Name>, result: io::Result<Vec<IpAddr>>) {
    let now = Instant::now();
    let error = result.as_ref().err().map(ToString::to_string);
    let is_gone = error
        .iter()
        .any(|error| NO_SUCH_NAME.iter().any(|text| error.contains(text)));
    let mut took = Duration::ZERO;
    let mut is_logged = false;
    name.send_modify(|name| {
        took = now - name.began.take().unwrap_or(now);
        name.kept = result.ok().or(name.kept.take().filter(|_| !is_gone));
        name.error.clone_from(&error);
        name.ended += 1;
        is_logged = (error.is_some() || took >= SLOW)
            && name.warned_at.is_none_or(|at| now >= at + WARN_INTERVAL);
        name.warned_at = is_logged.then_some(now).or(name.warned_at);
    });
    let took_ms = took.as_millis();
    match error {
        _ if !is_logged => {}
        // An unknown name is normal while the node's container is down, so this is no warning.
        Some(error) if is_gone => tracing::info!(host, error, took_ms, "DNS does not know a node"),
        Some(error) => tracing::warn!(host, error, took_ms, "a DNS lookup has failed"),
        None => tracing::warn!(host, took_ms, "a DNS lookup was slow"),
    }
}

impl Name {
    fn answer(&self, host: &str, has_ended: bool) -> io::Result<Answer> {
        let reason = self.error.as_deref().unwrap_or_default();
        let unknown = || io::Error::other(format!("resolve {host}: {reason}"));
        Ok(Answer {
            addresses: self.kept.clone().ok_or_else(unknown)?,
            is_fresh: has_ended && self.error.is_none(),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Returns a resolver each of whose lookups waits for the next result that is sent.
    pub(crate) fn scripted() -> (Resolver, mpsc::SyncSender<io::Result<Vec<IpAddr>>>) {
        let (results, next) = mpsc::sync_channel(8);
        let next = Mutex::new(next);
        let look_up = move |_: &str| next.lock().recv().map_err(io::Error::other)?;
        (Resolver::new(look_up), results)
    }

    fn address(last: u8) -> Vec<IpAddr> {
        vec![IpAddr::from([10, 0, 0, last])]
    }

    async fn until_idle(resolver: &Resolver) {
        let mut changes = resolver.names.lock()["a"].subscribe();
        changes.wait_for(|name| name.began.is_none()).await.unwrap();
    }

    #[tokio::test]
    async fn the_cached_answer_is_used_while_a_dns_lookup_hangs() {
        let (resolver, results) = scripted();
        results.send(Ok(address(1))).unwrap();
        assert!(resolver.resolve("a").await.unwrap().is_fresh);
        for _ in 0..3 {
            let answer = resolver.resolve("a").await.unwrap();
            assert_eq!((answer.addresses, answer.is_fresh), (address(1), false));
        }
        results.send(Ok(address(2))).unwrap();
        until_idle(&resolver).await;
        assert_eq!(resolver.resolve("a").await.unwrap().addresses, address(2));
    }

    #[tokio::test]
    async fn a_failed_lookup_keeps_the_cached_answer_unless_the_name_does_not_exist() {
        let (resolver, results) = scripted();
        results.send(Ok(address(1))).unwrap();
        resolver.resolve("a").await.unwrap();
        for (error, is_kept) in [("Try again", true), (NO_SUCH_NAME[0], false)] {
            assert!(!resolver.resolve("a").await.unwrap().is_fresh);
            results.send(Err(io::Error::other(error))).unwrap();
            until_idle(&resolver).await;
            assert_eq!(resolver.names.lock()["a"].borrow().kept.is_some(), is_kept);
        }
    }

    #[tokio::test]
    async fn the_system_resolves_names_and_literals_need_no_lookup() {
        let answer = Resolver::default().resolve("localhost").await.unwrap();
        assert!(answer.addresses.iter().all(IpAddr::is_loopback));
        assert!(scripted().0.resolve("[::1]").await.unwrap().is_fresh);
    }
}

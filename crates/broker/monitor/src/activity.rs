//! What the clients of a broker have recently done: their fetches, group requests and errors.
//!
//! The gateway records, and the diagnosis of groups reads. A connection gets its record with its
//! first such request, and the record outlasts the connection by [`RETENTION_MS`].
//!
//! # Invariants
//! * Every record is charged to its tenant (guarantee `tenant-fairness`). A tenant beyond its share
//!   loses its own closed connections first. After that, its open ones are marked as incomplete.
//! * A connection's lock is taken before the table's.

mod connection;
mod error;
mod reading;
mod session;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_budget::{Budget, Lease, background};
use ottla_ledger::{Tenant, Usage};
use ottla_types::{MonotonicMs, PartitionId};

pub use self::{
    connection::ClientIdentity,
    error::{ClientError, ErrorKind, RecentError},
    reading::Fetched,
    session::MemberEvent,
};
pub(crate) use self::{
    connection::{Connection, GroupUse, OffsetLookup, Throttled},
    reading::Reading,
    session::{Beginning, MemberSession},
};

/// How long a closed connection, an error or a member's former session is remembered. It covers
/// three restarts at the longest back-off of Kubernetes.
pub(crate) const RETENTION_MS: u64 = 15 * 60_000;
/// The memory of all records. A consumer takes about 1 KiB, and 256 B for each partition.
const BYTES_MAX: usize = 32 << 20;
const LOOKUP_TOPICS_MAX: usize = 4;
/// The clock's first value. It is far from zero, so that times from a broker that has run for longer
/// can be converted to this clock.
const START: MonotonicMs = MonotonicMs(1 << 42);

/// The records of a broker's connections.
#[derive(Debug)]
pub struct ActivityLog {
    started: Instant,
    /// In tests, time passes only by `advance`.
    #[cfg(test)]
    elapsed: Mutex<Duration>,
    budget: Budget,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    next_key: u64,
    open: BTreeMap<u64, Arc<Mutex<Entry>>>,
    /// Oldest first.
    closed: BTreeMap<Tenant, VecDeque<ClosedEntry>>,
}

#[derive(Debug)]
struct ClosedEntry {
    closed_at: MonotonicMs,
    entry: Arc<Mutex<Entry>>,
}

#[derive(Debug)]
struct Entry {
    connection: Connection,
    lease: Lease,
}

/// The handle through which one connection records its requests.
#[derive(Debug)]
pub struct Activity {
    log: Arc<ActivityLog>,
    key: u64,
    entry: Arc<Mutex<Entry>>,
}

/// The recent errors of one connection, which may be closed.
#[derive(Clone, Debug)]
pub struct ConnectionErrors {
    pub client: Arc<ClientIdentity>,
    pub errors: Vec<RecentError>,
}

impl Default for ActivityLog {
    fn default() -> ActivityLog {
        ActivityLog::with_capacity(BYTES_MAX)
    }
}

impl ActivityLog {
    fn with_capacity(bytes: usize) -> ActivityLog {
        ActivityLog {
            started: Instant::now(),
            #[cfg(test)]
            elapsed: Mutex::default(),
            budget: Budget::new("client_activity_bytes", bytes),
            table: Mutex::default(),
        }
    }

    /// Creates the record of a connection. An empty record is always admitted, because the number
    /// of connections has its own limit, and a missing record would look like a silent client.
    pub fn open(self: &Arc<Self>, client: ClientIdentity) -> Activity {
        let tenant = client.tenant();
        let connection = Connection::new(Arc::new(client), self.now());
        let lease = self.budget.charge(&tenant, connection.bytes());
        let entry = Arc::new(Mutex::new(Entry { connection, lease }));
        let mut table = self.table.lock();
        let key = table.next_key;
        table.next_key += 1;
        table.open.insert(key, Arc::clone(&entry));
        Activity {
            log: Arc::clone(self),
            key,
            entry,
        }
    }

    /// Returns the errors of the open and the recently closed connections that have any.
    pub fn errors(&self) -> Vec<ConnectionErrors> {
        self.select(|connection| {
            (!connection.errors.is_empty()).then(|| ConnectionErrors {
                client: Arc::clone(&connection.client),
                errors: connection.errors.clone(),
            })
        })
    }

    /// Returns the current time on the clock of all records.
    pub fn now(&self) -> MonotonicMs {
        self.time(cfg_select! {
            test => self.instant(),
            _ => Instant::now(),
        })
    }

    pub fn usage(&self) -> Usage {
        self.budget.usage()
    }

    /// Returns the results of `copy` for all records.
    pub(crate) fn select<T>(&self, mut copy: impl FnMut(&Connection) -> Option<T>) -> Vec<T> {
        let entries = self.entries().into_iter();
        entries
            .filter_map(|entry| copy(&entry.lock().connection))
            .collect()
    }

    /// Like [`ActivityLog::select`], but not on a thread that serves requests, because clients choose
    /// how much there is to copy. Returns `None` if the node is stopping.
    pub(crate) async fn select_in_background<T: Send + 'static>(
        self: &Arc<Self>,
        copy: impl FnMut(&Connection) -> Option<T> + Send + 'static,
    ) -> Option<Vec<T>> {
        let log = Arc::clone(self);
        let job = background().spawn_blocking(move || log.select(copy));
        job.await.ok()
    }

    /// Forgets what is older than [`RETENTION_MS`], and the readings of deleted partitions.
    pub(crate) fn expire(&self, exists: impl Fn(PartitionId) -> bool) {
        let now = self.now();
        self.table.lock().closed.retain(|_, entries| {
            entries.retain(|closed| now.ms_since(closed.closed_at) < RETENTION_MS);
            !entries.is_empty()
        });
        for entry in self.entries() {
            let Entry { connection, lease } = &mut *entry.lock();
            connection.expire(now, &exists);
            lease.resize(connection.bytes());
        }
    }

    fn entries(&self) -> Vec<Arc<Mutex<Entry>>> {
        let table = self.table.lock();
        let closed = table.closed.values().flatten().map(|closed| &closed.entry);
        closed.chain(table.open.values()).cloned().collect()
    }

    #[inline]
    fn time(&self, instant: Instant) -> MonotonicMs {
        let elapsed = instant.saturating_duration_since(self.started);
        MonotonicMs(START.0 + elapsed.as_secs() * 1000 + u64::from(elapsed.subsec_millis()))
    }

    /// Grows `lease` by `bytes`, if necessary at the cost of its tenant's closed connections.
    /// Returns whether the tenant is then within its share.
    fn reserve(&self, lease: &mut Lease, bytes: usize) -> bool {
        let held = lease.amount();
        lease.resize(held + bytes);
        while !lease.is_within_share() {
            let mut table = self.table.lock();
            let closed = table.closed.get_mut(lease.tenant());
            if closed.and_then(VecDeque::pop_front).is_none() {
                lease.resize(held);
                return false;
            }
        }
        true
    }
}

impl Activity {
    /// Records the partitions of a Fetch or ShareFetch that arrived at `arrived`.
    #[inline]
    pub fn on_fetch(&self, arrived: Instant, partitions: impl Iterator<Item = Fetched>) {
        let now = self.log.time(arrived);
        let entry = &mut *self.entry.lock();
        entry.connection.fetched_at = Some(now);
        // Most fetches have the same order as the one before, which saves the hashing.
        let mut expected = 0;
        for fetched in partitions {
            let readings = &mut entry.connection.readings;
            let index = match readings.get_index(expected) {
                Some((id, _)) if *id == fetched.id => Some(expected),
                Some(_) | None => readings.get_index_of(&fetched.id),
            };
            match index {
                Some(index) => {
                    readings[index].update(now, &fetched);
                    expected = index + 1;
                }
                None => self.add_reading(entry, now, &fetched),
            }
        }
    }

    #[cold]
    fn add_reading(&self, entry: &mut Entry, now: MonotonicMs, fetched: &Fetched) {
        // Do not try again for every partition of every fetch.
        if entry.connection.overflowed_at != Some(now)
            && self.admits(entry, now, Connection::READING_BYTES)
        {
            let readings = &mut entry.connection.readings;
            readings.insert(fetched.id, Reading::new(now, fetched));
        }
    }

    /// Records a fetch that may wait until `deadline`, which is so long that the client would
    /// otherwise seem to have stopped fetching.
    pub fn on_long_poll(&self, deadline: Instant) {
        self.entry.lock().connection.long_poll_until = Some(self.log.time(deadline));
    }

    /// Records that a quota has made the client wait.
    pub fn on_throttle(&self, delay: Duration) {
        let delay_ms = delay.as_millis().try_into().unwrap_or(u64::MAX);
        self.change(0, |connection, now| connection.on_throttle(now, delay_ms));
    }

    /// Records that the client has named a group, as in FindCoordinator.
    pub fn on_group(&self, group_id: &str) {
        if !self.entry.lock().connection.group.covers(group_id) {
            self.change(group_id.len(), |connection, _| {
                connection.group.add(group_id)
            });
        }
    }

    /// Records an OffsetFetch, and whether the group had an offset for any of its partitions.
    pub fn on_offset_lookup<'a>(
        &self,
        group_id: &str,
        topics: impl Iterator<Item = &'a str>,
        found_any: bool,
    ) {
        self.on_group(group_id);
        let topics = topics.take(LOOKUP_TOPICS_MAX).map(Arc::from).collect();
        let lookup = OffsetLookup {
            at: self.log.now(),
            topics,
            found_any,
        };
        self.change(lookup.bytes(), |connection, _| {
            connection.offset_lookup = Some(lookup)
        });
    }

    /// Records a request of a group's member. A consumer that assigns its partitions itself has an
    /// empty `member_id`.
    pub fn on_member(&self, group_id: &str, member_id: &str, event: MemberEvent<'_>) {
        let now = self.log.now();
        let entry = &mut *self.entry.lock();
        let known = entry.connection.session_mut(group_id, member_id);
        if known.is_some_and(|session| session.update(now, event)) {
            return;
        }
        if let Some(session) = MemberSession::begin(now, group_id, member_id, event)
            && self.admits(entry, now, session.bytes() + group_id.len())
        {
            entry.connection.add_session(session);
            entry.lease.resize(entry.connection.bytes());
        }
    }

    /// Records an error that the client was sent.
    pub fn on_error(&self, error: ClientError) {
        self.change(error.bytes(), |connection, now| {
            connection.add_error(now, error);
        });
    }

    /// Records the end of the connection. Requests that are still running may record more.
    pub fn close(&self) {
        let now = self.log.now();
        let entry = &mut *self.entry.lock();
        if self.log.table.lock().open.remove(&self.key).is_none() {
            return;
        }
        entry.connection.closed_at = Some(now);
        if self.log.reserve(&mut entry.lease, 0) {
            let mut table = self.log.table.lock();
            let closed = table.closed.entry(entry.lease.tenant().clone());
            closed.or_default().push_back(ClosedEntry {
                closed_at: now,
                entry: Arc::clone(&self.entry),
            });
        }
    }

    /// Applies a change that grows the record by at most `bytes`, if the tenant's share allows.
    fn change(&self, bytes: usize, apply: impl FnOnce(&mut Connection, MonotonicMs)) {
        let now = self.log.now();
        let entry = &mut *self.entry.lock();
        if bytes == 0 || self.admits(entry, now, bytes) {
            apply(&mut entry.connection, now);
            entry.lease.resize(entry.connection.bytes());
        }
    }

    fn admits(&self, entry: &mut Entry, now: MonotonicMs, bytes: usize) -> bool {
        let is_admitted = self.log.reserve(&mut entry.lease, bytes);
        if !is_admitted {
            entry.connection.overflowed_at = Some(now);
        }
        is_admitted
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
impl ActivityLog {
    pub(crate) fn advance(&self, time: Duration) {
        *self.elapsed.lock() += time;
    }

    fn instant(&self) -> Instant {
        self.started + *self.elapsed.lock()
    }
}

#[cfg(test)]
impl Activity {
    pub(crate) fn instant(&self) -> Instant {
        self.log.instant()
    }
}

#[cfg(test)]
mod tests {
    use ottla_rpc::convert::partition_id;

    use super::*;

    fn fetch(log: &Arc<ActivityLog>, principal: &str, partitions: i32) -> Activity {
        let address = [10, 0, 0, 1].into();
        let activity = log.open(ClientIdentity::new(principal, address, "app", ["", ""]));
        let ids = (0..partitions).map(|index| partition_id(&[7; 16], index).unwrap());
        activity.on_fetch(log.instant(), ids.map(Fetched::without_offset));
        activity
    }

    #[test]
    fn a_tenant_beyond_its_share_loses_only_its_own_records() {
        let log = Arc::new(ActivityLog::with_capacity(100_000));
        drop(fetch(&log, "User:other", 10));
        (0..1_000).for_each(|_| drop(fetch(&log, "User:flood", 10)));
        let wide = fetch(&log, "User:flood", 100_000);
        let late = fetch(&log, "User:other", 10);
        assert!(log.usage().used <= 100_000);
        let records = log.select(|connection| {
            let principal = connection.client.principal.clone();
            Some((principal, connection.overflowed_at.is_some()))
        });
        let other = ("User:other".to_owned(), false);
        assert_eq!(
            records,
            [other.clone(), ("User:flood".to_owned(), true), other]
        );

        drop((wide, late));
        log.advance(Duration::from_millis(RETENTION_MS));
        log.expire(|_| true);
        assert_eq!(log.usage().used, 0);
    }
}

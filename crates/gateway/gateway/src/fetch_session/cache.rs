//! The broker's fetch session cache: lookup, creation and eviction.

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use ottla_broker::QuietPartitions;
use ottla_ledger::{Tenant, Usage};

use super::{
    SessionError,
    session::{FetchParams, PartitionKey, PartitionStatus, Session},
    table::{Slot, Table},
};

/// Maximum partitions per fetch session, so that incremental requests cannot grow it without bound
/// (guarantee `bounded-resources`).
const PARTITIONS_MAX: usize = 250_000;
/// Maximum memory of all fetch sessions together, and its fraction of a small node's memory.
const BYTES_MAX: usize = 256 << 20;
const MEMORY_DIVISOR: u64 = 16;
/// A session with more failed partitions than this is dropped. Failed partitions are in every
/// response, so a client could otherwise get large responses to tiny requests by listing partitions
/// that do not exist.
const FAILED_MAX: usize = 1_000;
/// The length of the longest valid topic name. A session that names a longer topic is dropped.
const NAME_BYTES_MAX: usize = 249;
/// The session epoch of a sessionless fetch request.
const FINAL_EPOCH: i32 = -1;
/// The session epoch of a fetch request that creates a new session.
const INITIAL_EPOCH: i32 = 0;

#[derive(Clone, Debug)]
pub(crate) struct SessionRequest {
    /// The fetch session id, or 0 if the client has no session.
    pub session_id: i32,
    /// The session epoch: -1 for a sessionless fetch, 0 to create a session, otherwise the next
    /// epoch.
    pub session_epoch: i32,
    /// Whether the request identifies topics by id (Fetch version 13+).
    pub by_topic_id: bool,
    /// The client's [`FetchSessions::owner`]. Sessions are invisible to other principals.
    pub owner: u64,
    /// Who is charged for a new session.
    pub tenant: Tenant,
}

/// The partitions and session state of a Fetch request in progress.
#[derive(Debug)]
pub(crate) struct FetchContext {
    /// The partitions to fetch, in read order.
    pub partitions: Vec<(PartitionKey, FetchParams)>,
    /// The session's other partitions, which are read only if they change.
    pub quiet: Option<QuietPartitions>,
    kind: Kind,
}

impl FetchContext {
    /// Returns the session id for a response that reports no partitions and creates no session.
    pub(crate) fn session_id(&self) -> i32 {
        match self.kind {
            Kind::Incremental { session_id, .. } => session_id,
            Kind::Sessionless | Kind::Full(_) => 0,
        }
    }

    pub(crate) fn is_incremental(&self) -> bool {
        matches!(self.kind, Kind::Incremental { .. })
    }

    /// Makes the fetch read the quiet partitions too.
    pub(crate) fn include_quiet(&mut self) {
        if let (Some(_), Kind::Incremental { session, .. }) = (self.quiet.take(), &self.kind) {
            self.partitions = session.lock().partitions();
        }
    }

    /// Returns the session's copy of `key`, and what the client last asked of that partition.
    pub(crate) fn find(&self, key: &PartitionKey) -> Option<(PartitionKey, FetchParams)> {
        match &self.kind {
            Kind::Incremental { session, .. } => session.lock().find(key),
            Kind::Sessionless | Kind::Full(_) => None,
        }
    }

    /// Waits until the session has been evicted or has begun another fetch.
    pub(crate) async fn superseded(&self) {
        match &self.kind {
            Kind::Incremental { superseded, .. } => superseded.cancelled().await,
            Kind::Sessionless | Kind::Full(_) => std::future::pending().await,
        }
    }
}

#[derive(Debug)]
enum Kind {
    Sessionless,
    /// A full fetch, which creates a session once its response is ready.
    Full(SessionRequest),
    Incremental {
        session_id: i32,
        session: Arc<Mutex<Session>>,
        /// The session's next epoch when this fetch started, used to detect a concurrent request.
        next_epoch: i32,
        superseded: CancellationToken,
    },
}

/// The fetch session cache, limited to `max.incremental.fetch.session.cache.slots` sessions.
pub(crate) struct FetchSessions {
    hasher: RandomState,
    /// Lock order: a session first, then the table.
    table: Mutex<Table>,
}

impl FetchSessions {
    /// Creates a cache of `slots` sessions for a node that has `memory_bytes`, if that is known.
    pub(crate) fn new(slots: usize, memory_bytes: Option<u64>) -> FetchSessions {
        let share = memory_bytes.and_then(|bytes| usize::try_from(bytes / MEMORY_DIVISOR).ok());
        FetchSessions {
            hasher: RandomState::new(),
            table: Mutex::new(Table::new(slots, share.unwrap_or(BYTES_MAX).min(BYTES_MAX))),
        }
    }

    /// Returns the value that identifies a principal as the owner of sessions.
    pub(crate) fn owner(&self, principal: &str) -> u64 {
        self.hasher.hash_one(principal)
    }

    /// Applies a Fetch request to its session and returns the partitions to read.
    pub(crate) fn begin(
        &self,
        request: SessionRequest,
        partitions: Vec<(PartitionKey, FetchParams)>,
        forgotten: &[PartitionKey],
        now: Instant,
    ) -> Result<FetchContext, SessionError> {
        let SessionRequest {
            session_id,
            session_epoch,
            by_topic_id,
            owner,
            ..
        } = request;
        if session_epoch == FINAL_EPOCH || session_epoch == INITIAL_EPOCH {
            if session_id != 0 && self.find(session_id, owner).is_some() {
                self.table.lock().remove(session_id);
            }
            let kind = if session_epoch == FINAL_EPOCH {
                Kind::Sessionless
            } else {
                Kind::Full(request)
            };
            let quiet = None;
            return Ok(FetchContext {
                partitions,
                quiet,
                kind,
            });
        }
        let shared = self.find(session_id, owner).ok_or(SessionError::NotFound)?;
        // The table is unlocked while the session is updated, because a large update would delay
        // every other fetch.
        let mut session = shared.lock();
        if session.next_epoch != session_epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if session.by_topic_id != by_topic_id {
            return Err(SessionError::TopicIds);
        }
        session.update(&partitions, forgotten);
        if session.len() > PARTITIONS_MAX || !has_valid_names(&partitions) {
            self.table.lock().remove(session_id);
            return Err(SessionError::NotFound);
        }
        if session.is_empty() {
            self.table.lock().remove(session_id);
            return Ok(FetchContext {
                partitions: Vec::new(),
                quiet: None,
                kind: Kind::Sessionless,
            });
        }
        session.advance_epoch();
        let superseded = self.touch(session_id, session.bytes(), now);
        let superseded = superseded.ok_or(SessionError::NotFound)?;
        let quiet = session.quiet.take();
        let partitions = match quiet {
            Some(_) => session.active_partitions(),
            None => session.partitions(),
        };
        let next_epoch = session.next_epoch;
        drop(session);
        let kind = Kind::Incremental {
            session_id,
            session: shared,
            next_epoch,
            superseded,
        };
        Ok(FetchContext {
            partitions,
            quiet,
            kind,
        })
    }

    fn find(&self, session_id: i32, owner: u64) -> Option<Arc<Mutex<Session>>> {
        let table = self.table.lock();
        let slot = table.sessions.get(&session_id)?;
        (slot.owner == owner).then(|| Arc::clone(&slot.session))
    }

    /// Records a new fetch and the session's new size. `None` if the session is no longer cached.
    fn touch(&self, session_id: i32, bytes: usize, now: Instant) -> Option<CancellationToken> {
        let superseded = CancellationToken::new();
        let mut table = self.table.lock();
        let slot = table.sessions.get_mut(&session_id)?;
        slot.last_used = now;
        slot.fetch = Some(superseded.clone().drop_guard());
        if slot.bytes == bytes {
            return Some(superseded);
        }
        let slot = table.remove(session_id)?;
        table
            .insert(session_id, Slot { bytes, ..slot })
            .then_some(superseded)
    }

    /// Records the fetch results in the session. Returns the session id and, per partition, whether
    /// to include it in the response.
    ///
    /// `status` is in the order of [`FetchContext::partitions`]. `fresh_ids` generates session ids.
    pub(crate) fn end(
        &self,
        context: &mut FetchContext,
        status: &[PartitionStatus],
        now: Instant,
        fresh_ids: impl FnMut() -> i32,
    ) -> Result<(i32, Vec<bool>), SessionError> {
        let failed = status.iter().filter(|status| status.must_include);
        let is_kept = failed.count() <= FAILED_MAX;
        match &context.kind {
            Kind::Full(request)
                if is_kept
                    && (1..=PARTITIONS_MAX).contains(&context.partitions.len())
                    && has_valid_names(&context.partitions) =>
            {
                let mut session = Session::new(request.by_topic_id, &context.partitions);
                for ((key, _), status) in context.partitions.iter().zip(status) {
                    session.record_result(key, status);
                }
                let slot = Slot {
                    owner: request.owner,
                    tenant: request.tenant.clone(),
                    bytes: session.bytes(),
                    session: Arc::new(Mutex::new(session)),
                    last_used: now,
                    fetch: None,
                };
                Ok((self.insert(slot, fresh_ids), vec![true; status.len()]))
            }
            Kind::Sessionless | Kind::Full(_) => Ok((0, vec![true; status.len()])),
            Kind::Incremental {
                session_id,
                session,
                next_epoch,
                ..
            } => {
                let mut session = session.lock();
                if session.next_epoch != *next_epoch {
                    return Err(SessionError::InvalidEpoch);
                }
                if !is_kept {
                    self.table.lock().remove(*session_id);
                }
                session.quiet = context.quiet.take();
                let keys = context.partitions.iter().map(|(key, _)| key);
                let listed = keys
                    .zip(status)
                    .map(|(key, status)| session.record_result(key, status))
                    .collect();
                Ok((*session_id, listed))
            }
        }
    }

    /// Adds a session to the cache and returns its id, or 0 if the session was not cached.
    fn insert(&self, slot: Slot, mut fresh_ids: impl FnMut() -> i32) -> i32 {
        let mut table = self.table.lock();
        let mut session_id = fresh_ids();
        while session_id <= 0 || table.sessions.contains_key(&session_id) {
            session_id = fresh_ids();
        }
        if table.insert(session_id, slot) {
            session_id
        } else {
            0
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 2] {
        self.table.lock().usage()
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.table.lock().sessions.len()
    }
}

fn has_valid_names(partitions: &[(PartitionKey, FetchParams)]) -> bool {
    partitions
        .iter()
        .all(|(key, _)| key.name_bytes() <= NAME_BYTES_MAX)
}

#[cfg(test)]
mod tests;

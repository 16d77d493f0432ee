//! The broker's fetch session cache: lookup, creation and eviction.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    SessionError,
    session::{FetchParams, PartitionKey, PartitionStatus, Session},
};

/// A fetch session that has been idle for this long may be evicted.
const EVICTION_AGE: Duration = Duration::from_secs(120);
/// Maximum partitions per fetch session, so that incremental requests cannot grow it without bound
///
const PARTITIONS_MAX: usize = 250_000;
/// Maximum partitions across all fetch sessions. Each takes a few hundred bytes.
const ALL_PARTITIONS_MAX: usize = 1_000_000;
/// The session epoch of a sessionless fetch request.
const FINAL_EPOCH: i32 = -1;
/// The session epoch of a fetch request that creates a new session.
const INITIAL_EPOCH: i32 = 0;

/// The session fields of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionRequest {
    /// The fetch session id, or 0 if the client has no session.
    pub(crate) session_id: i32,
    /// The session epoch: -1 for a sessionless fetch, 0 to create a session, otherwise the next
    /// epoch.
    pub(crate) session_epoch: i32,
    /// Whether the request identifies topics by id (Fetch version 13+).
    pub(crate) by_topic_id: bool,
    /// The client's [`FetchSessions::owner`]. Sessions are invisible to other principals.
    pub(crate) owner: u64,
}

/// The partitions and session state of a Fetch request in progress.
#[derive(Debug)]
pub(crate) struct FetchContext {
    /// The partitions to fetch, in read order.
    pub(crate) partitions: Vec<(PartitionKey, FetchParams)>,
    kind: Kind,
}

impl FetchContext {
    /// Returns the session id for a response that reports no partitions and creates no session.
    pub(crate) fn session_id(&self) -> i32 {
        match self.kind {
            Kind::Incremental { session_id, .. } => session_id,
            Kind::Sessionless | Kind::Full { .. } => 0,
        }
    }
}

#[derive(Debug)]
enum Kind {
    Sessionless,
    /// A full fetch, which creates a session once its response is ready.
    Full {
        by_topic_id: bool,
        owner: u64,
    },
    Incremental {
        session_id: i32,
        session: Arc<Mutex<Session>>,
        /// The session's next epoch when this fetch started, used to detect a concurrent request.
        next_epoch: i32,
    },
}

struct Slot {
    owner: u64,
    session: Arc<Mutex<Session>>,
    partitions: usize,
    last_used: Instant,
}

/// The fetch session cache, limited to `max.incremental.fetch.session.cache.slots` sessions.
pub(crate) struct FetchSessions {
    hasher: RandomState,
    slots: usize,
    sessions: Mutex<HashMap<i32, Slot>>,
}

impl FetchSessions {
    pub(crate) fn new(slots: usize) -> FetchSessions {
        FetchSessions {
            slots,
            hasher: RandomState::new(),
            sessions: Mutex::new(HashMap::new()),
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
        } = request;
        if session_epoch == FINAL_EPOCH || session_epoch == INITIAL_EPOCH {
            if session_id != 0 {
                self.close(session_id, owner);
            }
            let kind = if session_epoch == FINAL_EPOCH {
                Kind::Sessionless
            } else {
                Kind::Full { by_topic_id, owner }
            };
            return Ok(FetchContext { partitions, kind });
        }
        let mut sessions = self.sessions.lock();
        let slot = sessions
            .get_mut(&session_id)
            .filter(|slot| slot.owner == owner)
            .ok_or(SessionError::NotFound)?;
        let shared = Arc::clone(&slot.session);
        let mut session = shared.lock();
        if session.next_epoch != session_epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if session.by_topic_id != by_topic_id {
            return Err(SessionError::TopicIds);
        }
        session.update(&partitions, forgotten);
        let (before, after) = (slot.partitions, session.len());
        let grows = after > before;
        if after > PARTITIONS_MAX || (grows && !fits(&sessions, after - before)) {
            sessions.remove(&session_id);
            return Err(SessionError::NotFound);
        }
        if session.is_empty() {
            sessions.remove(&session_id);
            return Ok(FetchContext {
                partitions: Vec::new(),
                kind: Kind::Sessionless,
            });
        }
        session.advance_epoch();
        if let Some(slot) = sessions.get_mut(&session_id) {
            slot.last_used = now;
            slot.partitions = after;
        }
        let (partitions, next_epoch) = (session.partitions(), session.next_epoch);
        drop(session);
        let kind = Kind::Incremental {
            session_id,
            session: shared,
            next_epoch,
        };
        Ok(FetchContext { partitions, kind })
    }

    fn close(&self, session_id: i32, owner: u64) {
        let mut sessions = self.sessions.lock();
        if sessions
            .get(&session_id)
            .is_some_and(|slot| slot.owner == owner)
        {
            sessions.remove(&session_id);
        }
    }

    /// Records the fetch results in the session. Returns the session id and, per partition, whether
    /// to include it in the response.
    ///
    /// `status` is in the order of [`FetchContext::partitions`]. `fresh_ids` generates session ids.
    pub(crate) fn end(
        &self,
        context: &FetchContext,
        status: &[PartitionStatus],
        now: Instant,
        fresh_ids: impl FnMut() -> i32,
    ) -> Result<(i32, Vec<bool>), SessionError> {
        match &context.kind {
            Kind::Sessionless => Ok((0, vec![true; status.len()])),
            Kind::Full { by_topic_id, owner } => {
                let mut session = Session::new(*by_topic_id, &context.partitions);
                for ((key, _), status) in context.partitions.iter().zip(status) {
                    session.record_result(key, status);
                }
                let session_id = self.insert(session, *owner, now, fresh_ids);
                Ok((session_id, vec![true; status.len()]))
            }
            Kind::Incremental {
                session_id,
                session,
                next_epoch,
            } => {
                let mut session = session.lock();
                if session.next_epoch != *next_epoch {
                    return Err(SessionError::InvalidEpoch);
                }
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
    fn insert(
        &self,
        session: Session,
        owner: u64,
        now: Instant,
        mut fresh_ids: impl FnMut() -> i32,
    ) -> i32 {
        if session.is_empty() || self.slots == 0 {
            return 0;
        }
        let mut sessions = self.sessions.lock();
        if sessions.len() >= self.slots && !evict(&mut sessions, session.len(), now) {
            return 0;
        }
        while !fits(&sessions, session.len()) {
            if !evict_idle(&mut sessions, now) {
                return 0;
            }
        }
        let mut session_id = fresh_ids();
        while session_id <= 0 || sessions.contains_key(&session_id) {
            session_id = fresh_ids();
        }
        let partitions = session.len();
        let session = Arc::new(Mutex::new(session));
        sessions.insert(
            session_id,
            Slot {
                session,
                partitions,
                owner,
                last_used: now,
            },
        );
        session_id
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.sessions.lock().len()
    }
}

/// Returns whether `more` additional partitions fit within the cache-wide partition limit.
fn fits(sessions: &HashMap<i32, Slot>, more: usize) -> bool {
    let known: usize = sessions.values().map(|slot| slot.partitions).sum();
    known + more <= ALL_PARTITIONS_MAX
}

/// Evicts the least recently used session if it has been idle long enough. Returns whether it did.
fn evict_idle(sessions: &mut HashMap<i32, Slot>, now: Instant) -> bool {
    let oldest = sessions.iter().min_by_key(|(_, slot)| slot.last_used);
    let idle = oldest.filter(|(_, slot)| now.duration_since(slot.last_used) > EVICTION_AGE);
    let idle = idle.map(|(id, _)| *id);
    idle.is_some_and(|id| sessions.remove(&id).is_some())
}

/// Evicts an idle session, or else the smallest one if it has fewer than `partitions` partitions.
fn evict(sessions: &mut HashMap<i32, Slot>, partitions: usize, now: Instant) -> bool {
    let oldest = sessions.iter().min_by_key(|(_, slot)| slot.last_used);
    let smallest = sessions.iter().min_by_key(|(_, slot)| slot.partitions);
    let victim = match (oldest, smallest) {
        (Some((id, slot)), _) if now.duration_since(slot.last_used) > EVICTION_AGE => *id,
        (_, Some((id, slot))) if slot.partitions < partitions => *id,
        _ => return false,
    };
    sessions.remove(&victim).is_some()
}

#[cfg(test)]
mod tests;

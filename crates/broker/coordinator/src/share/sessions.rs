//! Share sessions: the partitions that each member fetches from this broker, and its request epoch.
//!
//! A session ends with epoch -1 or with its connection. Sessions are never evicted.

use std::collections::{BTreeMap, BTreeSet};

use ottla_ledger::{Ledger, Tenant, Usage};
use ottla_types::PartitionId;

use super::api::{SessionId, ShareError};

/// Maximum memory of all share sessions of a broker.
const BYTES_MAX: usize = 64 << 20;
/// The memory of a session without its group id and partitions: map nodes and the member id.
const SESSION_BYTES: usize = 640;
/// The memory per partition of a session: its id in a B-tree node, which may be half empty.
const PARTITION_BYTES: usize = 48;

/// Identifies a client's connection. Its share sessions end when it closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionId(pub u64);

/// Identifies a share session. A member has at most one on each broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    pub member_id: String,
    pub group_id: String,
}

/// The session fields of a ShareFetch or ShareAcknowledge request.
#[derive(Debug)]
pub struct SessionUpdate {
    pub key: SessionKey,
    /// The tenant that is charged for the session from now on.
    pub tenant: Tenant,
    pub connection: ConnectionId,
    /// 0 opens the session, -1 closes it, and other requests count up from 1.
    pub epoch: i32,
    /// The partitions to add, if the session lacks them.
    pub added: Vec<PartitionId>,
    /// The partitions to remove. Their locks remain.
    pub forgotten: Vec<PartitionId>,
}

/// A share session as one request sees it, after that request's changes.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionView {
    /// The session's id, under which it holds record locks.
    pub id: SessionId,
    /// The partitions to fetch. The order rotates with each fetch, so that no partition starves.
    pub partitions: Vec<PartitionId>,
    pub added: BTreeSet<PartitionId>,
    /// Whether the session has ended, so that its locks must be released.
    pub is_closed: bool,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    tenant: Tenant,
    connection: ConnectionId,
    next_epoch: i32,
    fetches: usize,
    partitions: BTreeSet<PartitionId>,
}

/// All share sessions of a broker. Their number and memory are limited, and charged to their
/// tenants.
#[derive(Debug)]
pub struct ShareSessions {
    sessions: BTreeMap<SessionKey, Session>,
    charges: Charges,
    last_id: u64,
}

#[derive(Debug)]
struct Charges {
    slots: Ledger,
    bytes: Ledger,
    partition_count: usize,
}

impl Charges {
    fn add(&mut self, key: &SessionKey, session: &Session) {
        let partitions = session.partitions.len();
        self.slots.charge(&session.tenant, 1);
        self.bytes.charge(&session.tenant, bytes(key, partitions));
        self.partition_count += partitions;
    }

    fn remove(&mut self, key: &SessionKey, session: &Session) {
        let partitions = session.partitions.len();
        self.slots.release(&session.tenant, 1);
        self.bytes.release(&session.tenant, bytes(key, partitions));
        self.partition_count -= partitions;
    }

    /// Returns whether the update fits into its tenant's share of sessions and memory. An update
    /// that does not grow its session always fits.
    fn admits(&mut self, update: &SessionUpdate, known: Option<&Session>, added: usize) -> bool {
        let (slots, bytes) = match known {
            _ if update.epoch == -1 => (0, 0),
            Some(known) if known.tenant == update.tenant => (0, added * PARTITION_BYTES),
            _ => {
                let kept = known.map_or(0, |known| known.partitions.len());
                (1, bytes(&update.key, kept + added))
            }
        };
        self.slots.check(&update.tenant, slots).is_ok()
            && self.bytes.check(&update.tenant, bytes).is_ok()
    }
}

fn bytes(key: &SessionKey, partitions: usize) -> usize {
    SESSION_BYTES + key.group_id.len() + partitions * PARTITION_BYTES
}

impl ShareSessions {
    /// Creates a cache for `group.share.max.share.sessions` sessions.
    pub fn new(sessions_max: usize) -> ShareSessions {
        ShareSessions {
            sessions: BTreeMap::new(),
            charges: Charges {
                slots: Ledger::new("share_sessions", sessions_max),
                bytes: Ledger::new("share_session_bytes", BYTES_MAX),
                partition_count: 0,
            },
            last_id: 0,
        }
    }

    /// Opens, continues or closes a session. A member that reopens its session keeps its locks.
    ///
    /// # Errors
    /// Fails if the session does not exist, has another epoch, or exceeds a limit. The session is
    /// then unchanged.
    pub fn update(
        &mut self,
        update: &SessionUpdate,
        is_fetch: bool,
    ) -> Result<SessionView, ShareError> {
        let known = self.sessions.get(&update.key);
        let is_new = |id: &PartitionId| {
            update.epoch == 0 || known.is_some_and(|known| !known.partitions.contains(id))
        };
        let added: BTreeSet<_> = update.added.iter().copied().filter(is_new).collect();
        match (update.epoch, known) {
            (0, _) if !is_fetch => return Err(ShareError::InvalidSessionEpoch),
            (0, _) | (-1, Some(_)) => {}
            (_, None) => return Err(ShareError::SessionNotFound),
            (epoch, Some(known)) if epoch == known.next_epoch => {}
            (_, Some(_)) => return Err(ShareError::InvalidSessionEpoch),
        }
        if !self.charges.admits(update, known, added.len()) {
            return Err(ShareError::SessionLimitReached);
        }
        if let Some(known) = known {
            self.charges.remove(&update.key, known);
        }
        self.last_id += 1;
        let session = self.sessions.entry(update.key.clone()).or_insert(Session {
            id: SessionId(self.last_id),
            tenant: update.tenant.clone(),
            connection: update.connection,
            next_epoch: 0,
            fetches: 0,
            partitions: BTreeSet::new(),
        });
        let mut view = SessionView {
            id: session.id,
            partitions: Vec::new(),
            added,
            is_closed: update.epoch == -1,
        };
        if view.is_closed {
            self.sessions.remove(&update.key);
            return Ok(view);
        }
        if update.epoch == 0 {
            session.partitions.clear();
        }
        session.tenant.clone_from(&update.tenant);
        session.connection = update.connection;
        session.next_epoch = update.epoch.checked_add(1).unwrap_or(1);
        session.partitions.extend(&view.added);
        for id in &update.forgotten {
            session.partitions.remove(id);
        }
        self.charges.add(&update.key, session);
        if is_fetch {
            view.partitions.extend(&session.partitions);
            view.partitions
                .rotate_left(session.fetches % session.partitions.len().max(1));
            session.fetches += 1;
        }
        Ok(view)
    }

    /// Closes the sessions of a connection and returns their group ids and session ids.
    pub fn disconnect(&mut self, connection: ConnectionId) -> Vec<(String, SessionId)> {
        let mut closed = Vec::new();
        self.sessions.retain(|key, session| {
            if session.connection == connection {
                self.charges.remove(key, session);
                closed.push((key.group_id.clone(), session.id));
            }
            session.connection != connection
        });
        closed
    }

    /// Returns the number of sessions and the number of partitions in them.
    pub fn counts(&self) -> (usize, usize) {
        (self.sessions.len(), self.charges.partition_count)
    }

    /// Returns the usage of `share_sessions` and `share_session_bytes`.
    pub fn usage(&self) -> [Usage; 2] {
        [self.charges.slots.usage(), self.charges.bytes.usage()]
    }
}

//! Share sessions: the partitions that each member fetches from this broker, and its request epoch.
//!
//! A session ends with epoch -1 or with its connection. Sessions are never evicted.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::PartitionId;

use super::api::{SessionId, ShareError};

/// The maximum number of partitions in all sessions of a broker.
const PARTITIONS_MAX: usize = 1_000_000;

/// The id of a client connection, unique within a broker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionId(pub u64);

/// The member that a session belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    /// The member id.
    pub member_id: String,
    /// The share group.
    pub group_id: String,
}

/// The session fields of a ShareFetch or ShareAcknowledge request.
#[derive(Debug)]
pub struct SessionUpdate {
    /// The requesting member.
    pub key: SessionKey,
    /// The request's connection.
    pub connection: ConnectionId,
    /// 0 opens the session, -1 closes it, and other requests count up from 1.
    pub epoch: i32,
    /// The partitions to add, if the session lacks them.
    pub added: Vec<PartitionId>,
    /// The partitions to remove. Their locks remain.
    pub forgotten: Vec<PartitionId>,
}

/// A session after an update.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionView {
    /// The owner of the session's locks.
    pub id: SessionId,
    /// The partitions to fetch. Each fetch begins with another one, so that none starves.
    pub partitions: Vec<PartitionId>,
    /// The partitions that are new in the session.
    pub added: BTreeSet<PartitionId>,
    /// Whether the session has ended, so that its locks must be released.
    pub is_closed: bool,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    connection: ConnectionId,
    next_epoch: i32,
    fetches: usize,
    partitions: BTreeSet<PartitionId>,
}

/// The share sessions of one broker.
#[derive(Debug, Default)]
pub struct ShareSessions {
    sessions: BTreeMap<SessionKey, Session>,
    sessions_max: usize,
    partition_count: usize,
    last_id: u64,
}

impl ShareSessions {
    /// Creates a cache for `group.share.max.share.sessions` sessions.
    #[must_use]
    pub fn new(sessions_max: usize) -> ShareSessions {
        ShareSessions {
            sessions_max,
            ..ShareSessions::default()
        }
    }

    /// Opens, continues or closes a session. A member that reopens its session keeps its locks.
    ///
    /// # Errors
    /// The session does not exist, has another epoch, or does not fit. It is then unchanged.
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
            (0, None) if self.sessions.len() >= self.sessions_max => {
                return Err(ShareError::SessionLimitReached);
            }
            (0, _) | (-1, Some(_)) => {}
            (_, None) => return Err(ShareError::SessionNotFound),
            (epoch, Some(known)) if epoch == known.next_epoch => {}
            (_, Some(_)) => return Err(ShareError::InvalidSessionEpoch),
        }
        if self.partition_count + added.len() > PARTITIONS_MAX {
            return Err(ShareError::SessionLimitReached);
        }
        self.last_id += 1;
        let session = self.sessions.entry(update.key.clone()).or_insert(Session {
            id: SessionId(self.last_id),
            connection: update.connection,
            next_epoch: 0,
            fetches: 0,
            partitions: BTreeSet::new(),
        });
        self.partition_count -= session.partitions.len();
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
        session.connection = update.connection;
        session.next_epoch = update.epoch.checked_add(1).unwrap_or(1);
        session.partitions.extend(&view.added);
        for id in &update.forgotten {
            session.partitions.remove(id);
        }
        self.partition_count += session.partitions.len();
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
                self.partition_count -= session.partitions.len();
                closed.push((key.group_id.clone(), session.id));
            }
            session.connection != connection
        });
        closed
    }

    /// Returns the number of sessions and the number of partitions in them.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        (self.sessions.len(), self.partition_count)
    }
}

//! The record of one connection.

use std::{net::IpAddr, sync::Arc};

use foldhash::fast::RandomState;
use indexmap::IndexMap;

use ottla_ledger::Tenant;
use ottla_types::{MonotonicMs, PartitionId};

use super::{
    RETENTION_MS,
    error::{ClientError, RecentError},
    reading::Reading,
    session::MemberSession,
};

const CLIENT_ID_CHARACTERS_MAX: usize = 256;
const ERRORS_MAX: usize = 8;
const SESSIONS_MAX: usize = 8;
/// Delays that are further apart than this belong to different periods of throttling.
const THROTTLE_PAUSE_MS: u64 = 15_000;

/// Who a connection belongs to. The protocol has nothing that links a fetch to a group's member,
/// so the connections with one identity are taken to be those of one client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientIdentity {
    pub principal: String,
    /// The `client.id`, shortened to 256 characters.
    pub client_id: String,
    /// The name and version of the client library (KIP-511).
    pub software: [String; 2],
    pub address: IpAddr,
}

impl ClientIdentity {
    pub fn new(
        principal: &str,
        address: IpAddr,
        client_id: &str,
        software: [&str; 2],
    ) -> ClientIdentity {
        ClientIdentity {
            principal: principal.to_owned(),
            client_id: client_id.chars().take(CLIENT_ID_CHARACTERS_MAX).collect(),
            software: software.map(str::to_owned),
            address,
        }
    }

    pub fn tenant(&self) -> Tenant {
        Tenant::of(&self.principal, self.address)
    }

    /// Returns whether the library commits only within a poll, so that a commit shows that the
    /// application is not blocked. Others, such as aiokafka, commit in the background.
    pub(crate) fn commits_in_poll(&self) -> bool {
        ["apache-kafka-java", "kafka-python"].contains(&self.software[0].as_str())
    }

    /// Returns whether the library goes on fetching while its application is busy, as librdkafka
    /// does until 100,000 records or 64 MiB are queued. Other libraries fetch only in a poll.
    pub(crate) fn fetches_in_background(&self) -> bool {
        let [name, version] = &self.software;
        name.contains("rdkafka") || version.contains("rdkafka")
    }
}

/// The groups that a connection's requests have named.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum GroupUse {
    #[default]
    None,
    One(String),
    /// An admin tool or a proxy, whose errors say nothing about any one group.
    Several,
}

impl GroupUse {
    pub(crate) fn only(&self) -> Option<&str> {
        match self {
            GroupUse::One(id) => Some(id),
            GroupUse::None | GroupUse::Several => None,
        }
    }

    /// Returns whether naming this group changes nothing.
    pub(super) fn covers(&self, group_id: &str) -> bool {
        *self == GroupUse::Several || self.only() == Some(group_id)
    }

    pub(super) fn add(&mut self, group_id: &str) {
        *self = match self {
            GroupUse::None => GroupUse::One(group_id.to_owned()),
            GroupUse::One(id) if id == group_id => return,
            GroupUse::One(_) | GroupUse::Several => GroupUse::Several,
        };
    }
}

/// A connection's last OffsetFetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OffsetLookup {
    pub(crate) at: MonotonicMs,
    /// The first few topics. They show what a group without members and offsets has tried to read.
    pub(crate) topics: Vec<Arc<str>>,
    pub(crate) found_any: bool,
}

impl OffsetLookup {
    pub(super) fn bytes(&self) -> usize {
        self.topics.iter().map(|name| 32 + name.len()).sum()
    }
}

/// The last period in which a quota delayed a connection again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Throttled {
    pub(crate) since: MonotonicMs,
    /// The end of the last delay, which may be in the future.
    pub(crate) until: MonotonicMs,
    /// The sum of the delays.
    pub(crate) total_ms: u64,
}

/// What one connection has done. Other brokers get it without `sessions` and `offset_lookup`,
/// which only a group's coordinator has.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Connection {
    pub(crate) client: Arc<ClientIdentity>,
    /// The time of the first recorded request.
    pub(crate) opened_at: MonotonicMs,
    pub(crate) closed_at: Option<MonotonicMs>,
    /// When something was last not recorded for lack of memory.
    pub(crate) overflowed_at: Option<MonotonicMs>,
    pub(crate) group: GroupUse,
    pub(crate) offset_lookup: Option<OffsetLookup>,
    /// Oldest first.
    pub(crate) sessions: Vec<MemberSession>,
    /// In the order of their first fetch.
    pub(crate) readings: IndexMap<PartitionId, Reading, RandomState>,
    /// The time of the last fetch, which in a fetch session may have named no partition.
    pub(crate) fetched_at: Option<MonotonicMs>,
    /// The deadline of the last fetch that could wait unusually long.
    pub(crate) long_poll_until: Option<MonotonicMs>,
    pub(crate) throttled: Option<Throttled>,
    /// The most recent error is the last.
    pub(crate) errors: Vec<RecentError>,
}

impl Connection {
    /// A hash table may be less than half full.
    pub(super) const READING_BYTES: usize = 256;
    const EMPTY_BYTES: usize = 768;

    pub(crate) fn new(client: Arc<ClientIdentity>, now: MonotonicMs) -> Connection {
        Connection {
            client,
            opened_at: now,
            closed_at: None,
            overflowed_at: None,
            group: GroupUse::None,
            offset_lookup: None,
            sessions: Vec::new(),
            readings: IndexMap::default(),
            fetched_at: None,
            long_poll_until: None,
            throttled: None,
            errors: Vec::new(),
        }
    }

    /// Returns the estimated memory of the record.
    pub(crate) fn bytes(&self) -> usize {
        let sessions = self.sessions.iter().map(MemberSession::bytes);
        let errors = self.errors.iter().map(|recent| recent.error.bytes());
        Connection::EMPTY_BYTES
            + self.client.principal.len()
            + self.client.client_id.len()
            + self.group.only().map_or(0, str::len)
            + self.offset_lookup.as_ref().map_or(0, OffsetLookup::bytes)
            + self.readings.len() * Connection::READING_BYTES
            + sessions.chain(errors).sum::<usize>()
    }

    /// Returns whether the ACLs have denied the client an operation on the group that it has named.
    pub(crate) fn was_denied_its_group(&self) -> bool {
        self.errors.iter().any(|recent| recent.error.denies_group())
    }

    /// Returns a member's last session.
    pub(super) fn session_mut(
        &mut self,
        group_id: &str,
        member_id: &str,
    ) -> Option<&mut MemberSession> {
        let mut sessions = self.sessions.iter_mut();
        sessions.rfind(|session| session.member_id == member_id && session.group_id == group_id)
    }

    pub(super) fn add_session(&mut self, session: MemberSession) {
        self.group.add(&session.group_id);
        if self.sessions.len() == SESSIONS_MAX {
            self.sessions.remove(0);
        }
        self.sessions.push(session);
    }

    pub(super) fn add_error(&mut self, now: MonotonicMs, error: ClientError) {
        let mut errors = self.errors.iter();
        let earlier = errors.position(|recent| recent.error.is_repeated_by(&error));
        let earlier = earlier.map(|index| self.errors.remove(index));
        if self.errors.len() == ERRORS_MAX {
            // A client must not be able to make its later errors count for a group that refused it.
            let mut errors = self.errors.iter();
            let oldest = errors.position(|recent| !recent.error.denies_group());
            self.errors.remove(oldest.unwrap_or(0));
        }
        self.errors.push(RecentError {
            error,
            count: earlier.map_or(1, |recent| recent.count + 1),
            last_at: now,
        });
    }

    pub(super) fn on_throttle(&mut self, now: MonotonicMs, delay_ms: u64) {
        let is_running = |period: &Throttled| now.ms_since(period.until) < THROTTLE_PAUSE_MS;
        let period = self.throttled.filter(is_running).unwrap_or(Throttled {
            since: now,
            until: now,
            total_ms: 0,
        });
        let until = now.plus_ms(delay_ms).max(period.until);
        self.throttled = Some(Throttled {
            since: period.since,
            until,
            total_ms: period.total_ms + until.ms_since(period.until.max(now)),
        });
    }

    pub(super) fn expire(&mut self, now: MonotonicMs, exists: impl Fn(PartitionId) -> bool) {
        let is_recent = |at: MonotonicMs| now.ms_since(at) < RETENTION_MS;
        self.errors.retain(|recent| is_recent(recent.last_at));
        self.sessions.retain(|session| is_recent(session.seen_at));
        self.overflowed_at.take_if(|at| !is_recent(*at));
        let count = self.readings.len();
        self.readings
            .retain(|id, reading| is_recent(reading.fetched_at) || exists(*id));
        if self.readings.len() < count {
            self.readings.shrink_to_fit();
        }
    }
}

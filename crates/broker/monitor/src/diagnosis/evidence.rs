//! All that the rules know about one group.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use ottla_budget::Tenant;
use ottla_coordinator::MemberState;
use ottla_stats::RecordLocation;
use ottla_types::{GroupState, GroupType, LeaderEpoch, MonotonicMs, PartitionId};

use crate::{activity::ClientIdentity, protocol::Backlog};

use super::{
    clients::{Clients, Reader},
    history::{History, Track},
    sessions::Session,
};

/// How long nothing must have happened before a consumer counts as stalled. It is six times the
/// default `auto.commit.interval.ms`.
pub(super) const STALL_MS: u64 = 30_000;
/// The most clients of former members whose fetches are looked up.
const FORMER_CLIENTS_MAX: usize = 8;

/// A group as its coordinator has it.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) kind: GroupType,
    pub(crate) state: GroupState,
    pub(crate) owner: Tenant,
    /// `None` if there are too many to copy.
    pub(crate) members: Option<Vec<MemberState>>,
    /// The topics that the members subscribe to, or `None` if they are too many to parse.
    pub(crate) subscribed: Option<BTreeSet<Arc<str>>>,
    /// The share partitions in which no record has ever been acquired.
    pub(crate) untouched: BTreeSet<PartitionId>,
}

impl Group {
    pub(crate) fn members(&self) -> &[MemberState] {
        self.members.as_deref().unwrap_or_default()
    }

    /// Returns whether the group has members that read partitions, unlike those of Kafka Connect.
    pub(super) fn has_consumers(&self) -> bool {
        self.members().iter().any(|it| it.partitions.is_some())
    }
}

/// A partition that a group subscribes to, or for which a group without members has an offset.
#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub(crate) id: PartitionId,
    pub(crate) topic: Arc<str>,
    /// The committed offset, or the start offset of a share group.
    pub(crate) committed: Option<i64>,
    /// `None` if no leader has responded.
    pub(crate) backlog: Option<Backlog>,
    pub(crate) has_leader: bool,
    pub(crate) leader_epoch: LeaderEpoch,
}

impl Partition {
    /// Returns whether there is known to be no record at or after the committed offset.
    pub(super) fn is_caught_up(&self) -> bool {
        self.backlog.is_some_and(|it| it.timestamp.is_none())
    }

    pub(super) fn has_records(&self) -> bool {
        self.backlog.is_some_and(|it| it.timestamp.is_some())
    }

    pub(super) fn end(&self) -> Option<i64> {
        Some(self.backlog?.high_watermark.get())
    }

    /// Returns the first offset that the group has not committed and that is still in the log.
    pub(super) fn next_offset(&self) -> i64 {
        let start = self.backlog.map_or(0, |it| it.log_start_offset.get());
        self.committed.unwrap_or(0).max(start)
    }

    /// Returns the number of offsets from [`Partition::next_offset`] to the end, or 0 if unknown.
    pub(super) fn lag(&self) -> u64 {
        let end = self.end().filter(|_| self.has_records());
        end.map_or(0, |end| {
            end.saturating_sub(self.next_offset()).max(0).unsigned_abs()
        })
    }

    pub(super) fn at(&self, offset: i64) -> RecordLocation {
        RecordLocation {
            topic: Arc::clone(&self.topic),
            partition: self.id.partition.get(),
            offset,
        }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.id.partition.get())
    }
}

/// What one measurement knows beyond a single group.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings<'a> {
    pub(crate) clients: &'a Clients<'a>,
    /// Whether `clients` has what every live broker knows about the group's clients.
    pub(crate) is_complete: bool,
    pub(crate) topic_exists: &'a dyn Fn(&str) -> bool,
}

/// The input of the rules. All times are on the clock of this broker's activity log.
pub(crate) struct Evidence<'a> {
    pub(super) now: MonotonicMs,
    pub(super) group_id: &'a str,
    /// `None` if the group does not exist.
    pub(super) group: Option<&'a Group>,
    /// Sorted by topic.
    pub(super) partitions: &'a [Partition],
    pub(super) history: &'a History,
    pub(super) clients: &'a Clients<'a>,
    pub(super) is_complete: bool,
    pub(super) topic_exists: &'a dyn Fn(&str) -> bool,
    /// In the order of their beginning.
    pub(super) sessions: Vec<Session<'a>>,
    /// For each assigned partition, the index of a live member's session.
    owners: BTreeMap<PartitionId, usize>,
    positions: BTreeMap<PartitionId, usize>,
    /// The clients of the most recent sessions.
    recent_clients: Vec<&'a ClientIdentity>,
}

impl<'a> Evidence<'a> {
    /// Joins the evidence. `history` must include this measurement of `partitions`.
    pub(crate) fn new(
        group_id: &'a str,
        group: Option<&'a Group>,
        partitions: &'a [Partition],
        history: &'a History,
        surroundings: Surroundings<'a>,
    ) -> Evidence<'a> {
        let Surroundings {
            clients,
            is_complete,
            topic_exists,
        } = surroundings;
        let now = history.updated_at;
        let members = group.map_or(&[][..], Group::members);
        let sessions = Session::all(now, clients.sessions(group_id), members);
        let mut owners = BTreeMap::new();
        for (index, session) in sessions.iter().enumerate() {
            let assigned = session.live_member().and_then(|it| it.partitions.as_ref());
            owners.extend(assigned.into_iter().flatten().map(|id| (*id, index)));
        }
        let mut recent_clients = Vec::new();
        for session in sessions.iter().rev() {
            if recent_clients.len() < FORMER_CLIENTS_MAX
                && !recent_clients.contains(&session.client())
            {
                recent_clients.push(session.client());
            }
        }
        Evidence {
            now,
            group_id,
            group,
            partitions,
            history,
            clients,
            is_complete,
            topic_exists,
            sessions,
            owners,
            positions: partitions.iter().map(|it| it.id).zip(0..).collect(),
            recent_clients,
        }
    }

    /// Returns whether any client has recently been in the group, or has committed its offsets.
    pub(crate) fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    pub(super) fn age_ms(&self, at: MonotonicMs) -> u64 {
        self.now.ms_since(at)
    }

    pub(super) fn is_share_group(&self) -> bool {
        self.group.is_some_and(|it| it.kind == GroupType::Share)
    }

    pub(super) fn track(&self, partition: &Partition) -> Option<&'a Track> {
        self.history.tracks.get(&partition.id)
    }

    /// Returns the partitions in which records wait, with their history.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (&'a Partition, &'a Track)> + Clone {
        let waiting = self.partitions.iter().filter(|it| it.has_records());
        waiting.filter_map(|partition| Some((partition, self.track(partition)?)))
    }

    /// Returns the sessions of the members that are in the group and connected.
    pub(super) fn live(&self) -> impl Iterator<Item = &Session<'a>> + Clone {
        self.sessions.iter().filter(|it| it.live_member().is_some())
    }

    /// Returns the session of a live member to which the partition is assigned.
    pub(super) fn owner(&self, partition: &Partition) -> Option<&Session<'a>> {
        self.sessions.get(*self.owners.get(&partition.id)?)
    }

    pub(super) fn assigned(&self, session: &Session<'a>) -> Vec<&'a Partition> {
        let ids = session.member.and_then(|it| it.partitions.as_ref());
        let positions = ids
            .into_iter()
            .flatten()
            .filter_map(|id| self.positions.get(id));
        positions.map(|index| &self.partitions[*index]).collect()
    }

    /// Returns a client's readings of a partition, the most recent first. They may include those of
    /// another process with the same identity.
    pub(super) fn readers_of(
        &self,
        client: &ClientIdentity,
        partition: &Partition,
    ) -> impl Iterator<Item = Reader<'a>> + Clone + use<'a> {
        let group_id = self.group_id;
        let readers = self.clients.readers(client, partition.id).iter().copied();
        readers.filter(move |reader| {
            reader
                .connection
                .group
                .only()
                .is_none_or(|id| id == group_id)
        })
    }

    /// Returns the readings of a partition by its member and by the group's most recent clients.
    pub(super) fn readers(&self, partition: &Partition) -> Vec<Reader<'a>> {
        let owner = self.owner(partition).map(Session::client);
        let others = self.recent_clients.iter().copied();
        let clients = owner
            .into_iter()
            .chain(others.filter(|it| Some(*it) != owner));
        let readers = clients.flat_map(|client| self.readers_of(client, partition));
        readers.collect()
    }

    /// Returns whether a reader has fetched within the last `ms`, or is allowed to wait so long.
    pub(super) fn has_fetched(&self, reader: &Reader<'_>, ms: u64) -> bool {
        let Reader {
            connection,
            reading,
        } = reader;
        let waits_until = connection
            .long_poll_until
            .max(connection.throttled.map(|it| it.until));
        self.age_ms(reading.fetched_at.max(waits_until.unwrap_or_default())) < ms
    }
}

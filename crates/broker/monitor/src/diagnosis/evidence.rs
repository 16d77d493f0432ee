//! All that the rules know about one group.

use std::collections::BTreeMap;

use ottla_types::{GroupType, MonotonicMs, PartitionId};

use crate::activity::ClientIdentity;

use super::{
    clients::{Clients, Reader},
    history::{History, STALL_MS, Track},
    measured::{Group, Partition},
    sessions::Session,
};

/// The most clients of former members whose fetches are looked up.
const FORMER_CLIENTS_MAX: usize = 8;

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
            let assigned = session
                .live_member()
                .and_then(|member| member.partitions.as_ref());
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
            positions: partitions
                .iter()
                .map(|partition| partition.id)
                .zip(0..)
                .collect(),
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

    /// Returns whether the group has recently been working off a backlog.
    pub(super) fn is_busy(&self) -> bool {
        self.history
            .busy_at
            .is_some_and(|at| self.age_ms(at) < STALL_MS)
    }

    pub(super) fn is_share_group(&self) -> bool {
        self.group
            .is_some_and(|group| group.kind == GroupType::Share)
    }

    pub(super) fn track(&self, partition: &Partition) -> Option<&'a Track> {
        self.history.tracks.get(&partition.id)
    }

    pub(super) fn partitions_of(&self, topic: &str) -> &'a [Partition] {
        let rest = &self.partitions[self
            .partitions
            .partition_point(|partition| *partition.topic < *topic)..];
        &rest[..rest.partition_point(|partition| *partition.topic == *topic)]
    }

    /// Returns the partitions in which records wait, with their history.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (&'a Partition, &'a Track)> + Clone {
        let waiting = self
            .partitions
            .iter()
            .filter(|partition| partition.has_records());
        waiting.filter_map(|partition| Some((partition, self.track(partition)?)))
    }

    /// Returns the sessions of the members that are in the group and connected.
    pub(super) fn live(&self) -> impl Iterator<Item = &Session<'a>> + Clone {
        self.sessions
            .iter()
            .filter(|session| session.live_member().is_some())
    }

    /// Returns the session of a live member to which the partition is assigned.
    pub(super) fn owner(&self, partition: &Partition) -> Option<&Session<'a>> {
        self.sessions.get(*self.owners.get(&partition.id)?)
    }

    pub(super) fn assigned(&self, session: &Session<'a>) -> Vec<&'a Partition> {
        let ids = session.member.and_then(|member| member.partitions.as_ref());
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
            .chain(others.filter(|client| Some(*client) != owner));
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
            .max(connection.throttled.map(|period| period.until));
        self.age_ms(reading.fetched_at.max(waits_until.unwrap_or_default())) < ms
    }
}

//! The connections of all brokers, indexed for the rules.
//!
//! Any number of processes can share an identity, because the default `client.id` of librdkafka is a
//! constant. So each lookup is limited to the most recent entries, which keeps the work for all
//! groups linear in the number of their partitions.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use ottla_types::PartitionId;

use crate::activity::{ClientIdentity, Connection, MemberSession, Reading};

const READERS_MAX: usize = 16;
const CONNECTIONS_MAX: usize = 64;

/// One connection's reading of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a> {
    pub(super) connection: &'a Connection,
    pub(super) reading: &'a Reading,
}

/// An index over the records of connections.
#[derive(Debug, Default)]
pub(crate) struct Clients<'a> {
    by_identity: BTreeMap<&'a ClientIdentity, Identified<'a>>,
    by_group: BTreeMap<&'a str, Vec<&'a Connection>>,
    sessions: BTreeMap<&'a str, Vec<(&'a Connection, &'a MemberSession)>>,
}

#[derive(Debug, Default)]
struct Identified<'a> {
    connections: Vec<&'a Connection>,
    readers: BTreeMap<PartitionId, Vec<Reader<'a>>>,
    is_incomplete: bool,
}

impl<'a> Clients<'a> {
    pub(crate) fn new(connections: &'a [Connection]) -> Clients<'a> {
        let mut clients = Clients::default();
        for connection in connections {
            let identified = clients.by_identity.entry(&connection.client).or_default();
            identified.connections.push(connection);
            identified.is_incomplete |= connection.overflowed_at.is_some();
            for (id, reading) in &connection.readings {
                let readers = identified.readers.entry(*id).or_default();
                readers.push(Reader {
                    connection,
                    reading,
                });
            }
            if let Some(group_id) = connection.group.only() {
                let named = clients.by_group.entry(group_id).or_default();
                named.push(connection);
            }
            for session in &connection.sessions {
                let sessions = clients.sessions.entry(&session.group_id).or_default();
                sessions.push((connection, session));
            }
        }
        for identified in clients.by_identity.values_mut() {
            identified.keep_most_recent();
        }
        clients
    }

    /// Returns the sessions of a group's members, in no particular order.
    pub(super) fn sessions(&self, group_id: &str) -> &[(&'a Connection, &'a MemberSession)] {
        self.sessions.get(group_id).map_or(&[], Vec::as_slice)
    }

    /// Returns the connections that have named this group and no other.
    pub(super) fn naming(&self, group_id: &str) -> &[&'a Connection] {
        self.by_group.get(group_id).map_or(&[], Vec::as_slice)
    }

    /// Returns a client's connections. Those with recent errors or delays come first.
    pub(super) fn connections(&self, client: &ClientIdentity) -> &[&'a Connection] {
        let identified = self.by_identity.get(client);
        identified.map_or(&[], |identified| &identified.connections)
    }

    /// Returns a client's readings of a partition, the most recent first.
    pub(super) fn readers(&self, client: &ClientIdentity, id: PartitionId) -> &[Reader<'a>] {
        let readers = self.by_identity.get(client);
        let readers = readers.and_then(|identified| identified.readers.get(&id));
        readers.map_or(&[], Vec::as_slice)
    }

    /// Returns whether a missing reading proves that the client has not fetched. It does not if a
    /// record is incomplete. Nor does it if the client has no readings while the same client id reads
    /// the partition from another address, because a proxy or NAT may have changed the address.
    pub(super) fn sees_fetches(&self, client: &ClientIdentity, id: PartitionId) -> bool {
        let own = self.by_identity.get(client);
        if own.is_some_and(|own| own.is_incomplete || !own.readers.is_empty()) {
            return own.is_some_and(|own| !own.is_incomplete);
        }
        let first = ClientIdentity {
            address: IpAddr::from([0; 4]),
            ..client.clone()
        };
        let others = self.by_identity.range::<ClientIdentity, _>(&first..);
        let others = others.take_while(|(other, _)| {
            (&other.principal, &other.client_id) == (&client.principal, &client.client_id)
        });
        let mut others = others.enumerate();
        !others.any(|(count, (_, other))| count == READERS_MAX || other.readers.contains_key(&id))
    }
}

impl Identified<'_> {
    fn keep_most_recent(&mut self) {
        self.connections.sort_by_key(|connection| {
            let error = connection.errors.last().map(|recent| recent.last_at);
            let delay = connection.throttled.map(|period| period.until);
            let latest = error.max(delay).max(connection.long_poll_until);
            Reverse((latest, connection.opened_at))
        });
        self.connections.truncate(CONNECTIONS_MAX);
        for readers in self.readers.values_mut() {
            readers.sort_by_key(|reader| Reverse(reader.reading.fetched_at));
            readers.truncate(READERS_MAX);
        }
    }
}

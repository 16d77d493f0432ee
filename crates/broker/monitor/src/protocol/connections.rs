//! The records of connections as one broker sends them to another.

use std::{collections::BTreeSet, sync::Arc};

use ottla_rpc::{
    convert::{Malformed, partition_id, uuid_bytes},
    monitor::{self as proto, client_error::Kind, connection::Groups},
};
use ottla_types::{MonotonicMs, Offset, PartitionId};

use crate::activity::{
    ClientError, ClientIdentity, Connection, ErrorKind, GroupUse, Reading, RecentError, Throttled,
};

/// Selects the connections that have named one of `groups`, or that belong to one of `clients`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClientFilter {
    pub(crate) groups: BTreeSet<String>,
    /// Principals with client ids.
    pub(crate) clients: BTreeSet<(String, String)>,
}

impl ClientFilter {
    pub(crate) fn matches(&self, connection: &Connection) -> bool {
        connection
            .group
            .only()
            .is_some_and(|id| self.groups.contains(id))
            || self.clients.contains(&name(&connection.client))
    }

    /// Adds a client, and returns whether it is new.
    pub(crate) fn add(&mut self, client: &ClientIdentity) -> bool {
        self.clients.insert(name(client))
    }

    pub(super) fn encode(self) -> proto::ClientFilter {
        let clients = self.clients.into_iter();
        let clients = clients.map(|(principal, client_id)| proto::ClientName {
            principal,
            client_id,
        });
        proto::ClientFilter {
            groups: self.groups.into_iter().collect(),
            clients: clients.collect(),
        }
    }

    pub(super) fn decode(filter: proto::ClientFilter) -> ClientFilter {
        let clients = filter.clients.into_iter();
        ClientFilter {
            groups: filter.groups.into_iter().collect(),
            clients: clients
                .map(|client| (client.principal, client.client_id))
                .collect(),
        }
    }
}

fn name(client: &ClientIdentity) -> (String, String) {
    (client.principal.clone(), client.client_id.clone())
}

pub(crate) fn encode(connection: &Connection) -> proto::Connection {
    let client = &*connection.client;
    let [software_name, software_version] = client.software.clone();
    let time = |at: Option<MonotonicMs>| at.map(|at| at.0);
    proto::Connection {
        principal: client.principal.clone(),
        client_id: client.client_id.clone(),
        software_name,
        software_version,
        address: client.address.to_string(),
        opened_at: connection.opened_at.0,
        closed_at: time(connection.closed_at),
        overflowed_at: time(connection.overflowed_at),
        groups: match &connection.group {
            GroupUse::None => None,
            GroupUse::One(id) => Some(Groups::OneGroup(id.clone())),
            GroupUse::Several => Some(Groups::SeveralGroups(proto::Everything {})),
        },
        readings: connection.readings.iter().map(encode_reading).collect(),
        fetched_at: time(connection.fetched_at),
        long_poll_until: time(connection.long_poll_until),
        throttled: connection.throttled.map(|period| proto::Throttled {
            since: period.since.0,
            until: period.until.0,
            total_ms: period.total_ms,
        }),
        errors: connection.errors.iter().map(encode_error).collect(),
    }
}

/// Decodes another broker's connections, and converts their times to a clock that reads `now`.
pub(crate) fn decode(
    sent: proto::Connections,
    now: MonotonicMs,
) -> Result<Vec<Connection>, Malformed> {
    let time = |at: u64| MonotonicMs(now.0.saturating_add(at).saturating_sub(sent.now));
    let decode = |connection: proto::Connection| {
        let client = ClientIdentity {
            principal: connection.principal,
            client_id: connection.client_id,
            software: [connection.software_name, connection.software_version],
            address: connection
                .address
                .parse()
                .map_err(|_| Malformed("address"))?,
        };
        let readings = connection.readings.into_iter();
        let errors = connection.errors.into_iter();
        Ok(Connection {
            closed_at: connection.closed_at.map(time),
            overflowed_at: connection.overflowed_at.map(time),
            group: match connection.groups {
                None => GroupUse::None,
                Some(Groups::OneGroup(id)) => GroupUse::One(id),
                Some(Groups::SeveralGroups(_)) => GroupUse::Several,
            },
            readings: readings
                .map(|reading| decode_reading(reading, time))
                .collect::<Result<_, _>>()?,
            fetched_at: connection.fetched_at.map(time),
            long_poll_until: connection.long_poll_until.map(time),
            throttled: connection.throttled.map(|period| Throttled {
                since: time(period.since),
                until: time(period.until),
                total_ms: period.total_ms,
            }),
            errors: errors.map(|error| decode_error(error, time)).collect(),
            ..Connection::new(Arc::new(client), time(connection.opened_at))
        })
    };
    sent.connections.into_iter().map(decode).collect()
}

fn encode_reading((id, reading): (&PartitionId, &Reading)) -> proto::Reading {
    proto::Reading {
        position: Some(proto::Position {
            topic_id: uuid_bytes(id.topic_id.uuid()),
            partition: id.partition.get(),
            offset: reading.offset.get(),
        }),
        first_offset: reading.first_offset.get(),
        began_at_end: reading.began_at_end.map(|at| at.0),
        served_at: reading.served_at.map(|at| at.0),
        restart_offset: reading.restart_offset.get(),
        deliveries: reading.deliveries,
        fetched_at: reading.fetched_at.0,
        has_records: reading.has_records,
        is_read_committed: reading.is_read_committed,
        has_aborted: reading.has_aborted,
        out_of_range_offset: reading.out_of_range.map(|(offset, _)| offset.get()),
        out_of_range_at: reading.out_of_range.map_or(0, |(_, at)| at.0),
    }
}

fn decode_reading(
    reading: proto::Reading,
    time: impl Fn(u64) -> MonotonicMs,
) -> Result<(PartitionId, Reading), Malformed> {
    let position = reading.position.ok_or(Malformed("position"))?;
    let out_of_range = reading.out_of_range_offset.map(Offset::saturating);
    let decoded = Reading {
        first_offset: Offset::saturating(reading.first_offset),
        began_at_end: reading.began_at_end.map(&time),
        served_at: reading.served_at.map(&time),
        restart_offset: Offset::saturating(reading.restart_offset),
        deliveries: reading.deliveries,
        offset: Offset::saturating(position.offset),
        fetched_at: time(reading.fetched_at),
        has_records: reading.has_records,
        is_read_committed: reading.is_read_committed,
        has_aborted: reading.has_aborted,
        out_of_range: out_of_range.map(|offset| (offset, time(reading.out_of_range_at))),
    };
    Ok((
        partition_id(&position.topic_id, position.partition)?,
        decoded,
    ))
}

fn encode_error(recent: &RecentError) -> proto::ClientError {
    let error = &recent.error;
    let (kind, denied_operation) = match error.kind {
        ErrorKind::Denied(operation) => (Kind::Denied, operation.name()),
        ErrorKind::MissingTopic => (Kind::MissingTopic, ""),
        ErrorKind::JoinRefused => (Kind::JoinRefused, ""),
        ErrorKind::FetchRefused => (Kind::FetchRefused, ""),
        ErrorKind::UnstableOffsets => (Kind::UnstableOffsets, ""),
        ErrorKind::LockExpired => (Kind::LockExpired, ""),
        ErrorKind::Other => (Kind::Other, ""),
    };
    proto::ClientError {
        kind: kind.into(),
        denied_operation: denied_operation.to_owned(),
        resource_type: error
            .resource()
            .map_or("", |field| field.kind.name())
            .to_owned(),
        resource_name: error.resource().map_or("", |field| field.name).to_owned(),
        api: error.api.clone(),
        code: error.code.clone(),
        reason: error.reason.clone(),
        count: recent.count,
        last_at: recent.last_at.0,
    }
}

fn decode_error(error: proto::ClientError, time: impl Fn(u64) -> MonotonicMs) -> RecentError {
    let kind = match error.kind() {
        Kind::Denied => error
            .denied_operation
            .parse()
            .map_or(ErrorKind::Other, ErrorKind::Denied),
        Kind::MissingTopic => ErrorKind::MissingTopic,
        Kind::JoinRefused => ErrorKind::JoinRefused,
        Kind::FetchRefused => ErrorKind::FetchRefused,
        Kind::UnstableOffsets => ErrorKind::UnstableOffsets,
        Kind::LockExpired => ErrorKind::LockExpired,
        Kind::Other => ErrorKind::Other,
    };
    RecentError {
        error: ClientError {
            kind,
            api: error.api,
            code: error.code,
            resource: error
                .resource_type
                .parse()
                .ok()
                .zip(Some(error.resource_name)),
            reason: error.reason,
        },
        count: error.count,
        last_at: time(error.last_at),
    }
}

#[cfg(test)]
mod tests {
    use ottla_access::{Operation, Resource};

    use super::*;

    fn connection(now: u64) -> Connection {
        let ago = |ms| MonotonicMs(now - ms);
        let client = ClientIdentity::new("User:a", [10, 0, 0, 1].into(), "app", ["java", "4"]);
        let reading = Reading {
            first_offset: Offset::saturating(1),
            began_at_end: Some(ago(1)),
            served_at: Some(ago(2)),
            restart_offset: Offset::saturating(3),
            deliveries: 4,
            offset: Offset::saturating(5),
            fetched_at: ago(6),
            has_records: true,
            is_read_committed: true,
            has_aborted: true,
            out_of_range: Some((Offset::saturating(7), ago(8))),
        };
        let kind = ErrorKind::Denied(Operation::Read);
        let error = ClientError::new(kind, "Fetch", "DENIED", Some(Resource::topic("t")), "why");
        Connection {
            closed_at: Some(ago(9)),
            overflowed_at: Some(ago(10)),
            group: GroupUse::One("g".to_owned()),
            readings: [(partition_id(&[7; 16], 3).unwrap(), reading)]
                .into_iter()
                .collect(),
            fetched_at: Some(ago(11)),
            long_poll_until: Some(MonotonicMs(now + 12)),
            throttled: Some(Throttled {
                since: ago(13),
                until: ago(14),
                total_ms: 15,
            }),
            errors: vec![RecentError {
                error,
                count: 16,
                last_at: ago(17),
            }],
            ..Connection::new(Arc::new(client), ago(18))
        }
    }

    #[test]
    fn a_connection_keeps_its_ages_on_another_clock() {
        let sent = proto::Connections {
            now: 9_000,
            connections: vec![encode(&connection(9_000))],
        };
        assert_eq!(decode(sent, MonotonicMs(100)).unwrap(), [connection(100)]);
    }
}

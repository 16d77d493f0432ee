//! The present and former members of a group, and how each former member's session ended.

use std::collections::BTreeMap;

use ottla_coordinator::MemberState;
use ottla_types::MonotonicMs;

use crate::activity::{Beginning, ClientIdentity, Connection, MemberSession};

use super::text;

/// A consumer that is closing disconnects within this time of leaving its group.
const CLOSING_MS: u64 = 2_000;
/// A member that is in its group sends a request at least this often, with common settings.
const HEARTBEAT_MS_MAX: u64 = 15_000;
/// The most ended sessions of a group that the rules look at.
const ENDED_MAX: usize = 64;

/// How a member's session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The member left and disconnected, as a consumer does when it is closed.
    Closed,
    /// The member left, but its process went on running.
    Left,
    /// The connection ended without a leave, as in a crash.
    Disconnected,
    /// The coordinator removed the member, although its connection stayed open.
    Removed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Session<'a> {
    pub(super) connection: &'a Connection,
    pub(super) record: &'a MemberSession,
    /// The member, while the coordinator has it. That includes a dead one until its session timeout.
    pub(super) member: Option<&'a MemberState>,
    pub(super) end: Option<(End, MonotonicMs)>,
}

impl<'a> Session<'a> {
    /// Returns a group's sessions in the order of their beginning. Of a member that has reconnected,
    /// only the last connection counts.
    pub(super) fn all(
        now: MonotonicMs,
        records: &[(&'a Connection, &'a MemberSession)],
        members: &'a [MemberState],
    ) -> Vec<Session<'a>> {
        let members = members
            .iter()
            .map(|member| (member.member_id.as_str(), member));
        let members = BTreeMap::from_iter(members);
        let mut records = records.to_vec();
        records.sort_by_key(|(_, record)| record.began_at);
        let mut successors = BTreeMap::<&str, &Connection>::new();
        let mut sessions = Vec::new();
        let mut ended = 0;
        for (connection, record) in records.into_iter().rev() {
            let member_id = record.member_id.as_str();
            let successor = successors.insert(member_id, connection);
            let successor = successor.filter(|_| !member_id.is_empty());
            let has_reconnected = successor.is_some_and(|other| !std::ptr::eq(other, connection));
            let member = members.get(member_id).copied();
            let member = member.filter(|_| successor.is_none() && record.leave.is_none());
            let end = end(now, connection, record, member.is_some());
            if (has_reconnected && record.leave.is_none())
                || (member.is_none() && ended == ENDED_MAX)
            {
                continue;
            }
            ended += usize::from(member.is_none());
            sessions.push(Session {
                connection,
                record,
                member,
                end,
            });
        }
        sessions.reverse();
        sessions
    }

    pub(super) fn client(&self) -> &'a ClientIdentity {
        &self.connection.client
    }

    /// Returns the member, if it is in the group and connected.
    pub(super) fn live_member(&self) -> Option<&'a MemberState> {
        self.member.filter(|_| self.end.is_none())
    }

    /// Returns whether the client has joined the group, as opposed to only committing offsets.
    pub(super) fn was_member(&self) -> bool {
        !self.record.member_id.is_empty() && self.record.beginning != Beginning::Refused
    }

    pub(super) fn ended_at(&self) -> Option<MonotonicMs> {
        self.end.map(|(_, at)| at)
    }

    /// Names the client, as in "client billing on 10.0.0.5 (instance a)".
    pub(super) fn name(&self) -> String {
        let client = text::client(self.client());
        match &self.record.instance_id {
            Some(instance) => format!("{client} (instance {instance:.100})"),
            None => client,
        }
    }
}

fn end(
    now: MonotonicMs,
    connection: &Connection,
    record: &MemberSession,
    is_member: bool,
) -> Option<(End, MonotonicMs)> {
    let connected_until = connection.closed_at.unwrap_or(now);
    if let Some(leave) = record.leave {
        let stayed = connected_until.ms_since(leave.at) >= CLOSING_MS || leave.is_poll_timeout;
        return Some((if stayed { End::Left } else { End::Closed }, leave.at));
    }
    let silent_ms = connected_until.ms_since(record.seen_at);
    let was_removed = !is_member && !record.member_id.is_empty();
    match connection.closed_at {
        Some(at) if silent_ms < HEARTBEAT_MS_MAX || !was_removed => Some((End::Disconnected, at)),
        // A member that has only just joined may be missing from the coordinator's list.
        _ if was_removed && silent_ms >= CLOSING_MS => Some((End::Removed, record.seen_at)),
        _ => None,
    }
}

/// Returns the longest series of ended sessions in which each began after the previous one ended.
/// A rolling restart gives a series of one, because the members that it stops all ran at once.
pub(super) fn series<'s, 'a>(
    sessions: impl Iterator<Item = &'s Session<'a>>,
) -> Vec<&'s Session<'a>> {
    let mut ended =
        Vec::from_iter(sessions.filter(|session| session.was_member() && session.end.is_some()));
    ended.sort_by_key(|session| session.ended_at());
    let mut free_at = None;
    ended.retain(|session| {
        let follows = Some(session.record.began_at) >= free_at;
        if follows {
            free_at = session.ended_at();
        }
        follows
    });
    ended
}

//! The causes that a broker has already told the client, in an error that the application may hide.

use std::{
    collections::{BTreeSet, HashSet},
    ptr,
    sync::Arc,
};

use ottla_access::{Operation, ResourceType};
use ottla_stats::Diagnosis;
use ottla_types::{Cause, GroupStatus};

use crate::activity::{Connection, ErrorKind, GroupUse, RecentError};

use super::{
    evidence::Evidence,
    history::STALL_MS,
    text::{self, finding, stuck, warning},
};

/// A client opens its first connections within this time.
const STARTUP_MS: u64 = 10_000;
/// How long a refusal counts once the group has members again.
const REFUSAL_MS: u64 = 120_000;
/// The most connections that have named a group and whose other connections are looked up.
const NAMING_MAX: usize = 16;

/// An error, and the connection that got it.
#[derive(Clone, Copy)]
struct Refusal<'a> {
    connection: &'a Connection,
    recent: &'a RecentError,
}

impl Refusal<'_> {
    fn client(&self) -> String {
        text::client(&self.connection.client)
    }

    /// Returns the error code and its reason.
    fn reason(&self) -> String {
        let error = &self.recent.error;
        match error.reason.as_str() {
            "" => error.code.clone(),
            reason => format!("{} ({reason})", error.code),
        }
    }

    fn is_missing_topic(&self) -> bool {
        // Only a topic that does not exist needs to be created automatically.
        let kinds = [
            ErrorKind::MissingTopic,
            ErrorKind::Denied(Operation::Create),
        ];
        kinds.contains(&self.recent.error.kind)
    }
}

/// A consumer of the group lacks an ACL.
pub(super) fn access_denied(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let mut refusals = refusals(evidence).into_iter();
    refusals.find_map(|refusal| denial(evidence, refusal, GroupStatus::Stuck))
}

/// A client that has never been in the group lacks an ACL. Anybody can name a group, so this is
/// only a warning, and only while none of the group's own consumers is connected.
pub(super) fn stranger_denied(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let mut sessions = evidence.sessions.iter();
    if sessions.any(|session| session.connection.closed_at.is_none()) {
        return None;
    }
    let naming = evidence.clients.naming(evidence.group_id).iter();
    let refusals = naming.flat_map(|connection| of_connection(connection));
    let mut refusals = refusals.filter(|refusal| refusal.recent.error.topic().is_none());
    refusals.find_map(|refusal| denial(evidence, refusal, GroupStatus::Warning))
}

fn denial(evidence: &Evidence<'_>, refusal: Refusal<'_>, status: GroupStatus) -> Option<Diagnosis> {
    let error = &refusal.recent.error;
    let ErrorKind::Denied(operation @ (Operation::Read | Operation::Describe)) = error.kind else {
        return None;
    };
    let resource = error.resource()?;
    let subject = match resource.kind {
        ResourceType::Topic => format!("the topic {}", resource.name),
        ResourceType::Group => "the group".to_owned(),
        _ => return None,
    };
    let summary = format!(
        "The {} was denied {operation} on {subject}, last {} ago.",
        refusal.client(),
        text::duration(evidence.age_ms(refusal.recent.last_at)),
    );
    let advice = format!(
        "`ottla cluster clients` shows its principal. If that should be allowed to READ {subject}, \
         grant it with `ottla acl add`, and restart the client if it has given up."
    );
    Some(Diagnosis {
        other_topics: Vec::from_iter(error.topic().map(Arc::from)),
        denied_principal: Some(refusal.connection.client.principal.clone()),
        ..finding(status, Cause::AccessDenied, summary, advice)
    })
}

/// The coordinator does not admit a consumer because of its settings.
pub(super) fn join_refused(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let mut refusals = refusals(evidence).into_iter();
    let refusal = refusals.find(|refusal| refusal.recent.error.kind == ErrorKind::JoinRefused)?;
    let summary = format!(
        "The {} cannot join the group: {}.",
        refusal.client(),
        refusal.reason()
    );
    let advice = "Give it the same group.protocol and partition.assignment.strategy as the other \
        members, and a session.timeout.ms within the broker's group.min.session.timeout.ms and \
        group.max.session.timeout.ms.";
    let status = match evidence.live().next() {
        Some(_) => GroupStatus::Warning,
        None => GroupStatus::Stuck,
    };
    Some(finding(status, Cause::JoinRefused, summary, advice))
}

/// The group subscribes to a topic that does not exist. Most classic consumers do not even join
/// before one of their topics exists, so their metadata requests are the only evidence.
pub(super) fn missing_topic(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let advice = "Correct the name in the consumer, or create the topic.";
    let refusals = refusals(evidence);
    let asked = refusals.iter().filter(|refusal| refusal.is_missing_topic());
    let asked = asked.filter_map(|refusal| refusal.recent.error.topic());
    let subscribed = evidence.group.and_then(|group| group.subscribed.as_ref());
    let names = subscribed
        .into_iter()
        .flatten()
        .map(|name| &**name)
        .chain(asked);
    let missing = BTreeSet::from_iter(names.filter(|name| !(evidence.topic_exists)(name)));
    // Give a consumer that creates its topics the time to do so.
    let mut live = evidence.live();
    let settled = live.find(|session| evidence.age_ms(session.record.began_at) >= STARTUP_MS);
    if missing.is_empty() {
        let is_empty = subscribed?.is_empty() && evidence.group?.has_consumers();
        let summary = format!(
            "The subscription of the {} matches no topic.",
            settled?.name()
        );
        let advice = "Correct its pattern, or create the topic. The pattern must match the whole \
            name of a topic that the consumer may describe.";
        return is_empty.then(|| warning(Cause::MissingTopic, summary, advice));
    }
    let client = match refusals.iter().find(|refusal| refusal.is_missing_topic()) {
        Some(refusal) if evidence.live().next().is_none() => refusal.client(),
        _ => settled?.name(),
    };
    let (noun, verb) = match missing.len() {
        1 => ("topic", "does"),
        _ => ("topics", "do"),
    };
    let names = text::list(missing.iter().map(|name| format!("{name:.249}")));
    let summary = format!("The {client} asks for the {noun} {names}, which {verb} not exist.");
    let reads_others = settled.is_some() && !evidence.partitions.is_empty();
    let status = if reads_others {
        GroupStatus::Warning
    } else {
        GroupStatus::Stuck
    };
    Some(Diagnosis {
        other_topics: missing.into_iter().map(Arc::from).collect(),
        ..finding(status, Cause::MissingTopic, summary, advice)
    })
}

/// A member's fetches, offset lookups or acknowledgements keep failing.
pub(super) fn fetch_refused(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let mut stalled = evidence.waiting();
    let is_stalled = stalled.any(|(_, track)| evidence.age_ms(track.unmoved_since()) >= STALL_MS);
    let refusals = refusals(evidence).into_iter();
    let mut recent =
        refusals.filter(|refusal| evidence.age_ms(refusal.recent.last_at) < REFUSAL_MS);
    recent.find_map(|refusal| {
        let client = refusal.client();
        let is_current = is_stalled && evidence.age_ms(refusal.recent.last_at) < STALL_MS;
        match refusal.recent.error.kind {
            ErrorKind::FetchRefused if is_current => Some(stuck(
                Cause::FetchRefused,
                format!("The fetches of the {client} fail with {}.", refusal.reason()),
                "See `ottla cluster health`, and the client's errors in `ottla cluster clients`.",
            )),
            ErrorKind::UnstableOffsets if is_current => Some(stuck(
                Cause::OpenTransaction,
                format!("The {client} cannot start, because an open transaction holds the group's offsets."),
                super::offsets::TRANSACTION_ADVICE,
            )),
            ErrorKind::LockExpired if is_stalled || refusal.recent.count > 1 => Some(stuck(
                Cause::SlowHandler,
                format!(
                    "The {client} acknowledges records after their lock has expired ({}), so they are delivered again.",
                    text::counted(refusal.recent.count, "time"),
                ),
                "Lower max.poll.records, make the handler faster, or raise the group's \
                 share.record.lock.duration.ms.",
            )),
            _ => None,
        }
    })
}

fn of_connection(connection: &Connection) -> impl Iterator<Item = Refusal<'_>> {
    let errors = connection.errors.iter().rev();
    errors.map(move |recent| Refusal { connection, recent })
}

/// Returns the errors that belong to the group's consumers and that nothing has superseded.
fn refusals<'a>(evidence: &Evidence<'a>) -> Vec<Refusal<'a>> {
    let mut refusals = Vec::new();
    let has_members = evidence.live().next().is_some();
    let sessions = evidence.sessions.iter();
    let principals = BTreeSet::from_iter(sessions.map(|session| &session.client().principal));
    let naming = evidence.clients.naming(evidence.group_id).iter().rev();
    let naming = naming.filter(|connection| {
        let is_owner = match evidence.group {
            Some(group) => group.owner == connection.client.tenant(),
            None => !connection.was_denied_its_group(),
        };
        is_owner || principals.contains(&connection.client.principal)
    });
    // The connections of one client mostly have the same companions.
    let mut seen = HashSet::new();
    for connection in naming.take(NAMING_MAX) {
        let mut own = Vec::from_iter(of_connection(connection));
        if !has_members
            && !connection
                .sessions
                .iter()
                .any(|session| session.commits.is_some())
        {
            let companions = companions(evidence, connection);
            let new = companions.filter(|companion| seen.insert(ptr::from_ref(*companion)));
            own.extend(new.flat_map(of_connection));
        }
        refusals.extend(
            own.into_iter()
                .filter(|refusal| is_unresolved(evidence, refusal)),
        );
    }
    // An error about one of the group's own topics is its error on any connection of its clients.
    let topics = BTreeSet::from_iter(
        evidence
            .partitions
            .iter()
            .map(|partition| &*partition.topic),
    );
    let clients = BTreeSet::from_iter(evidence.sessions.iter().map(|session| session.client()));
    for client in clients {
        let connections = evidence.clients.connections(client).iter();
        let unnamed = connections.filter(|connection| connection.group == GroupUse::None);
        refusals.extend(
            unnamed
                .flat_map(|connection| of_connection(connection))
                .filter(|refusal| {
                    refusal
                        .recent
                        .error
                        .topic()
                        .is_some_and(|name| topics.contains(name))
                        && is_unresolved(evidence, refusal)
                }),
        );
    }
    refusals
}

/// Returns the other connections of the process that has opened `connection`, as far as the time of
/// their opening tells. Returns none if a process with the same identity has named another group
/// at that time.
fn companions<'a>(
    evidence: &Evidence<'a>,
    connection: &'a Connection,
) -> impl Iterator<Item = &'a Connection> + use<'a> {
    let all = evidence
        .clients
        .connections(&connection.client)
        .iter()
        .copied();
    let near = all.filter(|other| other.opened_at.0.abs_diff(connection.opened_at.0) < STARTUP_MS);
    let is_clear = near
        .clone()
        .all(|other| [&connection.group, &GroupUse::None].contains(&&other.group));
    near.filter(move |connection| is_clear && connection.group == GroupUse::None)
}

/// Returns whether the client has had no success since the error.
fn is_unresolved(evidence: &Evidence<'_>, refusal: &Refusal<'_>) -> bool {
    let RecentError { error, last_at, .. } = refusal.recent;
    let client = &refusal.connection.client;
    let partitions = error
        .topic()
        .map_or(&[][..], |name| evidence.partitions_of(name));
    if !partitions.is_empty() {
        let mut readers = partitions
            .iter()
            .take(NAMING_MAX)
            .flat_map(|partition| evidence.readers_of(client, partition));
        let has_fetched = readers.any(|reader| reader.reading.fetched_at > *last_at);
        // One partition can fail while the others are read.
        return !has_fetched || !matches!(error.kind, ErrorKind::Denied(_));
    }
    let Some(newest) = evidence
        .sessions
        .iter()
        .rfind(|session| session.was_member())
    else {
        return true;
    };
    match (error.topic(), refusal.connection.closed_at) {
        // A consumer with several topics joins without those that it cannot see.
        (Some(_), None) => true,
        _ if newest.record.began_at > *last_at && error.topic().is_none() => false,
        (_, Some(closed_at)) if newest.record.began_at > closed_at => false,
        _ => evidence.live().next().is_none() || evidence.age_ms(*last_at) < REFUSAL_MS,
    }
}

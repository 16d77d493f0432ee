//! Derives from the history which clients have not resumed work after the faults, and how far each
//! group has consumed. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_client::TopicPartition;

use crate::{
    clock::{RunMs, seconds},
    history::{Disconnect, History, Peer},
};

/// A client that was active for less than this time may have had a one-time task, and need not
/// resume after a fault.
const STEADY_MS_MIN: u64 = 500;
/// A client that had been idle for this long before the first fault is assumed to have finished its
/// work.
const PAUSE_MS_MAX: u64 = 1_200;
/// A producer with a longer average time between writes may only write on rare events, like a
/// dead-letter producer, and need not resume after a fault.
const WRITE_INTERVAL_MS_MAX: u64 = 5_000;
/// Kafka Streams uses this consumer only while it loads a state store.
const RESTORE_CONSUMER: &str = "restore-consumer";

/// Tells whether the process with this id still runs.
pub(crate) type IsAlive<'a> = &'a dyn Fn(u32) -> bool;

/// The state of a client's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Process {
    Running,
    /// The process has exited while the rest of its application instance still runs, so its exit
    /// code is unknown.
    ExitedAlone,
    /// The process has ended together with its application instance, or it belonged to no instance.
    Ended,
}

/// How long an application is meant to work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    /// A service, which works until it is stopped.
    UntilStopped,
    /// A job or a test, which decides itself when it is done with a client.
    UntilDone,
}

/// What the proxy saw of one group on one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The offset at which the group's processes began to fetch, or `None` if they never did.
    pub start: Option<i64>,
    /// The end offset of the last records that were delivered to the group's processes.
    pub delivered: Option<i64>,
    /// The offset that the group last asked to commit.
    pub committed: Option<i64>,
}

/// The progress of each group on each of its partitions, by group name.
pub(crate) type Groups = BTreeMap<String, BTreeMap<TopicPartition, Reading>>;

/// Describes each client that was working steadily when the `faults` began, and that has neither
/// worked since they ended nor finished its work.
///
/// A client has finished if it has closed its connections cleanly. In a service, its work must not
/// have ended with an interruption: a thread that dies of an error often closes its client.
pub(crate) fn silent_clients(
    history: &History,
    faults: &Range<RunMs>,
    lifetime: Lifetime,
    process: &dyn Fn(u32) -> Process,
) -> Vec<String> {
    let since_ms = faults.end;
    let is_steady = |span: &&Range<RunMs>| {
        span.end - span.start >= STEADY_MS_MIN && span.end + PAUSE_MS_MAX >= faults.start
    };
    let silence = |peer: &Peer| {
        let should_write = |span: &&Range<RunMs>| {
            let writes_often =
                peer.writing_seconds * WRITE_INTERVAL_MS_MAX >= span.end - span.start;
            is_steady(span)
                && writes_often
                && has_work(history, peer, since_ms)
                && !has_been_replaced(history, peer, since_ms)
        };
        let wrote = peer
            .wrote
            .as_ref()
            .filter(|span| peer.has_failed_write || should_write(span));
        if let Some(span) = wrote.filter(|span| span.end < since_ms) {
            return Some(format!(
                "{} has written nothing since {}",
                peer.name(),
                seconds(span.end)
            ));
        }
        // A group member may have no partitions and only send heartbeats, so any request counts as
        // activity for it.
        let read_ms = if peer.joined.is_empty() {
            peer.fetched.as_ref().filter(is_steady)?.end
        } else {
            peer.last_read_ms?
        };
        (read_ms < since_ms && !peer.id.contains(RESTORE_CONSUMER))
            .then(|| format!("{} has not polled since {}", peer.name(), seconds(read_ms)))
    };
    let present = history.clients.iter().filter(|peer| {
        let is_abandoned = lifetime == Lifetime::UntilStopped
            && peer.has_left(Disconnect::Closed)
            && was_interrupted(peer);
        let is_dropped = is_abandoned || peer.has_left(Disconnect::Dropped);
        // While the nodes are down, the proxy cannot see a client close. A client counts as closed
        // if a later client has taken over its role.
        match peer.pid.map_or(Process::Running, process) {
            Process::Running if is_dropped => {
                !has_successor(history, peer, |new| new.pid == peer.pid)
            }
            Process::Running => !peer.has_left(Disconnect::Closed),
            Process::ExitedAlone => {
                (is_dropped || peer.has_failed_write) && !has_successor(history, peer, |_| true)
            }
            Process::Ended => false,
        }
    });
    present.filter_map(silence).collect()
}

/// Returns whether the client's work ended with a failed write or with a lost connection.
fn was_interrupted(peer: &Peer) -> bool {
    let idle_ms = peer.idle_ms_before_drop();
    peer.has_failed_write || idle_ms.is_some_and(|idle_ms| idle_ms <= PAUSE_MS_MAX)
}

/// Returns whether a candidate began to fetch, or to write to one of the topics of `old`, after
/// `old` had stopped doing so.
fn has_successor(history: &History, old: &Peer, is_candidate: impl Fn(&Peer) -> bool) -> bool {
    let follows = |new: &Option<Range<RunMs>>, old: &Option<Range<RunMs>>| {
        new.as_ref()
            .zip(old.as_ref())
            .is_some_and(|(new, old)| new.start > old.end)
    };
    let writes = || {
        history.partitions.iter().flat_map(|(partition, traffic)| {
            let senders = traffic.attempts.iter().map(|sent| sent.client);
            senders.map(|sender| (&partition.topic, &history.clients[sender]))
        })
    };
    let old_topics: BTreeSet<_> = writes()
        .filter(|(_, sender)| std::ptr::eq(*sender, old))
        .map(|(topic, _)| topic)
        .collect();
    let continues_fetching = |new: &Peer| is_candidate(new) && follows(&new.fetched, &old.fetched);
    let continues_writing = |new: &Peer| is_candidate(new) && follows(&new.wrote, &old.wrote);
    history.clients.iter().any(continues_fetching)
        || writes().any(|(topic, new)| continues_writing(new) && old_topics.contains(topic))
}

/// Returns whether a producer should have had something to write since `since_ms`. A producer in a
/// consuming process is assumed to have work only while that process receives records, unless the
/// producer began to write before the first record was received.
fn has_work(history: &History, producer: &Peer, since_ms: RunMs) -> bool {
    let deliveries = || {
        history
            .clients_of(producer.pid)
            .filter_map(|peer| peer.last_delivery_ms)
    };
    let first_write_ms = producer.wrote.as_ref().map(|span| span.start);
    let first_delivery_ms = || {
        let of_process = history.partitions.values().filter_map(|traffic| {
            traffic
                .deliveries
                .iter()
                .find(|delivery| history.clients[delivery.client].pid == producer.pid)
        });
        of_process.map(|delivery| delivery.at_ms).min()
    };
    deliveries()
        .max()
        .is_none_or(|last_ms| last_ms >= since_ms || first_write_ms < first_delivery_ms())
}

/// Returns whether, in a consuming process, other producers have taken over all topics of
/// `producer` since `since_ms`. Kafka Streams has a producer for each thread, and a rebalance can
/// leave a thread without a task.
fn has_been_replaced(history: &History, producer: &Peer, since_ms: RunMs) -> bool {
    let mut own = BTreeSet::new();
    let mut continued = BTreeSet::new();
    for (partition, traffic) in &history.partitions {
        for sent in &traffic.attempts {
            let sender = &history.clients[sent.client];
            if std::ptr::eq(sender, producer) {
                own.insert(&partition.topic);
            } else if sender.pid == producer.pid && sent.sent_ms >= since_ms {
                continued.insert(&partition.topic);
            }
        }
    }
    let mut neighbours = history.clients_of(producer.pid);
    neighbours.any(|peer| !peer.joined.is_empty()) && own.is_subset(&continued)
}

/// Returns the progress of each group. A group is left out if its processes have ended and a later
/// group has replaced it, as happens when an application uses a new group id at every start.
pub(crate) fn groups(history: &History, is_alive: IsAlive<'_>) -> Groups {
    let mut groups = Groups::new();
    for (partition, traffic) in history
        .partitions
        .iter()
        .filter(|(_, traffic)| !traffic.is_deleted)
    {
        let consuming = || {
            traffic
                .groups
                .iter()
                .filter(|(_, offsets)| offsets.is_consumed)
        };
        for (name, offsets) in consuming() {
            let committer = offsets
                .commits
                .last()
                .map(|commit| &history.clients[commit.client]);
            let clients = || members(history, name).chain(committer);
            let last_ms = clients().filter_map(|peer| Some(peer.active?.1)).max();
            let has_successor = consuming().any(|(other, _)| {
                members(history, other)
                    .filter_map(|peer| peer.first_read_ms)
                    .min()
                    > last_ms
            });
            if has_successor && !clients().any(|peer| peer.pid.is_none_or(is_alive)) {
                continue;
            }
            let is_own =
                |client: usize| clients().any(|peer| peer.pid == history.clients[client].pid);
            let starts = traffic
                .first_positions
                .iter()
                .filter(|(client, _)| is_own(**client));
            let reading = Reading {
                start: starts.map(|(_, offset)| *offset).min(),
                delivered: traffic
                    .deliveries
                    .iter()
                    .rfind(|delivery| is_own(delivery.client))
                    .map(|delivery| delivery.offsets.end),
                committed: offsets.commits.last().map(|commit| commit.offset),
            };
            groups
                .entry(name.clone())
                .or_default()
                .insert(partition.clone(), reading);
        }
    }
    groups
}

/// Returns the median time between two consecutive commits of one client on one partition. The
/// result is never 0.
pub(crate) fn commit_interval_ms(history: &History) -> Option<u64> {
    let mut intervals: Vec<u64> = history
        .partitions
        .values()
        .flat_map(|traffic| traffic.groups.values())
        .flat_map(|group| group.commits.iter().zip(group.commits.iter().skip(1)))
        .filter(|(earlier, later)| {
            earlier.client == later.client && earlier.sent_ms < later.sent_ms
        })
        .map(|(earlier, later)| later.sent_ms - earlier.sent_ms)
        .collect();
    intervals.sort_unstable();
    intervals.get(intervals.len() / 2).copied()
}

/// Returns whether `group` had members, and each of them has closed its connections while its
/// process lives on. The connections of a process that has crashed are closed too.
pub(crate) fn has_closed(history: &History, group: &str, is_alive: IsAlive<'_>) -> bool {
    let is_closed =
        |peer: &Peer| peer.has_left(Disconnect::Closed) && peer.pid.is_some_and(is_alive);
    let mut members = members(history, group).peekable();
    members.peek().is_some() && members.all(is_closed)
}

fn members<'a>(history: &'a History, group: &'a str) -> impl Iterator<Item = &'a Peer> {
    history
        .clients
        .iter()
        .filter(move |peer| peer.groups.contains(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disconnect(peer: &mut Peer, how: Disconnect) {
        peer.connections = 0;
        peer.last_disconnect = how;
    }

    fn is_silent(change: impl FnOnce(&mut Peer)) -> bool {
        is_silent_in(Lifetime::UntilStopped, change)
    }

    fn is_silent_in(lifetime: Lifetime, change: impl FnOnce(&mut Peer)) -> bool {
        let mut peer = Peer {
            pid: Some(1),
            wrote: Some(0..5_000),
            writing_seconds: 5,
            connections: 1,
            ..Peer::default()
        };
        change(&mut peer);
        let history = History {
            clients: vec![peer],
            ..History::default()
        };
        let process = |pid| match pid {
            1 => Process::Running,
            2 => Process::Ended,
            _ => Process::ExitedAlone,
        };
        !silent_clients(&history, &(5_000..6_000), lifetime, &process).is_empty()
    }

    #[test]
    fn a_client_is_reported_as_silent_unless_it_resumes_or_closes_after_the_faults() {
        assert!(is_silent(|_| {}));
        assert!(is_silent(|peer| disconnect(peer, Disconnect::Dropped)));
        assert!(!is_silent(|peer| disconnect(peer, Disconnect::Closed)));
        assert!(!is_silent(|peer| peer.pid = Some(2)));
        assert!(!is_silent(|peer| peer.wrote = Some(0..7_000)));
        assert!(is_silent(|peer| {
            peer.wrote = Some(0..7_000);
            peer.fetched = Some(0..5_000);
        }));
    }

    #[test]
    fn a_client_that_a_service_closes_is_silent_if_a_lost_connection_ended_its_work() {
        let closed_after_a_drop_at = |dropped_ms| {
            move |peer: &mut Peer| {
                peer.dropped_ms = Some(dropped_ms);
                disconnect(peer, Disconnect::Closed);
            }
        };
        assert!(is_silent(closed_after_a_drop_at(5_010)));
        assert!(!is_silent(closed_after_a_drop_at(4_990)));
        assert!(!is_silent(closed_after_a_drop_at(7_000)));
        assert!(!is_silent_in(
            Lifetime::UntilDone,
            closed_after_a_drop_at(5_010)
        ));
    }

    #[test]
    fn a_client_whose_child_process_exits_during_an_outage_is_reported_as_silent() {
        assert!(is_silent(|peer| {
            peer.pid = Some(3);
            disconnect(peer, Disconnect::Dropped);
        }));
        assert!(!is_silent(|peer| {
            peer.pid = Some(3);
            disconnect(peer, Disconnect::Closed);
        }));
    }

    #[test]
    fn a_producer_without_work_may_stay_silent() {
        assert!(!is_silent(|peer| peer.wrote = Some(0..1)));
        assert!(!is_silent(|peer| peer.wrote = Some(0..3_000)));
        assert!(is_silent(|peer| {
            peer.wrote = Some(0..1);
            peer.has_failed_write = true;
        }));
        assert!(!is_silent(|peer| peer.last_delivery_ms = Some(4_900)));
        assert!(is_silent(|peer| peer.last_delivery_ms = Some(7_000)));
    }
}

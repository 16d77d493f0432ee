//! Derives events from one entry of the metadata log, in time proportional to its records.
//!
//! # Invariant
//! Every broker derives the same events in the same order, so their ids identify duplicates.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::{
    BrokerFlag, BrokerRecord, Demotion, Image, PartitionRecord, Record, TopicImage,
};
use ottla_types::{BrokerId, PartitionIndex};

use crate::{Event, Events, Kind, Severity, Subject, event::topic_bytes};

/// Maximum bytes of topic names in one event, which is enough for about a hundred topics.
const TOPICS_BYTES_MAX: usize = 6 << 10;

/// One entry of the metadata log, with what the controller that sent it knows.
pub struct Update<'a> {
    /// The metadata image from before this entry was applied.
    pub before: &'a Image,
    pub index: u64,
    pub records: &'a [Record],
    pub controller: BrokerId,
    /// Returns why the controller last fenced a broker.
    pub fence_cause: &'a dyn Fn(BrokerId) -> Option<String>,
}

/// What happened to a partition. All partitions with the same change share one event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    UncleanElection,
    Offline(BrokerId),
    Moved(BrokerId),
    Online,
    LeftIsr(BrokerId),
    JoinedIsr(BrokerId),
    Copying(BrokerId),
    Removed(BrokerId),
}

#[derive(Default)]
struct Affected<'a> {
    leaders: BTreeSet<BrokerId>,
    /// The number of partitions of each topic, and one of them, by the topic's owner and name.
    topics: BTreeMap<&'a str, BTreeMap<&'a str, (i32, i32)>>,
}

impl Events {
    /// Records the changes of brokers, the controller, leaders and ISRs in an update.
    pub fn record_update(&self, update: &Update<'_>) {
        let is_late = self.is_catching_up();
        // Include the activation, which identifies one controller's time as the active one, in the
        // event id. Controllers that were restored from a backup reuse log indexes.
        let position = update.before.history.position(update.index);
        let activation = position.map_or(0, |at| at.activation.as_fields().0);
        for (number, mut event) in derive(update, is_late).into_iter().enumerate() {
            event.id = format!("{activation:x}-{}-{number}", update.index);
            event.is_late = is_late;
            self.record(event);
        }
    }
}

fn derive(update: &Update<'_>, is_late: bool) -> Vec<Event> {
    let mut events = Vec::new();
    let mut changes = BTreeMap::<Change, Affected<'_>>::new();
    for record in update.records {
        match record {
            Record::History(_) => {
                let id = update.controller.get();
                let message = format!("node {id} became the active controller");
                let mut event = Event::of_node(Kind::Controller, Severity::Info, id, message);
                if is_late {
                    // This entry arrived late, so its sender may not be the controller whose
                    // election it records.
                    event.message = format!("a controller was elected; node {id} is active now");
                }
                events.push(event);
            }
            Record::Broker(new) => {
                let id = new.broker_id;
                for (severity, what) in broker_changes(update, new) {
                    let message = format!("broker {id} {what}");
                    events.push(Event::of_node(Kind::Node, severity, id.get(), message));
                }
            }
            Record::Decommissioned { broker_id, .. } => {
                let id = broker_id.get();
                let message = format!("broker {broker_id} was decommissioned");
                events.push(Event::of_node(Kind::Node, Severity::Info, id, message));
            }
            Record::Partition { id, state } => {
                if let Some(topic) = update.before.topics.get(&id.topic_id)
                    && let Some(old) = topic.partitions.get(&id.partition)
                {
                    for change in partition_changes(old, state) {
                        let affected = changes.entry(change).or_default();
                        affected.add(topic, id.partition, state.leader());
                    }
                }
            }
            _ => {}
        }
    }
    events.extend(changes.into_iter().map(partition_event));
    events
}

fn broker_changes(update: &Update<'_>, new: &BrokerRecord) -> Vec<(Severity, String)> {
    use Severity::{Critical, Info, Warning};
    let Some(old) = update.before.broker(new.broker_id) else {
        return vec![(Info, "joined the cluster".to_owned())];
    };
    let mut changes = Vec::new();
    let mut add = |severity, what: &str| changes.push((severity, what.to_owned()));
    let is_same_epoch = old.epoch == new.epoch;
    if !old.fenced && new.fenced {
        match (update.fence_cause)(new.broker_id) {
            _ if old.in_controlled_shutdown => add(Info, "stopped gracefully"),
            _ if !is_same_epoch => add(
                Warning,
                "is down until it has recovered: it registered again",
            ),
            Some(cause) => add(Warning, &format!("is down: {cause}")),
            None => add(Warning, "is down: the controller fenced it"),
        }
    }
    if !is_same_epoch && let Some(what) = directory_change(old, new) {
        add(Warning, what);
    }
    if !old.in_controlled_shutdown && new.in_controlled_shutdown {
        add(Info, "is shutting down");
    }
    if old.offline_directories.len() < new.offline_directories.len()
        || (is_same_epoch && new.directory_ids.len() < old.directory_ids.len())
    {
        add(Critical, "has a failed disk");
    }
    match (old.no_space, new.no_space) {
        (false, true) if !new.is_full() => add(Critical, "has no disk left that may lead"),
        (false, true) => add(Critical, "has a full disk"),
        (true, false) if is_same_epoch => add(Info, "can write to its disk again"),
        _ => {}
    }
    for flag in old.flags.symmetric_difference(&new.flags) {
        match (flag, new.has(*flag)) {
            (BrokerFlag::Lost, true) => add(Warning, "is lost: its replicas are rebuilt elsewhere"),
            (BrokerFlag::Lost, false) => {}
            (BrokerFlag::Maintenance, true) => add(Info, "is in maintenance"),
            (BrokerFlag::Maintenance, false) => add(Info, "is no longer in maintenance"),
            (BrokerFlag::Decommissioning, true) => add(Info, "is being decommissioned"),
            (BrokerFlag::Decommissioning, false) => add(Info, "is no longer being decommissioned"),
            (BrokerFlag::Cordoned, true) => add(Info, "is cordoned"),
            (BrokerFlag::Cordoned, false) => add(Info, "is no longer cordoned"),
        }
    }
    if old.fenced && !new.fenced {
        add(Info, "is up");
    }
    if is_same_epoch {
        changes.extend(demotion_changes(&old.demotions, &new.demotions));
    }
    changes
}

/// Describes how the log directories differ between two registrations of a broker, if they do.
fn directory_change(old: &BrokerRecord, new: &BrokerRecord) -> Option<&'static str> {
    let is_subset = |one: &BrokerRecord, other: &BrokerRecord| {
        one.directory_ids
            .iter()
            .all(|id| other.directory_ids.contains(id))
    };
    let keeps_all = is_subset(old, new);
    if keeps_all && old.directory_ids.len() == new.directory_ids.len() {
        let is_stale = new.directory_epoch.stale;
        is_stale.then_some("registered with an older copy of its log directory")
    } else if keeps_all {
        Some("registered with an additional log directory")
    } else if is_subset(new, old) {
        Some("registered without one of its log directories")
    } else {
        Some("registered with another log directory")
    }
}

fn demotion_changes(old: &[Demotion], new: &[Demotion]) -> Vec<(Severity, String)> {
    let mut changes = Vec::new();
    for demotion in new.iter().filter(|demotion| !old.contains(demotion)) {
        let Demotion {
            cause, evidence, ..
        } = demotion;
        let what = match demotion.directory {
            None => "is demoted",
            Some(_) => "has a demoted disk",
        };
        changes.push((Severity::Warning, format!("{what} ({cause}): {evidence}")));
    }
    for Demotion {
        directory, cause, ..
    } in old
    {
        if new.iter().all(|other| other.directory != *directory) {
            let what = match directory {
                None => "is no longer demoted",
                Some(_) => "has a disk that is no longer demoted",
            };
            changes.push((Severity::Info, format!("{what} ({cause})")));
        }
    }
    changes
}

fn partition_changes(old: &PartitionRecord, new: &PartitionRecord) -> impl Iterator<Item = Change> {
    let leader = match (old.leader(), new.leader()) {
        _ if new.last_unclean_epoch() > old.last_unclean_epoch() => Some(Change::UncleanElection),
        (Some(from), None) => Some(Change::Offline(from)),
        (Some(from), Some(to)) if from != to => Some(Change::Moved(from)),
        (None, Some(_)) => Some(Change::Online),
        _ => None,
    };
    // A replica that the balancer has moved away is no cause for a warning.
    let is_moved = |id: &&BrokerId| old.balancing() && !new.replicas().contains(id);
    let left = old
        .isr()
        .iter()
        .filter(move |id| !new.isr().contains(id) && !is_moved(id));
    let added = new.adding_replicas().iter();
    let added = added.filter(|id| new.balancing() && !old.replicas().contains(id));
    let joined = new.isr().iter().filter(|id| !old.isr().contains(id));
    leader
        .into_iter()
        .chain(left.copied().map(Change::LeftIsr))
        .chain(joined.copied().map(Change::JoinedIsr))
        .chain(added.copied().map(Change::Copying))
        .chain(
            old.replicas()
                .iter()
                .filter(is_moved)
                .copied()
                .map(Change::Removed),
        )
}

impl<'a> Affected<'a> {
    fn add(&mut self, topic: &'a TopicImage, partition: PartitionIndex, leader: Option<BrokerId>) {
        self.leaders.extend(leader);
        let owned = self.topics.entry(&topic.owner).or_default();
        owned.entry(&topic.name).or_insert((0, partition.get())).0 += 1;
    }
}

fn partition_event((change, affected): (Change, Affected<'_>)) -> Event {
    use Severity::{Critical, Info, Warning};
    let leaders = Vec::from_iter(affected.leaders.iter().map(ToString::to_string));
    let plural = if leaders.len() > 1 { "s" } else { "" };
    let to = format!("broker{plural} {}", leaders.join(", "));
    let (kind, severity, broker, message) = match change {
        Change::UncleanElection => {
            let message = format!("unclean election of {to}, which may have lost records");
            (Kind::Leader, Critical, None, message)
        }
        Change::Offline(id) => {
            let message = format!("offline, with no leader after broker {id}");
            (Kind::Leader, Critical, Some(id), message)
        }
        Change::Moved(id) => {
            let message = format!("leadership moved from broker {id} to {to}");
            (Kind::Leader, Info, Some(id), message)
        }
        Change::Online => (Kind::Leader, Info, None, format!("online again on {to}")),
        Change::Copying(id) => {
            let message = format!("the balancer is copying a replica to broker {id}");
            (Kind::Isr, Info, Some(id), message)
        }
        Change::Removed(id) => {
            let message = format!("the balancer removed the replica on broker {id}");
            (Kind::Isr, Info, Some(id), message)
        }
        Change::LeftIsr(id) => (
            Kind::Isr,
            Warning,
            Some(id),
            format!("broker {id} left the ISR"),
        ),
        Change::JoinedIsr(id) => (
            Kind::Isr,
            Info,
            Some(id),
            format!("broker {id} joined the ISR"),
        ),
    };
    let leaders = affected
        .leaders
        .into_iter()
        .filter(|_| kind == Kind::Leader);
    let nodes = BTreeSet::from_iter(leaders.chain(broker));
    let mut event = Event {
        kind,
        severity,
        subject: Subject::Partitions,
        nodes: nodes.into_iter().map(BrokerId::get).collect(),
        message,
        ..Event::default()
    };
    list_topics(&mut event, affected.topics);
    event
}

/// Lists as many of the affected topics in `event` as fit, and counts the partitions of the rest.
/// It takes the topics round-robin by owner, so that one owner's topics do not displace those of
/// all other owners (guarantee `tenant-fairness`).
fn list_topics(event: &mut Event, by_owner: BTreeMap<&str, BTreeMap<&str, (i32, i32)>>) {
    let mut topics = Vec::new();
    for owned in by_owner.into_values() {
        let mut owner_bytes = 0;
        for (name, partitions) in owned {
            owner_bytes += topic_bytes(name);
            topics.push((owner_bytes, name, partitions));
        }
    }
    topics.sort_unstable();
    let mut bytes = 0;
    for (_, name, (count, partition)) in topics {
        bytes += topic_bytes(name);
        if bytes <= TOPICS_BYTES_MAX {
            event.partitions.push((name.to_owned(), count, partition));
        } else {
            event.other_partitions += count;
        }
    }
    event.partitions.sort_unstable();
}

#[cfg(test)]
mod tests {
    use ottla_types::{LeaderEpoch, PartitionId, TopicId};

    use super::*;

    #[test]
    fn a_demotion_is_recorded_with_its_evidence_and_its_end_is_recorded_too() {
        let slow = [Demotion {
            directory: None,
            cause: ottla_types::DemotionCause::SlowDisk,
            evidence: "a sync of /data takes 50 ms".to_owned(),
            healthy_period_ms: 5_000,
        }];
        assert_eq!(
            demotion_changes(&[], &slow)[0].1,
            "is demoted (slow disk): a sync of /data takes 50 ms"
        );
        assert_eq!(demotion_changes(&slow, &slow), []);
        assert_eq!(
            demotion_changes(&slow, &[])[0].1,
            "is no longer demoted (slow disk)"
        );
    }

    #[test]
    fn a_large_failover_gives_a_few_small_events_and_an_unclean_election_its_own() {
        let state = |isr: &[i32], last_unclean_epoch| {
            ottla_metadata::StoredPartition {
                replicas: [1, 2, 3].map(BrokerId).to_vec(),
                leader: Some(BrokerId(isr[0])),
                isr: isr.iter().copied().map(BrokerId).collect(),
                last_unclean_epoch,
                ..Default::default()
            }
            .try_into()
            .unwrap()
        };
        let mut before = Image::default();
        let mut records = Vec::new();
        for number in 1..=10_000 {
            let topic_id = TopicId::new(uuid::Uuid::from_u128(1 << 64 | number)).unwrap();
            before.apply(&Record::Topic {
                topic_id,
                name: format!("t{number}"),
                owner: String::new(),
            });
            for partition in (0..10).map(PartitionIndex) {
                let id = PartitionId {
                    topic_id,
                    partition,
                };
                before.apply(&Record::Partition {
                    id,
                    state: state(&[1, 2], None),
                });
                let unclean = LeaderEpoch::new(1).filter(|_| records.is_empty());
                records.push(Record::Partition {
                    id,
                    state: state(&[2], unclean),
                });
            }
        }
        let events = Events::new(BrokerId(2));
        events.record_update(&Update {
            before: &before,
            index: 7,
            records: &records,
            controller: BrokerId(2),
            fence_cause: &|_| None,
        });
        let all = events.all();
        let summaries = all.iter().map(|event| {
            let named: i32 = event.partitions.iter().map(|(_, count, _)| count).sum();
            assert!(event.partitions.len() < 200);
            (
                event.severity,
                &*event.message,
                named + event.other_partitions,
            )
        });
        let expected = [
            (
                Severity::Critical,
                "unclean election of broker 2, which may have lost records",
                1,
            ),
            (
                Severity::Info,
                "leadership moved from broker 1 to broker 2",
                99_999,
            ),
            (Severity::Warning, "broker 1 left the ISR", 100_000),
        ];
        assert_eq!(Vec::from_iter(summaries), expected);
    }
}

//! The coordinator's half of a lag measurement: committed offsets, lag and its history.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_coordinator::{CommittedGroup, Coordinator, MemberState};
use ottla_coordinator_runtime::groups::{GroupError, GroupsHandle, ImageTopics};
use ottla_ledger::{Ledger, Tenant};
use ottla_metadata::Image;
use ottla_stats::{GroupLag, Lag, LagSample, PartitionLag};
use ottla_types::{BrokerId, Offset, PartitionId, PartitionIndex, Reported};

use crate::{
    diagnosis::{Group, Partition},
    protocol::{Backlog, Position},
};

/// The number of samples kept per group.
const HISTORY_MAX: usize = 90;
/// Maximum number of partitions without a committed offset that one measurement lists. Further ones
/// are only counted, because a small subscription can cover very many partitions. The groups'
/// owners share this limit (guarantee `tenant-fairness`).
const UNCOMMITTED_MAX: usize = 100_000;
/// Maximum bytes of group subscriptions that one measurement parses on the coordinator's task,
/// shared among the groups' owners. The lag of a group that does not fit is reported as partial.
const SUBSCRIPTION_BYTES_MAX: usize = 2 << 20;
/// Maximum bytes of one group's subscriptions that a measurement parses.
const GROUP_SUBSCRIPTION_BYTES_MAX: usize = 256 << 10;

/// Maximum bytes of members and assignments that one measurement copies on the coordinator's task,
/// shared among the groups' owners. The diagnosis of a group that does not fit is unknown.
const MEMBER_BYTES_MAX: usize = 4 << 20;

pub(crate) type Groups = BTreeMap<String, GroupLag>;

/// The local groups as the coordinator has them. Both maps have the same keys.
#[derive(Default)]
pub(crate) struct Scanned {
    /// The lag is not filled in yet.
    pub(crate) lags: Groups,
    pub(crate) states: BTreeMap<String, Group>,
}

/// Reads the committed offsets and the members of the local groups in `ids`, or of all local groups.
/// A group without members is taken to read its `former_topics`, although it has no offsets for them.
pub(crate) async fn read_committed(
    coordinator: &GroupsHandle,
    image: Arc<Image>,
    ids: Option<BTreeSet<String>>,
    mut former_topics: BTreeMap<String, Vec<Arc<str>>>,
) -> Result<Scanned, GroupError> {
    let scanned = Arc::clone(&image);
    let mut parsed = Ledger::new("subscription_bytes", SUBSCRIPTION_BYTES_MAX);
    let mut copied = Ledger::new("member_bytes", MEMBER_BYTES_MAX);
    let scan = coordinator.scan(move |coordinator| {
        let image = &scanned;
        let mut groups = Vec::new();
        for listing in coordinator.list() {
            if ids
                .as_ref()
                .is_some_and(|ids| !ids.contains(&listing.group_id))
            {
                continue;
            }
            let stored = coordinator.committed().group(&listing.group_id);
            let partitions = stored.map_or_else(Vec::new, |stored| partitions(stored, image));
            let committed = partitions.chunk_by(|a, b| a.topic == b.topic);
            let subscribed = subscribed_topics(coordinator, &listing.group_id, &mut parsed);
            let is_parsed = subscribed.is_some();
            // List subscribed topics even if they do not exist. Subscribing needs no ACL on the
            // topic, so omitting them would let a member find out which topics exist.
            let mut topics = subscribed.clone().unwrap_or_default();
            if listing.members == 0 {
                topics.extend(former_topics.remove(&listing.group_id).unwrap_or_default());
            }
            topics.extend(committed.map(|rows| Arc::clone(&rows[0].topic)));
            let group = GroupLag {
                kind: Reported::Known(listing.group_type),
                state: Reported::Known(listing.state),
                members: listing.members,
                topics: topics.into_iter().collect(),
                partitions,
                unknown_partitions: usize::from(!is_parsed),
                ..GroupLag::default()
            };
            // A group without a protocol only stores offsets, and may read just some partitions of
            // a topic. So its partitions without a commit do not count as lag.
            let reads_whole_topics = !listing.protocol_type.is_empty();
            let shares = stored.into_iter().flat_map(|stored| &stored.shares);
            let untouched = shares.filter(|(_, state)| state.version == 0);
            let state = Group {
                kind: listing.group_type,
                state: listing.state,
                owner: coordinator.owner(&listing.group_id).clone(),
                members: members(coordinator, &listing.group_id, image, &mut copied),
                subscribed,
                untouched: untouched.map(|(id, _)| *id).collect(),
            };
            groups.push((listing.group_id, state, group, reads_whole_topics));
        }
        groups
    });
    let mut scanned = Scanned::default();
    let mut listed = Ledger::new("uncommitted_partitions", UNCOMMITTED_MAX);
    for (id, mut state, mut group, reads_whole_topics) in scan.await? {
        if reads_whole_topics {
            add_uncommitted(&mut group, &image, &state.owner, &mut listed);
        }
        state.members.take_if(|_| group.unknown_partitions > 0);
        scanned.states.insert(id.clone(), state);
        scanned.lags.insert(id, group);
    }
    Ok(scanned)
}

/// Copies a group's members, unless they exceed its owner's share of `copied`.
fn members(
    coordinator: &Coordinator,
    id: &str,
    image: &Image,
    copied: &mut Ledger,
) -> Option<Vec<MemberState>> {
    let owner = coordinator.owner(id);
    let bytes = coordinator.member_state_bytes(id);
    copied.check(owner, bytes).ok()?;
    copied.charge(owner, bytes);
    Some(coordinator.member_states(id, &|name| image.topic_ids.get(name).copied()))
}

/// Parses a group's subscriptions, unless they exceed its limit or its owner's share of `parsed`.
fn subscribed_topics(
    coordinator: &Coordinator,
    id: &str,
    parsed: &mut Ledger,
) -> Option<BTreeSet<Arc<str>>> {
    let owner = coordinator.owner(id);
    let bytes = coordinator.subscription_bytes(id);
    if bytes > GROUP_SUBSCRIPTION_BYTES_MAX || !parsed.admits(owner, bytes) {
        return None;
    }
    parsed.charge(owner, bytes);
    Some(
        coordinator
            .subscribed_topics(id)
            .into_iter()
            .map(Arc::from)
            .collect(),
    )
}

/// Adds the partitions of a group's topics that have no committed offset.
fn add_uncommitted(group: &mut GroupLag, image: &Image, owner: &Tenant, listed: &mut Ledger) {
    let mut added = Vec::new();
    for name in &group.topics {
        let Some(topic) = image.topic(name) else {
            continue;
        };
        let rows = &group.partitions[group.partitions.partition_point(|row| row.topic < *name)..];
        let rows = &rows[..rows.partition_point(|row| row.topic == *name)];
        let missing = topic.partitions.len().saturating_sub(rows.len());
        if !listed.admits(owner, missing) {
            group.unknown_partitions += missing;
            continue;
        }
        listed.charge(owner, missing);
        let indexes = topic.partitions.keys().map(|index| index.get());
        let uncommitted = indexes.filter(|index| {
            rows.binary_search_by_key(index, |row| row.partition)
                .is_err()
        });
        added.extend(uncommitted.map(|partition| PartitionLag {
            topic: Arc::clone(name),
            partition,
            ..PartitionLag::default()
        }));
    }
    group.partitions.append(&mut added);
    group
        .partitions
        .sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
}

/// Returns a group's committed offsets, or a share group's start offsets, in existing topics.
fn partitions(group: &CommittedGroup, image: &Image) -> Vec<PartitionLag> {
    let mut topics = BTreeMap::<&str, BTreeMap<PartitionIndex, i64>>::new();
    for (name, offsets) in &group.offsets {
        let Some(topic_id) = image.topic_ids.get(name) else {
            continue;
        };
        // Skip "no offset" and the offsets of an earlier topic with this name (guarantee
        // `epoch-fencing`).
        let valid = offsets.iter().filter(|(_, commit)| {
            commit.offset >= 0 && commit.topic_id.is_none_or(|id| id == *topic_id)
        });
        topics.insert(
            name,
            valid
                .map(|(index, commit)| {
                    let offset = commit.resume_offset(name, *index, &ImageTopics(image));
                    (*index, offset.unwrap_or(commit.offset))
                })
                .collect(),
        );
    }
    for (id, state) in &group.shares {
        if let Some(topic) = image.topics.get(&id.topic_id) {
            topics
                .entry(&topic.name)
                .or_default()
                .insert(id.partition, state.start_offset.get());
        }
    }
    let rows = topics.into_iter().flat_map(|(name, offsets)| {
        let topic = Arc::<str>::from(name);
        offsets
            .into_iter()
            .map(move |(index, committed)| PartitionLag {
                topic: Arc::clone(&topic),
                partition: index.0,
                committed: Some(committed),
                ..PartitionLag::default()
            })
    });
    rows.collect()
}

/// Returns the distinct committed offsets of the groups, by the leader of their partition.
pub(crate) fn positions_by_leader(
    groups: &Groups,
    image: &Image,
) -> BTreeMap<BrokerId, BTreeSet<Position>> {
    let mut by_leader = BTreeMap::<_, BTreeSet<_>>::new();
    let partitions = groups.values().flat_map(|group| &group.partitions);
    for position in partitions.filter_map(|partition| position(partition, image)) {
        if let Some(leader) = image
            .partition(position.0)
            .and_then(|record| record.leader())
        {
            by_leader.entry(leader).or_default().insert(position);
        }
    }
    by_leader
}

/// Fills in the lag of every partition that has a backlog, and each group's totals.
pub(crate) fn set_lag(
    groups: &mut Groups,
    image: &Image,
    backlogs: &BTreeMap<Position, Backlog>,
    now_ms: i64,
) {
    for group in groups.values_mut() {
        for partition in &mut group.partitions {
            let backlog = position(partition, image).and_then(|position| backlogs.get(&position));
            partition.high_watermark = backlog.map(|backlog| backlog.high_watermark.get());
            partition.lag = backlog.and_then(|backlog| match partition.committed {
                Some(committed) => Some(lag(committed, backlog, now_ms)),
                // Wherever a consumer starts, it has nothing to read in a partition without
                // records.
                None => backlog.timestamp.is_none().then(Lag::default),
            });
            group.unknown_partitions += usize::from(partition.lag.is_none());
        }
        group.lag = group
            .partitions
            .iter()
            .filter_map(|partition| partition.lag)
            .sum();
    }
}

/// Returns the partitions that count for a group's diagnosis. While the group has members, those are
/// only the subscribed ones, because it keeps the offsets of topics that it no longer reads.
pub(crate) fn diagnosed_partitions(
    group: &GroupLag,
    state: &Group,
    image: &Image,
    backlogs: &BTreeMap<Position, Backlog>,
) -> Vec<Partition> {
    let subscribed = state.subscribed.as_ref().filter(|_| group.members > 0);
    let rows = group.partitions.iter();
    let rows = rows.filter(|row| subscribed.is_none_or(|topics| topics.contains(&row.topic)));
    let partition = |row: &PartitionLag| {
        let position = position(row, image)?;
        let record = image.partition(position.0)?;
        Some(Partition {
            id: position.0,
            topic: Arc::clone(&row.topic),
            committed: row.committed,
            backlog: backlogs.get(&position).copied(),
            has_leader: record.leader().is_some(),
            leader_epoch: record.leader_epoch(),
        })
    };
    rows.filter_map(partition).collect()
}

/// Sets how long records have waited in a partition without a committed offset.
pub(crate) fn set_uncommitted_seconds(group: &mut GroupLag, partition: &Partition, seconds: f64) {
    let wanted = (&partition.topic, partition.id.partition.get());
    let rows = &mut group.partitions;
    if let Ok(at) = rows.binary_search_by(|row| (&row.topic, row.partition).cmp(&wanted)) {
        rows[at].uncommitted_seconds = seconds;
    }
}

/// Sets a group's history to `earlier` plus its current lag. The current lag is skipped if it is
/// unknown for any partition with a committed offset.
pub(crate) fn extend_history(group: &mut GroupLag, mut earlier: Vec<LagSample>, time_ms: i64) {
    let mut rows = group.partitions.iter();
    if rows.all(|row| row.lag.is_some() || row.committed.is_none()) {
        if earlier.len() == HISTORY_MAX {
            earlier.remove(0);
        }
        earlier.push(LagSample {
            time_ms,
            lag: group.lag,
        });
    }
    group.history = earlier;
}

fn position(partition: &PartitionLag, image: &Image) -> Option<Position> {
    let id = PartitionId {
        topic_id: *image.topic_ids.get(&*partition.topic)?,
        partition: PartitionIndex(partition.partition),
    };
    Some((id, Offset::saturating(partition.committed.unwrap_or(0))))
}

fn lag(committed: i64, backlog: &Backlog, now_ms: i64) -> Lag {
    Lag {
        records: u64::try_from(backlog.high_watermark.get().saturating_sub(committed)).unwrap_or(0),
        seconds: backlog.age_seconds(now_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_future_timestamp_gives_a_lag_of_zero_seconds() {
        let ages = [-1, i64::MIN, 500, 2_001, i64::MAX].map(|timestamp| {
            let backlog = Backlog {
                log_start_offset: Offset::ZERO,
                last_stable_offset: Offset::saturating(9),
                high_watermark: Offset::saturating(9),
                log_end_offset: Offset::saturating(9),
                timestamp: Some(timestamp),
            };
            lag(4, &backlog, 2_000).seconds
        });
        assert_eq!(ages, [0.0, 0.0, 1.5, 0.0, 0.0]);
    }

    #[test]
    fn history_keeps_the_newest_complete_samples() {
        let mut group = GroupLag::default();
        for time_ms in 0..200 {
            group.partitions = vec![PartitionLag {
                committed: Some(0),
                lag: (time_ms < 190).then(Lag::default),
                ..PartitionLag::default()
            }];
            let earlier = std::mem::take(&mut group.history);
            extend_history(&mut group, earlier, time_ms);
        }
        assert!(
            group
                .history
                .iter()
                .map(|sample| sample.time_ms)
                .eq(100..190)
        );
    }
}

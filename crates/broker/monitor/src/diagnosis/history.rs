//! What a coordinator remembers between two measurements of a group.
//!
//! Only partitions in which records wait have a history. All of it restarts when the coordinator
//! moves, so that nothing is concluded from a time in which this broker did not watch.

use std::collections::{BTreeMap, VecDeque};

use ottla_coordinator::MemberState;
use ottla_types::{LeaderEpoch, MonotonicMs, Offset, PartitionId};

use super::measured::Partition;

/// How long nothing must have happened before a consumer counts as stalled. It is six times the
/// default `auto.commit.interval.ms`.
pub(super) const STALL_MS: u64 = 30_000;
const SAMPLES_MAX: usize = 8;
/// Slightly less than the default time between periodic measurements.
const SAMPLE_INTERVAL_MS: u64 = 9_000;

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) updated_at: MonotonicMs,
    /// When a partition was last seen to have got another leader. The fetches that the old leader
    /// has seen are lost, and a client may wait for it until its request times out.
    pub(super) failover_at: Option<MonotonicMs>,
    /// When the group was last seen working off a backlog, during which other partitions wait.
    pub(super) busy_at: Option<MonotonicMs>,
    /// The longest rebalance timeout of the last members.
    pub(super) rebalance_timeout_ms: Option<u64>,
    /// The number of partitions, and the sum of their leader epochs.
    leaderships: (usize, i64),
    /// The sum of the hashes of the topics' names.
    topics: u64,
    pub(super) tracks: BTreeMap<PartitionId, Track>,
    /// The members that a rebalance waits for: in which generation, and since when.
    pub(super) awaited: BTreeMap<String, (i32, MonotonicMs)>,
}

/// Which records of a partition without a committed offset the group is known to owe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Unconsumed {
    #[default]
    NoneKnown,
    /// Those that were written while the group was watched, the first of them before this time.
    Since(MonotonicMs),
    /// All, because the group's consumer has begun at the log start offset.
    All,
}

impl Unconsumed {
    /// Returns a lower bound of the lag in seconds. `now_ms` is `now` on the wall clock.
    pub(crate) fn seconds(self, partition: &Partition, now: MonotonicMs, now_ms: i64) -> f64 {
        match self {
            Unconsumed::NoneKnown => 0.0,
            Unconsumed::Since(at) => now.ms_since(at) as f64 / 1000.0,
            Unconsumed::All => partition.backlog.map_or(0.0, |all| all.age_seconds(now_ms)),
        }
    }
}

/// The history of a partition since the group was last seen at its end.
#[derive(Debug)]
pub(super) struct Track {
    pub(super) since: MonotonicMs,
    /// Whether the measurement before `since` found the group at the end.
    pub(super) was_caught_up: bool,
    /// When the committed offset was last seen to change.
    pub(super) moved_at: Option<MonotonicMs>,
    /// Since when the committed offset, the leader and the assigned member are the same.
    pub(super) unchanged_since: MonotonicMs,
    /// Since when the last stable offset is the same, and below the high watermark.
    pub(super) unstable_since: Option<MonotonicMs>,
    /// Oldest first. A sample that equals the previous one is left out.
    pub(super) samples: VecDeque<Sample>,
    /// Has a meaning only while there is no committed offset.
    pub(super) unconsumed: Unconsumed,
    state: State,
    last_stable_offset: Option<Offset>,
    high_watermark: Option<Offset>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct State {
    committed: Option<i64>,
    leader_epoch: LeaderEpoch,
    /// A hash of the assigned member's id.
    member: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) at: MonotonicMs,
    pub(super) committed: Option<i64>,
    pub(super) end: i64,
    /// The sum of the high watermarks of the partition's topic.
    pub(super) topic_end: i64,
}

impl History {
    /// Returns the number of partitions and members that have a history.
    pub(crate) fn len(&self) -> usize {
        self.tracks.len() + self.awaited.len()
    }

    /// Returns whether the group had consumed, at the last measurement, all that had been written
    /// half a minute earlier. Other brokers are then not asked about its clients.
    pub(crate) fn keeps_up(&self) -> bool {
        self.tracks.values().all(|track| {
            let is_moving = |at| self.updated_at.ms_since(at) < STALL_MS / 2;
            track.moved_at.is_some_and(is_moving) && !track.is_behind(self.updated_at)
        })
    }

    /// Adds a measurement. `partitions` is sorted by topic.
    pub(crate) fn update(
        &mut self,
        now: MonotonicMs,
        partitions: &[Partition],
        members: &[MemberState],
    ) {
        let is_first = std::mem::replace(&mut self.updated_at, now) == MonotonicMs::default();
        let epochs = partitions
            .iter()
            .map(|partition| i64::from(partition.leader_epoch.get()));
        let (count, sum) =
            std::mem::replace(&mut self.leaderships, (partitions.len(), epochs.sum()));
        if count == self.leaderships.0 && sum != self.leaderships.1 {
            self.failover_at = Some(now);
        }
        let timeouts = members.iter().map(|member| member.rebalance_timeout_ms);
        let longest_ms = timeouts.max().filter(|ms| *ms > 0);
        self.rebalance_timeout_ms = longest_ms.or(self.rebalance_timeout_ms);
        let mut earlier = std::mem::take(&mut self.awaited);
        let mut owners = BTreeMap::new();
        for member in members {
            let hash = hash(&member.member_id);
            owners.extend(member.partitions.iter().flatten().map(|id| (*id, hash)));
            if let Some(generation) = member.awaited_in {
                let wait = earlier.remove(&member.member_id);
                let wait = wait.filter(|(known, _)| *known == generation);
                let wait = wait.unwrap_or((generation, now));
                self.awaited.insert(member.member_id.clone(), wait);
            }
        }
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
        let names = topics.clone().map(|topic| hash(&topic[0].topic));
        let names = names.fold(0, u64::wrapping_add);
        let has_same_topics = std::mem::replace(&mut self.topics, names) == names;
        let mut earlier = std::mem::take(&mut self.tracks);
        for topic in topics {
            let ends = topic.iter().filter_map(Partition::end);
            let topic_end = ends.fold(0, i64::saturating_add);
            for partition in topic.iter().filter(|partition| !partition.is_caught_up()) {
                let state = State {
                    committed: partition.committed,
                    leader_epoch: partition.leader_epoch,
                    member: owners.get(&partition.id).copied(),
                };
                let track = earlier.remove(&partition.id);
                let mut track = track.unwrap_or_else(|| Track {
                    // At the last measurement, the partition had no records or did not exist.
                    high_watermark: (has_same_topics && partition.has_records())
                        .then_some(Offset::ZERO),
                    ..Track::new(now, state.clone(), !is_first)
                });
                track.update(now, state, partition, topic_end);
                if track.moved_at == Some(now) && track.is_behind(now) {
                    self.busy_at = Some(now);
                }
                self.tracks.insert(partition.id, track);
            }
        }
    }

    /// Remembers a finding for later measurements, when the fetches behind it may be forgotten.
    pub(crate) fn set_unconsumed(&mut self, id: PartitionId, unconsumed: Unconsumed) {
        if let Some(track) = self.tracks.get_mut(&id) {
            track.unconsumed = unconsumed;
        }
    }
}

fn hash(text: &str) -> u64 {
    std::hash::BuildHasher::hash_one(&foldhash::fast::FixedState::default(), text)
}

impl Track {
    fn new(now: MonotonicMs, state: State, was_caught_up: bool) -> Track {
        Track {
            since: now,
            was_caught_up,
            moved_at: None,
            unchanged_since: now,
            unstable_since: None,
            samples: VecDeque::new(),
            unconsumed: Unconsumed::NoneKnown,
            state,
            last_stable_offset: None,
            high_watermark: None,
        }
    }

    fn update(&mut self, now: MonotonicMs, state: State, partition: &Partition, topic_end: i64) {
        if state.committed != self.state.committed {
            self.moved_at = Some(now);
        }
        if std::mem::replace(&mut self.state, state) != self.state {
            self.unchanged_since = now;
        }
        let Some(backlog) = partition.backlog else {
            return;
        };
        let earlier_end = self.high_watermark.replace(backlog.high_watermark);
        let has_grown = earlier_end.is_some_and(|end| end < backlog.high_watermark);
        if partition.committed.is_some() {
            self.unconsumed = Unconsumed::NoneKnown;
        } else if has_grown && self.unconsumed == Unconsumed::NoneKnown {
            self.unconsumed = Unconsumed::Since(now);
        }
        let stable =
            Some(backlog.last_stable_offset).filter(|offset| *offset < backlog.high_watermark);
        if std::mem::replace(&mut self.last_stable_offset, stable) != stable {
            self.unstable_since = stable.map(|_| now);
        }
        let sample = Sample {
            at: now,
            committed: partition.committed,
            end: backlog.high_watermark.get(),
            topic_end,
        };
        let is_due = self.samples.back().is_none_or(|last| {
            now.ms_since(last.at) >= SAMPLE_INTERVAL_MS
                && (last.committed, last.end) != (sample.committed, sample.end)
        });
        if is_due {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(sample);
        }
    }

    /// Returns whether a record has waited for a quarter of a minute.
    fn is_behind(&self, now: MonotonicMs) -> bool {
        self.state.committed < self.end_before(now, STALL_MS / 2)
    }

    /// Returns since when the committed offset has been the same.
    pub(super) fn unmoved_since(&self) -> MonotonicMs {
        self.moved_at.unwrap_or(self.since)
    }

    /// Returns a high watermark that the partition had reached `ms` before `now`.
    pub(super) fn end_before(&self, now: MonotonicMs, ms: u64) -> Option<i64> {
        let mut samples = self.samples.iter();
        Some(samples.rfind(|sample| now.ms_since(sample.at) >= ms)?.end)
    }
}

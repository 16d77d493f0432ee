//! One fetch session: its partitions in read order, and the offsets last sent for each.

use std::collections::{BTreeMap, HashMap};

use ottla_wire::TopicKey;

/// A topic partition as identified in a Fetch request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PartitionKey {
    /// The topic's name or id.
    pub(crate) topic: TopicKey,
    /// The partition's index within its topic.
    pub(crate) partition: i32,
}

/// The per-partition parameters of a Fetch request, as sent by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) fetch_offset: i64,
    pub(crate) max_bytes: i32,
    pub(crate) current_leader_epoch: i32,
    pub(crate) last_fetched_epoch: i32,
}

/// The parts of a partition's fetch result that decide whether an incremental response includes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    /// The partition's high watermark, or -1 on error.
    pub(crate) high_watermark: i64,
    /// The partition's log start offset, or -1 on error.
    pub(crate) log_start_offset: i64,
    /// Whether the fetch returned records for the partition.
    pub(crate) has_records: bool,
    /// Whether the fetch result has an error, a diverging epoch or a preferred read replica.
    pub(crate) must_tell: bool,
}

#[derive(Debug)]
struct Entry {
    key: PartitionKey,
    wanted: Wanted,
    /// The high watermark last sent to the client, or -1 if none was sent.
    high_watermark: i64,
    log_start_offset: i64,
}

/// The cached partitions and next epoch of one fetch session.
#[derive(Debug)]
pub(crate) struct Session {
    /// The session epoch that the next Fetch request must carry.
    pub(super) next_epoch: i32,
    pub(super) by_topic_id: bool,
    /// Partitions in read order. A partition that returns records moves to the end, for fairness.
    turns: BTreeMap<u64, Entry>,
    turn_of: HashMap<PartitionKey, u64>,
    next_turn: u64,
}

impl Session {
    /// Creates a fetch session from the partitions of a full Fetch request.
    pub(super) fn new(by_topic_id: bool, partitions: &[(PartitionKey, Wanted)]) -> Session {
        let mut session = Session {
            next_epoch: 1,
            by_topic_id,
            turns: BTreeMap::new(),
            turn_of: HashMap::with_capacity(partitions.len()),
            next_turn: 0,
        };
        session.update(partitions, &[]);
        session
    }

    /// Adds or updates the request's partitions and removes its forgotten partitions.
    pub(super) fn update(&mut self, wanted: &[(PartitionKey, Wanted)], forgotten: &[PartitionKey]) {
        for (key, wanted) in wanted {
            let known = self
                .turn_of
                .get(key)
                .and_then(|turn| self.turns.get_mut(turn));
            match known {
                Some(entry) => entry.wanted = *wanted,
                None => self.push(Entry {
                    key: owned(key),
                    wanted: *wanted,
                    high_watermark: -1,
                    log_start_offset: -1,
                }),
            }
        }
        for key in forgotten {
            if let Some(turn) = self.turn_of.remove(key) {
                self.turns.remove(&turn);
            }
        }
    }

    fn push(&mut self, entry: Entry) {
        let turn = self.next_turn;
        self.next_turn += 1;
        self.turn_of.insert(entry.key.clone(), turn);
        self.turns.insert(turn, entry);
    }

    pub(super) fn advance_epoch(&mut self) {
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(1);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.turns.len()
    }

    /// Returns all partitions of the session in read order.
    pub(super) fn partitions(&self) -> Vec<(PartitionKey, Wanted)> {
        self.turns
            .values()
            .map(|entry| (entry.key.clone(), entry.wanted))
            .collect()
    }

    /// Records a partition's fetch result. Returns `false` if nothing changed, so that the
    /// incremental response can omit the partition.
    pub(super) fn tell(&mut self, key: &PartitionKey, told: &Told) -> bool {
        let Some(turn) = self.turn_of.get(key).copied() else {
            return true;
        };
        let Some(entry) = self.turns.get_mut(&turn) else {
            return true;
        };
        let news = told.has_records
            || told.must_tell
            || entry.high_watermark != told.high_watermark
            || entry.log_start_offset != told.log_start_offset;
        // An error stores -1 for both offsets, so the next successful result is always sent.
        entry.high_watermark = told.high_watermark;
        entry.log_start_offset = told.log_start_offset;
        if told.has_records
            && let Some(entry) = self.turns.remove(&turn)
        {
            self.push(entry);
        }
        news
    }
}

/// Copies a partition key so that the session does not keep the request buffer alive.
fn owned(key: &PartitionKey) -> PartitionKey {
    let topic = match &key.topic {
        TopicKey::Name(name) => TopicKey::Name(name.as_str().to_owned().into()),
        TopicKey::Id(id) => TopicKey::Id(*id),
    };
    PartitionKey {
        topic,
        partition: key.partition,
    }
}

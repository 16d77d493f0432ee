//! A pure model of what a `read_committed` consumer and each group may see in any cluster
//! (guarantees `consistent-restore` and `consistent-mirror`).
//!
//! The model knows only the applications' requests and responses. Each record has a serial number.
//! Each transaction begins with a record that nothing deletes, so the presence of that record shows
//! whether the transaction is committed in a cluster.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::TopicPartition;

use crate::params::Micros;

pub(super) type Ends = BTreeMap<TopicPartition, i64>;

/// One record that an application has sent.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) partition: TopicPartition,
    pub(super) content: Content,
    pub(super) transaction: Option<usize>,
    pub(super) fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Event,
    /// A value of this key, in a compacted topic.
    Value(u64),
    Tombstone(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// No response has come.
    Unknown,
    Acknowledged {
        offset: i64,
        at: Micros,
    },
    /// The record was lost in an earlier move to another cluster.
    Dropped,
}

#[derive(Debug)]
pub(super) struct Transaction {
    /// The serial number of the transaction's first record.
    pub(super) first: usize,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    NotCommitted,
    CommitSent,
    Committed { at: Micros },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupKind {
    Consumer,
    Share,
}

/// A group that reads one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    pub(super) id: String,
    pub(super) kind: GroupKind,
    pub(super) partition: TopicPartition,
}

/// One offset commit of a group. Each commit is at least as high as the earlier ones.
#[derive(Clone, Copy, Debug)]
pub(super) enum Commit {
    Sent(i64),
    Acknowledged { offset: i64, at: Micros },
    InTransaction { offset: i64, transaction: usize },
}

/// What a consumer has read of one partition.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) start: i64,
    /// The serial number at each offset.
    pub(super) records: BTreeMap<i64, usize>,
}

/// What clients see in one cluster. The model judges only the partitions and groups in it.
#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) logs: BTreeMap<TopicPartition, Log>,
    pub(super) positions: BTreeMap<Group, i64>,
}

/// What a promotion or restore reports that the new cluster contains.
#[derive(Debug, Default)]
pub(super) struct Claim {
    /// The end offsets of the consistent cut. A partition without an entry was not truncated.
    pub(super) ends: Ends,
    /// The cluster has every record that was acknowledged before this time.
    pub(super) complete_at: Micros,
}

#[derive(Default)]
pub(super) struct Model {
    /// All records that the applications have sent, indexed by serial number.
    pub(super) writes: Vec<Write>,
    pub(super) transactions: Vec<Transaction>,
    pub(super) commits: BTreeMap<Group, Vec<Commit>>,
    /// The highest offsets of DeleteRecords requests.
    pub(super) deleted: Ends,
    /// The partitions that had an unclean election, so that their acknowledged records may be lost.
    pub(super) lossy: BTreeSet<TopicPartition>,
    /// The keys with an unacknowledged record that compaction may have applied, and then removed.
    doubtful_keys: BTreeSet<u64>,
}

/// Compares a [`View`] with a [`Claim`]. Keeps the offset of each serial number in the view.
struct Judge<'a> {
    model: &'a Model,
    claim: &'a Claim,
    offsets: BTreeMap<usize, i64>,
}

impl Content {
    pub(super) fn key(self) -> Option<u64> {
        match self {
            Content::Event => None,
            Content::Value(key) | Content::Tombstone(key) => Some(key),
        }
    }
}

impl Write {
    fn doubtful_key(&self) -> Option<u64> {
        self.content
            .key()
            .filter(|_| self.fate == Fate::Unknown && self.transaction.is_none())
    }
}

impl Model {
    /// Returns the offset after the last acknowledged record of a partition.
    pub(super) fn end(&self, partition: &TopicPartition) -> i64 {
        let end = |write: &Write| match write.fate {
            Fate::Acknowledged { offset, .. } if write.partition == *partition => Some(offset + 1),
            _ => None,
        };
        self.writes.iter().rev().find_map(end).unwrap_or(0)
    }

    /// Describes the first record or offset in `view` that contradicts `claim`, or that no
    /// application has written.
    pub(super) fn check(&self, view: &View, claim: &Claim) -> Result<(), String> {
        let judge = Judge::new(self, view, claim);
        for (number, transaction) in self.transactions.iter().enumerate() {
            let is_in_view = self
                .writes
                .get(transaction.first)
                .is_some_and(|first| view.logs.contains_key(&first.partition));
            match (transaction.outcome, judge.counts(Some(number))) {
                (Outcome::NotCommitted, true) => return Err(format!("{transaction:?} is visible")),
                (Outcome::Committed { at }, false) if is_in_view && at < claim.complete_at => {
                    return Err(format!("{transaction:?} is missing"));
                }
                _ => {}
            }
        }
        for (partition, log) in &view.logs {
            judge
                .check_log(partition, log)
                .map_err(|what| format!("{partition}: {what}"))?;
        }
        view.positions
            .iter()
            .try_for_each(|(group, position)| judge.check_group(group, *position))
    }

    /// Continues from a view that has passed the check. Records that the view lacks must never
    /// reappear.
    pub(super) fn continue_from(&mut self, view: &View, claim: &Claim) {
        let judge = Judge::new(self, view, claim);
        let kept = Vec::from_iter(self.writes.iter().enumerate().map(|(serial, write)| {
            judge
                .offset(serial)
                .filter(|offset| *offset < judge.end(&write.partition))
        }));
        self.doubtful_keys
            .extend(self.writes.iter().filter_map(Write::doubtful_key));
        for (write, offset) in self.writes.iter_mut().zip(&kept) {
            write.fate =
                offset.map_or(Fate::Dropped, |offset| Fate::Acknowledged { offset, at: 0 });
        }
        for transaction in &mut self.transactions {
            transaction.outcome = kept[transaction.first]
                .map_or(Outcome::NotCommitted, |_| Outcome::Committed { at: 0 });
        }
        for (group, &offset) in &view.positions {
            self.commits
                .insert(group.clone(), vec![Commit::Acknowledged { offset, at: 0 }]);
        }
        self.deleted = view
            .logs
            .iter()
            .map(|(partition, log)| (partition.clone(), log.start))
            .collect();
    }
}

impl<'a> Judge<'a> {
    fn new(model: &'a Model, view: &View, claim: &'a Claim) -> Judge<'a> {
        let records = view.logs.values().flat_map(|log| &log.records);
        Judge {
            model,
            claim,
            offsets: records.map(|(offset, serial)| (*serial, *offset)).collect(),
        }
    }

    fn end(&self, partition: &TopicPartition) -> i64 {
        self.claim.ends.get(partition).copied().unwrap_or(i64::MAX)
    }

    fn counts(&self, transaction: Option<usize>) -> bool {
        transaction.is_none_or(|number| {
            self.offsets
                .contains_key(&self.model.transactions[number].first)
        })
    }

    /// Returns the offset of a stored record, or `None` if its transaction is not committed in this
    /// view.
    fn offset(&self, serial: usize) -> Option<i64> {
        let write = &self.model.writes[serial];
        let offset = match write.fate {
            _ if self.model.lossy.contains(&write.partition) => self.offsets.get(&serial).copied(),
            Fate::Unknown => self.offsets.get(&serial).copied(),
            Fate::Acknowledged { offset, .. } => Some(offset),
            Fate::Dropped => None,
        };
        offset.filter(|_| self.counts(write.transaction))
    }

    fn check_log(&self, partition: &TopicPartition, log: &Log) -> Result<(), String> {
        let model = self.model;
        let end = self.end(partition);
        if log.start > model.deleted.get(partition).copied().unwrap_or(0) {
            return Err(format!("nobody deleted up to {}", log.start));
        }
        if model.lossy.contains(partition) {
            let gap = (log.start..)
                .zip(log.records.keys())
                .find(|(expected, offset)| expected != *offset);
            return gap.map_or(Ok(()), |(offset, _)| {
                Err(format!("offset {offset} is missing"))
            });
        }
        for (&offset, &serial) in &log.records {
            if self.offset(serial) != Some(offset) || offset >= end {
                return Err(format!(
                    "offset {offset} of {end} shows {:?}",
                    model.writes[serial]
                ));
            }
        }
        let own = model
            .writes
            .iter()
            .enumerate()
            .filter(|(_, write)| write.partition == *partition);
        let doubtful =
            &BTreeSet::from_iter(own.clone().filter_map(|(_, write)| write.doubtful_key()))
                | &model.doubtful_keys;
        let stored = BTreeMap::from_iter(
            own.filter_map(|(serial, write)| Some(((self.offset(serial)?, serial), write))),
        );
        // Whether the last record of each key is visible.
        let mut last = BTreeMap::new();
        for (&(offset, serial), write) in stored.range((log.start, 0)..).rev() {
            let is_visible = self.offsets.contains_key(&serial);
            let key = write.content.key();
            let is_due = write.transaction.is_some()
                || matches!(write.fate, Fate::Acknowledged { at, .. } if at < self.claim.complete_at);
            if offset >= end {
                if is_due {
                    return Err(format!("the cut at {end} lacks {write:?}"));
                }
                continue;
            }
            let may_be_removed = matches!(write.content, Content::Tombstone(_))
                || key.is_some_and(|key| doubtful.contains(&key));
            match key.and_then(|key| last.get(&key)) {
                // A mirror may have missed both a later value and its tombstone. The key is deleted
                // either way.
                Some(false) if is_visible && matches!(write.content, Content::Tombstone(_)) => {
                    last.extend(key.map(|key| (key, true)));
                }
                Some(false) if is_visible => {
                    return Err(format!("{write:?} has outlived its tombstone"));
                }
                Some(_) => {}
                None if is_visible || may_be_removed => {
                    last.extend(key.map(|key| (key, is_visible)))
                }
                None => return Err(format!("{write:?} is missing below {end}")),
            }
        }
        Ok(())
    }

    fn check_group(&self, group: &Group, position: i64) -> Result<(), String> {
        let mut least = 0;
        let mut most = 0;
        let end = self.end(&group.partition);
        for commit in &self.model.commits[group] {
            match *commit {
                Commit::InTransaction { transaction, .. } if !self.counts(Some(transaction)) => {}
                Commit::InTransaction { offset, .. } if offset > end => {
                    return Err(format!(
                        "{} has processed input beyond the cut at {end}",
                        group.id
                    ));
                }
                Commit::InTransaction { offset, .. } => {
                    least = offset;
                    most = most.max(offset);
                }
                Commit::Acknowledged { offset, at } if at < self.claim.complete_at => {
                    least = offset;
                    most = most.max(offset);
                }
                Commit::Acknowledged { offset, .. } | Commit::Sent(offset) => {
                    most = most.max(offset)
                }
            }
        }
        let valid = least.min(end)..=most.min(end);
        if valid.contains(&position) {
            Ok(())
        } else {
            Err(format!(
                "the group {} is at {position}, and not within {valid:?}",
                group.id
            ))
        }
    }
}

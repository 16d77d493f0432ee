//! One broker of the model: a log in memory, the replica under test, and a leader's sessions.

use std::collections::BTreeMap;

use ottla_replication::{LogMarks, Replica, Settings, lineage, lineage::EpochStart};
use ottla_types::{BrokerEpoch, BrokerId, FlushMode, LeaderEpoch, Offset};

/// A record: the epoch it was written in and a value that is unique in the run.
pub(crate) type Entry = (LeaderEpoch, u64);

/// The leader's state for one follower subscription.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) subscription: u64,
    pub(crate) next: Offset,
    /// The high watermark and log start offset last sent to the follower.
    pub(crate) sent_marks: (Offset, Offset),
}

pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) up: bool,
    pub(crate) incarnation: BrokerEpoch,
    /// Records indexed by offset. Entries below `log_start` are placeholders for deleted records.
    pub(crate) log: Vec<Entry>,
    pub(crate) log_start: Offset,
    /// The persisted log start offset, which survives a crash.
    pub(crate) persisted_start: Offset,
    /// The offset of the pending DeleteRecords request on a leader.
    pub(crate) deleting: Option<Offset>,
    pub(crate) flushed: usize,
    pub(crate) epochs: Vec<EpochStart>,
    pub(crate) replica: Replica,
    pub(crate) sessions: BTreeMap<BrokerId, Session>,
    /// Index of the next metadata version that this node will apply.
    pub(crate) cursor: usize,
    pub(crate) checkpointed_hw: Offset,
}

pub(crate) fn offset(index: usize) -> Offset {
    Offset::saturating(i64::try_from(index).unwrap())
}

pub(crate) fn index(offset: Offset) -> usize {
    usize::try_from(offset.get()).unwrap()
}

impl Node {
    pub(crate) fn new(id: BrokerId, settings: Settings) -> Node {
        let mut node = Node {
            id,
            up: true,
            incarnation: BrokerEpoch::saturating(1),
            log: Vec::new(),
            log_start: Offset::ZERO,
            persisted_start: Offset::ZERO,
            deleting: None,
            flushed: 0,
            epochs: Vec::new(),
            replica: Replica::new(id, settings, LogMarks::default(), Offset::ZERO, 0),
            sessions: BTreeMap::new(),
            cursor: 0,
            checkpointed_hw: Offset::ZERO,
        };
        node.connect();
        node
    }

    /// Connects the streams to the other nodes. The replica has no role yet, so it does not
    /// subscribe.
    pub(crate) fn connect(&mut self) {
        for other in (0..3).map(BrokerId).filter(|other| *other != self.id) {
            self.replica.on_link_up(other, &mut Vec::new());
        }
    }

    pub(crate) fn marks(&self) -> LogMarks {
        LogMarks {
            log_start_offset: self.log_start,
            flushed_offset: offset(self.flushed),
            log_end_offset: offset(self.log.len()),
        }
    }

    pub(crate) fn last_record_epoch(&self) -> Option<LeaderEpoch> {
        lineage::last_record_epoch(&self.epochs, self.log_start, offset(self.log.len()))
    }

    /// Advances the log start offset and drops the epochs that end before it.
    pub(crate) fn move_log_start(&mut self, to: Offset) {
        if to <= self.log_start {
            return;
        }
        self.log_start = to;
        let after = self.epochs.partition_point(|(_, start)| *start <= to);
        if let Some(open) = after.checked_sub(1) {
            self.epochs.drain(..open);
            self.epochs[0].1 = to;
        }
    }

    /// Durably discards the log and restarts it at `at`. `committed` supplies placeholders for the
    /// lower offsets.
    pub(crate) fn start_at(&mut self, at: Offset, committed: &[Entry]) {
        self.log = committed[..index(at)].to_vec();
        self.flushed = self.log.len();
        self.epochs.clear();
        (self.log_start, self.persisted_start) = (at, at);
    }

    pub(crate) fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            if self.epochs.last().is_none_or(|(epoch, _)| *epoch < entry.0) {
                self.epochs.push((entry.0, offset(self.log.len())));
            }
            self.log.push(*entry);
        }
    }

    pub(crate) fn truncate(&mut self, to: Offset) {
        self.log.truncate(index(to));
        self.flushed = self.flushed.min(self.log.len());
        self.drop_empty_epochs();
    }

    pub(crate) fn drop_empty_epochs(&mut self) {
        let end = offset(self.log.len());
        self.epochs.retain(|(_, start)| *start < end);
    }

    /// Crashes the node. In flush mode `Ack` it may also lose unflushed records.
    pub(crate) fn crash(&mut self, kept_unflushed: usize, mode: FlushMode) {
        self.up = false;
        self.sessions.clear();
        if mode == FlushMode::Ack {
            let kept = self.flushed + kept_unflushed.min(self.log.len() - self.flushed);
            self.log.truncate(kept);
        }
        self.drop_empty_epochs();
    }

    /// Replaces the log with an empty one after the replica was reassigned away.
    pub(crate) fn delete_log(&mut self, settings: Settings) {
        self.start_at(Offset::ZERO, &[]);
        self.sessions.clear();
        self.checkpointed_hw = Offset::ZERO;
        // The broker epoch stays the same, so only the subscription id distinguishes the new
        // replica from the old one.
        let used = self.replica.last_subscription();
        self.restart(self.incarnation, self.cursor, settings, &[]);
        self.begin(settings, used);
    }

    /// Rebuilds the leader epoch history from the records, because a crash may have moved the log
    /// start offset back.
    fn rebuild_epochs(&mut self) {
        self.epochs.clear();
        for at in index(self.log_start)..self.log.len() {
            let epoch = self.log[at].0;
            if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
                self.epochs.push((epoch, offset(at)));
            }
        }
    }

    pub(crate) fn restart(
        &mut self,
        incarnation: BrokerEpoch,
        cursor: usize,
        settings: Settings,
        committed: &[Entry],
    ) {
        self.up = true;
        self.deleting = None;
        self.log_start = self.persisted_start;
        if offset(self.log.len()) < self.log_start {
            self.start_at(self.log_start, committed);
        }
        self.rebuild_epochs();
        self.incarnation = incarnation;
        self.cursor = cursor;
        // Recovery flushes all surviving records.
        self.flushed = self.log.len();
        self.begin(settings, u64::try_from(incarnation.get()).unwrap() << 32);
    }

    fn begin(&mut self, settings: Settings, subscription: u64) {
        self.replica = Replica::new(
            self.id,
            settings,
            self.marks(),
            self.checkpointed_hw,
            subscription,
        );
        self.connect();
    }
}

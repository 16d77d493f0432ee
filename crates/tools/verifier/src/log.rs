//! Reconstructs one partition's log from a history: which value was observed at which offset.
//!
//! Observations come from every poll, including failed ones, and from sends that reported an offset
//! and either succeeded or were later read.

use crate::history::{History, NO_OFFSET, Outcome, Read, Send};

/// The read or send that observed a value at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// An index into [`History::reads`].
    Read(u32),
    /// An index into [`History::sends`].
    Send(u32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) offset: u64,
    pub(crate) value: u32,
    pub(crate) epoch: u32,
    pub(crate) source: Source,
}

/// All observations of one record value in a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueGroup<'a> {
    pub(crate) value: u32,
    /// The index of the send that produced this value.
    pub(crate) writer: Option<u32>,
    /// The indexes of the value's log entries, sorted by offset.
    pub(crate) entries: &'a [u32],
}

/// One partition's log as reconstructed from client observations.
pub(crate) struct Log<'h> {
    pub(crate) history: &'h History,
    pub(crate) partition: u32,
    /// All observations of the partition, sorted by offset and then value.
    pub(crate) entries: Vec<Entry>,
    /// Indexes into `entries`, sorted by value and then offset.
    by_value: Vec<u32>,
    /// The distinct observed offsets, in ascending order.
    pub(crate) offsets: Vec<u64>,
}

impl<'h> Log<'h> {
    pub(crate) fn new(history: &'h History, partition: u32) -> Self {
        let reads = history.reads_of(partition);
        let writers = history.writers(partition);
        let mut entries = Vec::with_capacity(reads.len() + writers.len());
        for number in reads {
            let read = &history.reads[*number as usize];
            entries.push(Entry {
                offset: read.offset,
                value: read.value,
                epoch: read.epoch,
                source: Source::Read(*number),
            });
        }
        for number in writers {
            let send = &history.sends[*number as usize];
            if send.offset != NO_OFFSET && took_place(history, send) {
                entries.push(Entry {
                    offset: send.offset,
                    value: send.value,
                    epoch: send.epoch,
                    source: Source::Send(*number),
                });
            }
        }
        entries.sort_unstable_by_key(|entry| (entry.offset, entry.value, entry.source));
        let mut by_value: Vec<u32> = (0_u32..).zip(&entries).map(|(number, _)| number).collect();
        by_value.sort_unstable_by_key(|number| (entries[*number as usize].value, *number));
        let mut offsets: Vec<u64> = entries.iter().map(|entry| entry.offset).collect();
        offsets.dedup();
        Self {
            history,
            partition,
            entries,
            by_value,
            offsets,
        }
    }

    pub(crate) fn label(&self) -> &'h str {
        self.history.topics.label(self.partition)
    }

    pub(crate) fn entry(&self, number: u32) -> &Entry {
        &self.entries[number as usize]
    }

    /// Returns every value that was sent to or observed in the partition, in unspecified order.
    pub(crate) fn values(&self) -> impl Iterator<Item = ValueGroup<'_>> {
        let mut entries = self
            .by_value
            .chunk_by(|a, b| self.entry(*a).value == self.entry(*b).value)
            .peekable();
        let mut writers = self
            .history
            .writers(self.partition)
            .iter()
            .copied()
            .peekable();
        std::iter::from_fn(move || {
            let value_of = |send: &u32| self.history.sends[*send as usize].value;
            let known = entries.peek().map(|group| self.entry(group[0]).value);
            let sent = writers.peek().map(value_of);
            let value = match (known, sent) {
                (Some(known), Some(sent)) => known.min(sent),
                (known, sent) => known.or(sent)?,
            };
            let group = entries.next_if(|group| self.entry(group[0]).value == value);
            Some(ValueGroup {
                value,
                writer: writers.next_if(|send| value_of(send) == value),
                entries: group.unwrap_or_default(),
            })
        })
    }

    /// Returns the read that produced a log entry, or `None` if the entry comes from a send.
    pub(crate) fn read(&self, entry: &Entry) -> Option<&'h Read> {
        match entry.source {
            Source::Read(number) => Some(&self.history.reads[number as usize]),
            Source::Send(_) => None,
        }
    }

    /// Returns whether a log entry was observed by a successful poll.
    pub(crate) fn is_ok_read(&self, entry: &Entry) -> bool {
        self.read(entry)
            .is_some_and(|read| self.history.is_ok(read.operation))
    }

    /// Returns whether a sent record must be in the log, because its send was acknowledged or read.
    pub(crate) fn must_exist(&self, send: u32) -> bool {
        let operation = self.history.sends[send as usize].operation;
        match self.history.operation(operation).outcome {
            Outcome::Ok => true,
            Outcome::Fail => false,
            Outcome::Info => self
                .history
                .seen(operation)
                .is_some_and(|seen| seen.by_ok_poll),
        }
    }
}

fn took_place(history: &History, send: &Send) -> bool {
    match history.operation(send.operation).outcome {
        Outcome::Ok => true,
        Outcome::Fail => false,
        Outcome::Info => history.seen(send.operation).is_some(),
    }
}

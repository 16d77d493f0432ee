//! What a history knows of one partition's log: which values stand at which offsets, and who says so.
//!
//! Entries come from every poll (what a client was given must be right even if the poll was part of
//! something that failed), and from sends that told an offset and were ok, or unknown and seen.

use crate::history::{History, NO_OFFSET, Outcome, Read, Send};

/// Who says that a value stands at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// A number of [`History::reads`].
    Read(u32),
    /// A number of [`History::sends`].
    Send(u32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) offset: u64,
    pub(crate) value: u32,
    pub(crate) epoch: u32,
    pub(crate) source: Source,
}

/// All that is known of one value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueGroup<'a> {
    pub(crate) value: u32,
    /// The send of this value.
    pub(crate) writer: Option<u32>,
    /// Numbers of entries, by offset.
    pub(crate) entries: &'a [u32],
}

/// One partition's log.
pub(crate) struct Log<'h> {
    pub(crate) history: &'h History,
    pub(crate) partition: u32,
    /// By offset, then value.
    pub(crate) entries: Vec<Entry>,
    /// Numbers of entries, by value, then offset.
    by_value: Vec<u32>,
    /// Every known offset once: its place here is its index.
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

    /// Every value that was sent or stands somewhere, in no order that means anything.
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

    /// The read behind an entry that comes from a poll.
    pub(crate) fn read(&self, entry: &Entry) -> Option<&'h Read> {
        match entry.source {
            Source::Read(number) => Some(&self.history.reads[number as usize]),
            Source::Send(_) => None,
        }
    }

    /// Whether an entry comes from a poll that is ok.
    pub(crate) fn is_ok_read(&self, entry: &Entry) -> bool {
        self.read(entry)
            .is_some_and(|read| self.history.is_ok(read.operation))
    }

    /// Whether the record of this send must be in the log: it was acknowledged, or read.
    pub(crate) fn must(&self, send: u32) -> bool {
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

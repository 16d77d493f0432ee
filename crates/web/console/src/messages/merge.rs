//! Merges the matching records of several partitions by timestamp, forwards or backwards. No IO.
//!
//! # Invariants
//! * Each partition's records are returned in offset order, so the remaining offsets are one range
//!   per partition. Resuming from those ranges skips and repeats nothing, whatever the timestamps
//!   are.
//! * The buffered records stay within the memory budget, except for the record that is returned
//!   next.

use std::{cmp::Reverse, collections::VecDeque, ops::Range};

use ottla_client::{BrokerError, FetchedBatches};
use ottla_records::{Header, Record, batches};
use ottla_search::Verdict;

use super::cursor::Cursor;

/// Fetches start small, because one page needs little from each partition.
const FETCH_BYTES_MIN: i32 = 32 << 10;
const FETCH_BYTES_MAX: i32 = 2 << 20;
/// The number of partitions that are fetched concurrently.
const FETCHES_MAX: usize = 4;
/// The number of offsets that the first backward fetch steps back.
const FIRST_WINDOW: i64 = 50;

/// An owned copy of a record, so that the fetched batch need not stay in memory.
pub(super) struct Message {
    pub(super) partition: i32,
    /// Whether the filter could not tell if the record matches.
    pub(super) is_unjudged: bool,
    offset: i64,
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Message {
    fn new(partition: i32, record: &Record<'_>, verdict: Verdict) -> Message {
        let headers = record.headers.iter();
        Message {
            partition,
            is_unjudged: verdict == Verdict::Unknown,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(Vec::from),
            value: record.value.map(Vec::from),
            headers: headers
                .map(|header| (header.key.to_vec(), header.value.map(Vec::from)))
                .collect(),
        }
    }

    pub(super) fn record(&self) -> Record<'_> {
        let headers = self.headers.iter();
        Record {
            offset: self.offset,
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: headers
                .map(|(key, value)| Header {
                    key,
                    value: value.as_deref(),
                })
                .collect(),
        }
    }

    fn memory_bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .flat_map(|(key, value)| value.iter().chain([key]));
        let data: usize = headers
            .chain(&self.key)
            .chain(&self.value)
            .map(Vec::len)
            .sum();
        size_of::<Message>() + size_of_val(&*self.headers) + data
    }
}

/// The next thing for the caller of a [`Merge`] to do.
pub(super) enum Step {
    Emit(Message),
    /// The caller must make these fetches, and pass each result to [`Merge::on_fetched`], or call
    /// [`Merge::abandon`] if it failed.
    Fetch(Vec<Fetch>),
    Done,
}

pub(super) struct Fetch {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) bytes_max: i32,
}

pub(super) struct Merge {
    /// The partitions with unread offsets or buffered matches.
    readers: Vec<Reader>,
}

struct Reader {
    partition: i32,
    backwards: bool,
    unread: Range<i64>,
    /// The buffered matching records, in the order in which they are returned.
    matches: VecDeque<Message>,
    buffer_bytes_max: usize,
    /// The timestamp that the reader has reached; `None` before its first record.
    reached: Option<i64>,
    /// Whether the next unread record is a match that did not fit into the buffer.
    overflowed: bool,
    /// The number of offsets that a backward fetch is expected to cover.
    window: i64,
    fetch_bytes: i32,
}

impl Merge {
    pub(super) fn new(cursor: &Cursor, backwards: bool, budget_bytes: usize) -> Merge {
        let ranges = cursor.0.iter().filter(|(_, range)| !range.is_empty());
        let buffer_bytes_max = budget_bytes / ranges.clone().count().max(1);
        let readers = ranges.map(|(partition, range)| Reader {
            partition: *partition,
            unread: range.clone(),
            matches: VecDeque::new(),
            reached: None,
            overflowed: false,
            window: FIRST_WINDOW,
            fetch_bytes: FETCH_BYTES_MIN,
            backwards,
            buffer_bytes_max,
        });
        Merge {
            readers: readers.collect(),
        }
    }

    pub(super) fn step(&mut self) -> Step {
        self.readers.retain(|reader| !reader.remaining().is_empty());
        let Some(first) = self
            .readers
            .iter_mut()
            .max_by_key(|reader| reader.priority())
        else {
            return Step::Done;
        };
        if let Some(message) = first.matches.pop_front() {
            return Step::Emit(message);
        }
        if first.overflowed {
            return Step::Fetch(vec![first.fetch()]);
        }
        let mut empty: Vec<_> = self
            .readers
            .iter()
            .filter(|reader| reader.matches.is_empty() && !reader.overflowed)
            .collect();
        if empty.len() > FETCHES_MAX {
            empty.select_nth_unstable_by_key(FETCHES_MAX, |reader| Reverse(reader.priority()));
        }
        Step::Fetch(
            empty
                .into_iter()
                .take(FETCHES_MAX)
                .map(Reader::fetch)
                .collect(),
        )
    }

    /// Buffers the fetched records that `filter` does not reject. Fails if a batch is corrupt.
    pub(super) fn on_fetched(
        &mut self,
        partition: i32,
        fetched: &FetchedBatches,
        filter: impl FnMut(&Record<'_>) -> Verdict,
    ) -> Result<(), BrokerError> {
        let reader = self
            .readers
            .iter_mut()
            .find(|reader| reader.partition == partition);
        reader.map_or(Ok(()), |reader| reader.on_fetched(fetched, filter))
    }

    /// Stops reading a partition, and returns its remaining offsets.
    pub(super) fn abandon(&mut self, partition: i32) -> Range<i64> {
        let reader = self
            .readers
            .extract_if(.., |reader| reader.partition == partition)
            .next();
        reader.map_or(0..0, |reader| reader.remaining())
    }

    /// Returns the offsets that have been neither emitted nor rejected by the filter.
    pub(super) fn remaining(&self) -> Cursor {
        Cursor(
            self.readers
                .iter()
                .map(|reader| (reader.partition, reader.remaining()))
                .collect(),
        )
    }
}

impl Reader {
    fn remaining(&self) -> Range<i64> {
        match self.matches.front() {
            Some(next) if self.backwards => self.unread.start..next.offset + 1,
            Some(next) => next.offset..self.unread.end,
            None => self.unread.clone(),
        }
    }

    /// Returns the key by which the next reader is chosen: the highest goes first. It is based on
    /// the timestamp of the reader's next match, or else of the last record that it has read.
    fn priority(&self) -> (i64, bool) {
        let next = self.matches.front().map(|next| next.timestamp);
        let time = next.or(self.reached).map(|time| {
            if self.backwards {
                time
            } else {
                time.saturating_neg()
            }
        });
        (time.unwrap_or(i64::MAX), next.is_some())
    }

    fn fetch(&self) -> Fetch {
        let Range { start, end } = self.unread;
        Fetch {
            partition: self.partition,
            offset: if self.backwards {
                start.max(end - self.window)
            } else {
                start
            },
            bytes_max: self.fetch_bytes,
        }
    }

    fn on_fetched(
        &mut self,
        fetched: &FetchedBatches,
        filter: impl FnMut(&Record<'_>) -> Verdict,
    ) -> Result<(), BrokerError> {
        let requested = self.fetch().offset;
        let end = fetched.end_offset()?;
        if !self.backwards {
            return self.read(fetched, requested..end.min(self.unread.end), filter);
        }
        // Kafka's protocol only reads forwards, so a backward scan fetches ever earlier windows.
        // Make the next window a little smaller than the range that this fetch covered, so that it
        // fits into one fetch.
        let first = batches(&fetched.bytes).next().and_then(Result::ok);
        let (base, last) = first.map_or((requested, requested), |(header, _)| {
            (header.base_offset, header.last_offset().get())
        });
        let start = base.min(requested);
        let window = (end - start) - (end - start) / 10 - (last - base) / 2;
        if end < self.unread.end {
            // The fetch ended before the window's newest records, which are needed first. Retry
            // with a smaller window.
            self.window = window.min(self.window / 2).max(1);
            return Ok(());
        }
        self.window = window.max(1);
        self.read(
            fetched,
            start.max(self.unread.start)..self.unread.end,
            filter,
        )
    }

    fn read(
        &mut self,
        fetched: &FetchedBatches,
        offsets: Range<i64>,
        mut filter: impl FnMut(&Record<'_>) -> Verdict,
    ) -> Result<(), BrokerError> {
        // After an overflow, this partition is fetched again only when its match is the next to be
        // returned, so keep at least that match even if it exceeds the budget.
        let kept_min = usize::from(self.overflowed);
        let mut matches = VecDeque::new();
        let mut bytes = 0;
        let mut reached = None;
        let mut overflow = None;
        fetched.for_each(offsets.clone(), |record| {
            if !self.backwards || reached.is_none() {
                reached = Some(record.timestamp);
            }
            if overflow.is_some() && !self.backwards {
                return;
            }
            let message = match filter(record) {
                Verdict::NoMatch => return,
                verdict => Message::new(self.partition, record, verdict),
            };
            bytes += message.memory_bytes();
            matches.insert(if self.backwards { 0 } else { matches.len() }, message);
            while bytes > self.buffer_bytes_max
                && matches.len() > kept_min
                && let Some(last) = matches.pop_back()
            {
                bytes -= last.memory_bytes();
                overflow = Some((last.offset, last.timestamp));
            }
        })?;
        let (resume_offset, resume_time) = overflow.unzip();
        if self.backwards {
            self.unread.end = resume_offset.map_or(offsets.start, |offset| offset + 1);
        } else {
            self.unread.start = resume_offset.unwrap_or(offsets.end);
        }
        self.reached = resume_time.or(reached).or(self.reached);
        self.matches = matches;
        self.overflowed = overflow.is_some();
        if !self.overflowed && bytes <= self.buffer_bytes_max / 4 {
            self.fetch_bytes = FETCH_BYTES_MAX.min(self.fetch_bytes * 4);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::BatchBuilder;

    use super::*;

    /// A record's timestamp, partition and offset.
    type Entry = (i64, i32, i64);

    const END: i64 = 120;

    /// Returns the offset ranges of a partition's batches, which vary in size and in the gaps
    /// between them.
    fn log(partition: i32) -> impl Iterator<Item = Range<i64>> {
        let length = [1, 3, 10, 24, 2, 5][usize::try_from(partition).unwrap()];
        let starts = (0..END / length).map(move |index| index * length);
        starts
            .filter(|start| !(20..75).contains(start))
            .map(move |start| start..start + length)
    }

    fn serve(fetch: &Fetch, time: fn(i32, i64) -> i64) -> FetchedBatches {
        let mut bytes = Vec::new();
        for offsets in log(fetch.partition).filter(|batch| batch.end > fetch.offset) {
            let mut builder = BatchBuilder::new(0);
            for offset in offsets.clone() {
                let value = vec![0; if offset % 9 == 0 { 900 } else { 10 }];
                assert!(builder.push(time(fetch.partition, offset), None, Some(&value), &[]));
            }
            let mut batch = builder.build();
            batch[..8].copy_from_slice(&offsets.start.to_be_bytes());
            bytes.extend(batch);
            // A broker may return less than the requested size.
            if bytes.len() > 2_000 {
                break;
            }
        }
        FetchedBatches {
            bytes: bytes.into(),
            aborted: Vec::new(),
        }
    }

    /// Reads all records whose offset is a multiple of 3. After every 25 matches, a new merge
    /// resumes from the cursor, as a new page does.
    fn read(backwards: bool, budget: usize, time: fn(i32, i64) -> i64) -> Vec<Entry> {
        let cursor = Cursor((0..6).map(|partition| (partition, 1..END - 4)).collect());
        let mut merge = Merge::new(&cursor, backwards, budget);
        let mut found = Vec::new();
        loop {
            match merge.step() {
                Step::Done => return found,
                Step::Emit(message) => {
                    let buffered = merge.readers.iter().flat_map(|reader| &reader.matches);
                    assert!(buffered.map(Message::memory_bytes).sum::<usize>() <= budget);
                    found.push((message.timestamp, message.partition, message.offset));
                    if found.len() % 25 == 0 {
                        let cursor = merge.remaining().to_string().try_into().unwrap();
                        merge = Merge::new(&cursor, backwards, budget);
                    }
                }
                Step::Fetch(fetches) => {
                    for fetch in fetches {
                        merge
                            .on_fetched(
                                fetch.partition,
                                &serve(&fetch, time),
                                |record| match record.offset % 3 {
                                    0 => Verdict::Match,
                                    _ => Verdict::NoMatch,
                                },
                            )
                            .unwrap();
                    }
                }
            }
        }
    }

    fn expected(time: fn(i32, i64) -> i64) -> Vec<Entry> {
        let all = (0..6).flat_map(|partition| {
            log(partition)
                .flatten()
                .map(move |offset| (time(partition, offset), partition, offset))
        });
        let mut entries: Vec<_> = all
            .filter(|(.., offset)| offset % 3 == 0 && (1..END - 4).contains(offset))
            .collect();
        entries.sort_unstable();
        entries
    }

    #[test]
    fn merged_pages_are_in_timestamp_order_with_any_memory_budget() {
        let time =
            |partition, offset| offset * 10 * i64::from(partition + 1) + i64::from(partition);
        for budget in [0, 3_000, 1 << 20] {
            assert_eq!(read(false, budget, time), expected(time));
            assert!(
                read(true, budget, time)
                    .into_iter()
                    .rev()
                    .eq(expected(time))
            );
        }
    }

    #[test]
    fn the_merge_returns_each_record_once_even_if_timestamps_are_out_of_order() {
        let time = |partition, offset| (offset * 7_919 + i64::from(partition)) % 13;
        for backwards in [false, true] {
            let mut found = read(backwards, 3_000, time);
            found.sort_unstable();
            assert_eq!(found, expected(time));
        }
    }
}

//! `consume --last N`: finds the last N matching records of all partitions together.
//!
//! Offsets do not count records, because of compaction, transaction markers and filters. So each
//! partition is read backwards in windows of growing size, until it can have no later match.
//!
//! # Invariants
//! * Records are ordered by timestamp, but those of one partition always keep their order.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use ottla_client::{ConsumerRecord, TopicPartition};

use super::format::RecordFormat;
use crate::{
    failure::{Failure, Outcome},
    filter::{Selector, borrowed},
    reader::{Reader, scan::Scan},
    text::show_bytes,
};

/// Maximum memory for the records that wait to be printed.
const BUFFER_BYTES_MAX: usize = 256 << 20;
/// The least size of the first window. A fetch returns whole batches, so fewer offsets save nothing.
const WINDOW_MIN: i64 = 64;

/// The search for the last records.
pub(super) struct LastRecords<'a> {
    pub(super) reader: &'a mut Reader,
    pub(super) selector: &'a mut Selector,
    pub(super) format: &'a RecordFormat,
    pub(super) timeout: Duration,
}

impl LastRecords<'_> {
    /// Returns the output of each of the last `count` matches in `logs`, oldest first. Changes the
    /// consumer's assignment.
    pub(super) async fn find(
        &mut self,
        count: u32,
        logs: &BTreeMap<TopicPartition, Range<i64>>,
    ) -> Outcome<Newest> {
        let mut newest = Newest::new(count as usize);
        let logs = logs.iter().enumerate();
        let mut windows: BTreeMap<TopicPartition, Window> = logs
            .map(|(index, (partition, log))| (partition.clone(), Window::at_end(index, log)))
            .collect();
        // A quarter more than an even share usually settles it at once.
        let partitions = i64::try_from(windows.len()).unwrap_or(i64::MAX).max(1);
        let mut size = (i64::from(count) * 5 / 4 / partitions).max(WINDOW_MIN.min(count.into()));
        loop {
            windows.retain(|_, window| {
                window.move_back(size);
                !window.offsets.is_empty() && newest.accepts(window.end_rank())
            });
            if windows.is_empty() {
                return Ok(newest);
            }
            self.read(&mut windows, &mut newest).await?;
            newest.trim()?;
            size = size.saturating_mul(4).max(WINDOW_MIN);
        }
    }

    async fn read(
        &mut self,
        windows: &mut BTreeMap<TopicPartition, Window>,
        newest: &mut Newest,
    ) -> Outcome {
        let ranges = windows.iter();
        let ranges = ranges.map(|(partition, window)| (partition.clone(), window.offsets.clone()));
        let mut scan = Scan::start(self.reader, ranges.collect(), self.timeout).await?;
        while let Some(records) = scan.next().await? {
            for consumed in &records {
                let record = borrowed(consumed);
                let window = windows.get_mut(&consumed.partition);
                if let Some(rank) = window.and_then(|window| window.rank(consumed))
                    && newest.accepts(rank)
                    && let Some(parts) = self.selector.select(&consumed.partition, &record).await?
                {
                    newest.insert(rank, |out| {
                        self.format.write(consumed, &record, &parts, out)
                    })?;
                }
            }
        }
        Ok(())
    }
}

/// The place of a record in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The record's timestamp, adjusted so that it never decreases within a partition.
    time: i64,
    /// The partition's index among those that are searched.
    partition: usize,
    offset: i64,
}

/// The offsets of one partition that are being read.
struct Window {
    partition: usize,
    log_start_offset: i64,
    offsets: Range<i64>,
    /// The time of the first record after the window, which no record in the window may exceed.
    time_max: i64,
    /// The times of the first and the latest record that were read in the window.
    times: Option<(i64, i64)>,
}

impl Window {
    fn at_end(partition: usize, log: &Range<i64>) -> Window {
        Window {
            partition,
            log_start_offset: log.start,
            offsets: log.end..log.end,
            time_max: i64::MAX,
            times: None,
        }
    }

    /// Moves to the `size` offsets before the window.
    fn move_back(&mut self, size: i64) {
        let end = self.offsets.start;
        self.offsets = end.saturating_sub(size).max(self.log_start_offset)..end;
        if let Some((first, _)) = self.times.take() {
            self.time_max = first;
        }
    }

    /// Returns a rank above that of every record in the window or before it.
    fn end_rank(&self) -> Rank {
        Rank {
            time: self.time_max,
            partition: self.partition,
            offset: self.offsets.end,
        }
    }

    /// Ranks the partition's next record, or returns `None` if it is outside the window.
    fn rank(&mut self, record: &ConsumerRecord) -> Option<Rank> {
        if !self.offsets.contains(&record.offset) {
            return None;
        }
        let time = record.timestamp.min(self.time_max);
        let (_, latest) = self.times.get_or_insert((time, time));
        *latest = time.max(*latest);
        Some(Rank {
            time: *latest,
            partition: self.partition,
            offset: record.offset,
        })
    }
}

/// The output of the highest-ranked records so far, and of others until the next trim.
pub(super) struct Newest {
    count: usize,
    /// The outputs, one after the other.
    bytes: Vec<u8>,
    /// The rank of each output, and its place in `bytes`.
    entries: Vec<(Rank, Range<usize>)>,
    /// The lowest rank that the last trim kept, if it found enough records.
    floor: Option<Rank>,
    /// The memory at which the next trim is due.
    trim_at_bytes: usize,
}

impl Newest {
    fn new(count: usize) -> Newest {
        Newest {
            count,
            bytes: Vec::new(),
            entries: Vec::new(),
            floor: None,
            trim_at_bytes: BUFFER_BYTES_MAX,
        }
    }

    /// Returns whether a record of this rank may be among the last.
    fn accepts(&self, rank: Rank) -> bool {
        self.floor.is_none_or(|floor| rank > floor)
    }

    fn insert(&mut self, rank: Rank, write: impl FnOnce(&mut Vec<u8>)) -> Outcome {
        let start = self.bytes.len();
        write(&mut self.bytes);
        self.entries.push((rank, start..self.bytes.len()));
        if self.entries.len() / 2 >= self.count || self.size_bytes() > self.trim_at_bytes {
            self.trim()?;
        }
        Ok(())
    }

    fn size_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.entries[..])
    }

    /// Drops all but the highest-ranked records.
    fn trim(&mut self) -> Outcome {
        if let Some(surplus) = self.entries.len().checked_sub(self.count) {
            let mut ranks = Vec::from_iter(self.entries.iter().map(|(rank, _)| *rank));
            let floor = *ranks.select_nth_unstable(surplus).1;
            self.floor = Some(floor);
            self.entries.retain(|(rank, _)| *rank >= floor);
            let mut end = 0;
            for (_, place) in &mut self.entries {
                self.bytes.copy_within(place.clone(), end);
                *place = end..end + place.len();
                end = place.end;
            }
            self.bytes.truncate(end);
        }
        if self.size_bytes() > BUFFER_BYTES_MAX {
            let limit = show_bytes(BUFFER_BYTES_MAX as u64);
            let message = format!("the records of --last need more than {limit} of memory");
            return Err(Failure::failed(message).hint("ask for fewer, or use --since or --offset"));
        }
        // Near the limit, trimming for each record would take quadratic time.
        self.trim_at_bytes = BUFFER_BYTES_MAX.max(self.size_bytes() / 4 * 5);
        Ok(())
    }

    /// Returns the output of each record.
    pub(super) fn oldest_first(&mut self) -> impl Iterator<Item = &[u8]> {
        self.entries.sort_by_key(|(rank, _)| *rank);
        let places = self.entries.iter();
        places.map(|(_, place)| &self.bytes[place.clone()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_keeps_its_order_whatever_its_timestamps_are() {
        let timestamps = [50, 10, 900, 20, 40, 30, 5];
        let mut window = Window::at_end(0, &(0..7));
        let mut newest = Newest::new(6);
        for size in [2, 4, 8] {
            window.move_back(size);
            for (offset, timestamp) in (0_u8..).zip(timestamps) {
                let record = ConsumerRecord {
                    partition: TopicPartition::new("t", 0),
                    offset: offset.into(),
                    timestamp,
                    timestamp_type: ottla_client::TimestampType::CreateTime,
                    leader_epoch: None,
                    key: None,
                    value: None,
                    headers: Vec::new(),
                };
                if let Some(rank) = window.rank(&record) {
                    newest.insert(rank, |out| out.push(offset)).unwrap();
                }
            }
        }
        newest.trim().unwrap();
        let offsets = Vec::from_iter(newest.oldest_first().flatten().copied());
        assert_eq!(offsets, [1, 2, 3, 4, 5, 6]);
    }
}

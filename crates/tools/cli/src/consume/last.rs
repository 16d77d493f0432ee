//! `consume --last N`: finds the last N matching records of all partitions together.
//!
//! Offsets do not count records, because of compaction, transaction markers and filters. So each
//! partition is read backwards in windows of doubling size, until it can have no later match.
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
/// Approximate memory for one buffered record, in addition to its output.
const ENTRY_BYTES: usize = 128;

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
    ) -> Outcome<Vec<Vec<u8>>> {
        let mut newest = Newest::new(count as usize);
        let mut windows: BTreeMap<TopicPartition, Window> = logs
            .iter()
            .map(|(partition, log)| (partition.clone(), Window::at_end(log)))
            .collect();
        let mut size = i64::from(count);
        loop {
            windows.retain(|partition, window| {
                window.move_back(size);
                !window.offsets.is_empty() && newest.accepts(&window.end_rank(partition))
            });
            if windows.is_empty() {
                return Ok(newest.outputs.into_values().collect());
            }
            self.read(&mut windows, &mut newest).await?;
            size = size.saturating_mul(2);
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
                    && newest.accepts(&rank)
                    && let Some(parts) = self.selector.select(&consumed.partition, &record).await?
                {
                    let mut output = Vec::new();
                    self.format.write(consumed, &record, &parts, &mut output);
                    newest.insert(rank, output)?;
                }
            }
        }
        Ok(())
    }
}

/// The place of a record in the output.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The record's timestamp, adjusted so that it never decreases within a partition.
    time: i64,
    partition: TopicPartition,
    offset: i64,
}

/// The offsets of one partition that are being read.
struct Window {
    log_start_offset: i64,
    offsets: Range<i64>,
    /// The time of the first record after the window, which no record in the window may exceed.
    time_max: i64,
    /// The times of the first and the latest record that were read in the window.
    times: Option<(i64, i64)>,
}

impl Window {
    fn at_end(log: &Range<i64>) -> Window {
        Window {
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
    fn end_rank(&self, partition: &TopicPartition) -> Rank {
        Rank {
            time: self.time_max,
            partition: partition.clone(),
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
            partition: record.partition.clone(),
            offset: record.offset,
        })
    }
}

/// The output of the highest-ranked records so far.
struct Newest {
    count_max: usize,
    outputs: BTreeMap<Rank, Vec<u8>>,
    bytes: usize,
}

impl Newest {
    fn new(count_max: usize) -> Newest {
        Newest {
            count_max,
            outputs: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Returns whether a record of this rank would be kept.
    fn accepts(&self, rank: &Rank) -> bool {
        let oldest = self.outputs.keys().next();
        self.outputs.len() < self.count_max || oldest.is_some_and(|oldest| rank > oldest)
    }

    fn insert(&mut self, rank: Rank, output: Vec<u8>) -> Outcome {
        self.bytes += ENTRY_BYTES + output.len();
        self.outputs.insert(rank, output);
        if self.outputs.len() > self.count_max
            && let Some((_, oldest)) = self.outputs.pop_first()
        {
            self.bytes -= ENTRY_BYTES + oldest.len();
        }
        if self.bytes > BUFFER_BYTES_MAX {
            let limit = show_bytes(BUFFER_BYTES_MAX as u64);
            let message = format!("the records of --last need more than {limit} of memory");
            return Err(Failure::failed(message).hint("ask for fewer, or use --since or --offset"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_keeps_its_order_whatever_its_timestamps_are() {
        let timestamps = [50, 10, 900, 20, 40, 30, 5];
        let mut window = Window::at_end(&(0..7));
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
                    newest.insert(rank, vec![offset]).unwrap();
                }
            }
        }
        let offsets = Vec::from_iter(newest.outputs.into_values().flatten());
        assert_eq!(offsets, [1, 2, 3, 4, 5, 6]);
    }
}

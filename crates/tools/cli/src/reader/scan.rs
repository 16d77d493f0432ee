//! Reads a range of offsets of each partition, and nothing after it.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use ottla_client::{Consumer, ConsumerRecord, TopicPartition};

use super::{Reader, failure, stall::StallTimer};
use crate::failure::Outcome;

pub(crate) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

pub(crate) struct Scan<'a> {
    reader: &'a mut Reader,
    /// The offsets that have not been returned. A finished partition has an empty range.
    unread: Ranges,
    timeout: Duration,
}

impl Scan<'_> {
    /// Changes the reader's assignment. The scan fails if it cannot advance for `timeout`.
    pub(crate) async fn start(
        reader: &mut Reader,
        ranges: Ranges,
        timeout: Duration,
    ) -> Outcome<Scan<'_>> {
        let wanted = ranges.iter().filter(|(_, range)| !range.is_empty());
        let consumer = &mut reader.consumer;
        let partitions = wanted.clone().map(|(partition, _)| partition.clone());
        consumer.assign(partitions).await;
        let ends = wanted
            .clone()
            .map(|(partition, range)| (partition.clone(), range.end));
        consumer.stop_at(ends.collect());
        for (partition, range) in wanted {
            consumer.seek(partition, range.start).map_err(failure)?;
        }
        Ok(Scan {
            reader,
            unread: ranges,
            timeout,
        })
    }

    /// Returns the next records, which may be none, or `None` at the end. Cancel safe.
    pub(crate) async fn next(&mut self) -> Outcome<Option<Vec<ConsumerRecord>>> {
        let before = self.unread_offsets();
        let mut stall = StallTimer::start(self.timeout);
        while self.unread_offsets() > 0 {
            let mut records = self.reader.poll().await?.records;
            records.retain(|record| {
                let range = self.unread.get(&record.partition);
                range.is_some_and(|range| range.contains(&record.offset))
            });
            let consumer = &mut self.reader.consumer;
            for (partition, range) in &mut self.unread {
                if range.start < range.end
                    && let Some(position) = consumer.position(partition)
                {
                    range.start = position.clamp(range.start, range.end);
                    if range.start == range.end {
                        pause(consumer, partition);
                    }
                }
            }
            if self.unread_offsets() < before {
                return Ok(Some(records));
            }
            stall.check(&self.reader.consumer)?;
        }
        Ok(None)
    }

    /// Ends a partition before a record that [`Scan::next`] has just returned.
    pub(crate) fn end_before(&mut self, record: &ConsumerRecord) {
        if let Some(range) = self.unread.get_mut(&record.partition) {
            range.start = range.start.min(record.offset);
            range.end = range.start;
        }
        pause(&mut self.reader.consumer, &record.partition);
    }

    /// Returns the offset at which each partition would go on.
    pub(crate) fn positions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        let unread = self.unread.iter();
        unread.map(|(partition, range)| (partition, range.start))
    }

    pub(crate) fn unread_offsets(&self) -> u64 {
        offset_count(&self.unread)
    }
}

fn pause(consumer: &mut Consumer, partition: &TopicPartition) {
    let paused = consumer.pause(partition);
    paused.expect("a partition with a position or a record is assigned");
}

pub(crate) fn offset_count(ranges: &Ranges) -> u64 {
    let ranges = ranges.values().filter(|range| !range.is_empty());
    ranges.map(|range| range.end.abs_diff(range.start)).sum()
}

//! The consumer of the consume benchmark, which reads the existing records in a loop.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use ottla_client::{
    Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, OffsetSpec, TopicPartition,
};
use tokio::time::Instant;

use crate::{
    error::BenchError,
    measurements::{Amount, Measurements},
    pace::Pace,
    run::Run,
};

pub(crate) const POLL_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) struct Reader {
    consumer: Consumer,
    /// Offset range of each partition when the run started. The consumer rewinds at the end of the
    /// range.
    ranges: BTreeMap<TopicPartition, Range<i64>>,
    timeout: Duration,
}

impl Reader {
    pub(crate) async fn open(
        mut config: ConsumerConfig,
        partitions: Vec<TopicPartition>,
    ) -> Result<Reader, BenchError> {
        let timeout = config.client.request_timeout;
        // The consumer prefetches at the log end before the reader seeks back to the start. A short
        // wait keeps that empty fetch from delaying the next pass.
        config.fetch_wait_max = Duration::from_millis(1);
        let mut consumer = Consumer::new(config)?;
        let first = offsets(&consumer, &partitions, OffsetSpec::Earliest, timeout).await?;
        let end = offsets(&consumer, &partitions, OffsetSpec::Latest, timeout).await?;
        let ranges = first.into_iter().zip(end.into_values());
        let ranges = ranges.map(|((partition, first), end)| (partition, first..end));
        let ranges: BTreeMap<_, _> = ranges.filter(|(_, offsets)| !offsets.is_empty()).collect();
        consumer.assign(ranges.keys().cloned()).await;
        for (partition, offsets) in &ranges {
            consumer.seek(partition, offsets.start)?;
        }
        Ok(Reader {
            consumer,
            ranges,
            timeout,
        })
    }

    pub(crate) fn has_records(&self) -> bool {
        !self.ranges.is_empty()
    }

    pub(crate) async fn read(
        mut self,
        run: Arc<Run>,
        pace: Pace,
    ) -> Result<Measurements, ConsumerError> {
        let mut measured = Measurements::new();
        let mut number = 0;
        while let Some(due_ns) = pace.next(&run, number).await {
            let records = self.next_records().await?;
            let done_ns = run.now_ns();
            let values = records.iter().filter_map(|record| record.value.as_ref());
            let amount = Amount {
                records: records.len() as u64,
                bytes: values.map(|value| value.len() as u64).sum(),
            };
            if amount.records == 0 {
                measured.add_failure(1, &format!("no records received within {:?}", self.timeout));
                break;
            }
            measured.add(&run, due_ns, done_ns, amount);
            run.add_read(amount.records);
            number += amount.records;
        }
        if let Some(schedule) = pace.schedule() {
            measured.add_missed(&run, schedule, number);
        }
        self.consumer.close(Duration::ZERO).await;
        Ok(measured)
    }

    /// Returns the next records, or an empty list if none arrive within the timeout.
    async fn next_records(&mut self) -> Result<Vec<ConsumerRecord>, ConsumerError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let records = self.consumer.poll(POLL_TIMEOUT).await?.records;
            let partition = |record: &ConsumerRecord| record.partition.partition;
            for same in records.chunk_by(|one, next| partition(one) == partition(next)) {
                self.rewind_finished(same.iter().map(|record| &record.partition).take(1))?;
            }
            if !records.is_empty() || Instant::now() >= deadline {
                return Ok(records);
            }
            // A log may end in offsets without records, such as transaction markers, so an empty
            // poll can also mean that a partition needs rewinding.
            let all: Vec<TopicPartition> = self.ranges.keys().cloned().collect();
            self.rewind_finished(&all)?;
        }
    }

    /// Rewinds each of `partitions` that has been read to the end of its range.
    fn rewind_finished<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<(), ConsumerError> {
        for partition in partitions {
            if let Some(offsets) = self.ranges.get(partition)
                && self.consumer.position(partition) >= Some(offsets.end)
            {
                self.consumer.seek(partition, offsets.start)?;
            }
        }
        Ok(())
    }
}

pub(crate) async fn offsets(
    consumer: &Consumer,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    timeout: Duration,
) -> Result<BTreeMap<TopicPartition, i64>, ConsumerError> {
    let wanted = partitions.iter().map(|partition| (partition.clone(), spec));
    let listed = consumer.list_offsets(wanted.collect(), timeout).await?;
    let known = listed.into_iter();
    Ok(known
        .map(|(partition, listed)| (partition, listed.offset.unwrap_or(0)))
        .collect())
}

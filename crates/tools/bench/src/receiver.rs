//! The consumer of the end-to-end benchmark, which reads the records produced during the run.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_client::{Consumer, ConsumerConfig, ConsumerError, OffsetSpec, TopicPartition};
use tokio::time::Instant;

use crate::{
    error::BenchError,
    measurements::{Amount, Measurements},
    payload::Stamps,
    reader::{POLL_TIMEOUT, offsets},
    run::Run,
};

pub(crate) struct Receiver {
    consumer: Consumer,
    partitions: Vec<TopicPartition>,
    stamps: Stamps,
    timeout: Duration,
}

impl Receiver {
    /// Creates a consumer positioned at the end of each partition.
    pub(crate) async fn open(
        config: ConsumerConfig,
        partitions: Vec<TopicPartition>,
        stamps: Stamps,
    ) -> Result<Receiver, BenchError> {
        let timeout = config.client.request_timeout;
        let mut consumer = Consumer::new(config)?;
        let ends = offsets(&consumer, &partitions, OffsetSpec::Latest, timeout).await?;
        consumer.assign(partitions.iter().cloned()).await;
        for (partition, end) in &ends {
            consumer.seek(partition, *end)?;
        }
        Ok(Receiver {
            consumer,
            partitions,
            stamps,
            timeout,
        })
    }

    /// Consumes until the producers have finished and all their records have arrived or timed out.
    pub(crate) async fn receive(mut self, run: Arc<Run>) -> Result<Measurements, ConsumerError> {
        let mut measured = Measurements::new();
        while !run.is_written() {
            self.poll(&run, &mut measured).await?;
        }
        let ends = offsets(
            &self.consumer,
            &self.partitions,
            OffsetSpec::Latest,
            self.timeout,
        );
        let ends = ends.await?;
        let deadline = Instant::now() + self.timeout;
        while self.lag(&ends) > 0 && Instant::now() < deadline {
            self.poll(&run, &mut measured).await?;
        }
        let lag = self.lag(&ends);
        if lag > 0 {
            measured.add_failure(lag, &format!("not consumed within {:?}", self.timeout));
        }
        self.consumer.close(Duration::ZERO).await;
        Ok(measured)
    }

    async fn poll(&mut self, run: &Run, measured: &mut Measurements) -> Result<(), ConsumerError> {
        let records = self.consumer.poll(POLL_TIMEOUT).await?.records;
        let done_ns = run.now_ns();
        for record in records {
            if let Some(due_ns) = self.stamps.due_ns(record.key.as_ref()) {
                let bytes = record.value.map_or(0, |value| value.len() as u64);
                measured.add(run, due_ns, done_ns, Amount { records: 1, bytes });
            }
        }
        Ok(())
    }

    /// Returns the consumer's total lag behind the end offsets in `ends`.
    fn lag(&self, ends: &BTreeMap<TopicPartition, i64>) -> u64 {
        let lag = ends.iter().map(|(partition, end)| {
            let position = self.consumer.position(partition).unwrap_or(0);
            u64::try_from(end - position).unwrap_or(0)
        });
        lag.sum()
    }
}

//! A benchmark client that commits one transaction after another.

use std::sync::Arc;

use ottla_client::{ProducerRecord, TransactionError, TransactionalProducer};

use crate::{
    measurements::{Amount, Measurements},
    pace::Pace,
    payload::Payload,
    run::Run,
};

pub(crate) struct Committer {
    pub(crate) producer: TransactionalProducer,
    pub(crate) topic: Arc<str>,
    /// The partitions that records are sent to, in round-robin order.
    pub(crate) partitions: std::iter::Cycle<std::ops::Range<i32>>,
    pub(crate) payload: Payload,
    pub(crate) records: u64,
}

impl Committer {
    /// Commits transactions until the run ends. Records of aborted transactions count as failed.
    pub(crate) async fn run(
        mut self,
        run: Arc<Run>,
        pace: Pace,
    ) -> Result<Measurements, TransactionError> {
        let mut measured = Measurements::new();
        let amount = Amount {
            records: self.records,
            bytes: self.records.saturating_mul(self.payload.size() as u64),
        };
        let mut number = pace.first_number(self.records);
        let mut last_commit_ns = 0;
        while let Some(due_ns) = pace.next(&run, number).await {
            match self.transact().await {
                Ok(()) => {
                    let now_ns = run.now_ns();
                    measured.add(&run, due_ns, now_ns, amount);
                    measured.commits += u64::from(run.offset_in_window(now_ns).is_some());
                    measured.add_gap(&run, last_commit_ns, now_ns);
                    last_commit_ns = now_ns;
                }
                Err(error @ TransactionError::Abortable(_)) => {
                    measured.add_failure(self.records, &error);
                    self.producer.abort().await?;
                }
                Err(error) => return Err(error),
            }
            number += self.records;
            run.add_written(amount.records, amount.bytes);
        }
        measured.add_gap(&run, last_commit_ns, run.now_ns());
        if let Some(schedule) = pace.schedule() {
            measured.add_missed(&run, schedule, number);
        }
        self.producer.close().await;
        Ok(measured)
    }

    async fn transact(&mut self) -> Result<(), TransactionError> {
        self.producer.begin()?;
        for _ in 0..self.records {
            let mut record = ProducerRecord::to(Arc::clone(&self.topic)).value(self.payload.next());
            record.partition = self.partitions.next();
            self.producer.send(record).await?;
        }
        self.producer.commit().await
    }
}

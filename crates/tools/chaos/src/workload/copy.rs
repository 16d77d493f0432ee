//! The transactional job that copies each record exactly once (guarantee `atomic-transactions`). It
//! aborts some transactions on purpose.

use std::{sync::Arc, time::Duration};

use ottla_client::{
    Consumer, ConsumerRecord, GroupOffsets, ProducerConfig, ProducerRecord, TransactionConfig,
    TransactionError, TransactionalProducer,
};
use ottla_verifier::format::{Line, Op, SendRecord, Value};

use super::{
    Load,
    read::{CLOSE_TIMEOUT, identity, poll, subscribe},
};
use crate::error::Result;

const CLIENT_ID: &str = "copy-job";
/// One in this many transactions is aborted and repeated.
const ABORT_EVERY: u64 = 7;

/// Copies until the workload stops. After an error a new instance fences the old one, and resumes
/// at the committed offsets.
pub(super) async fn copy(load: Arc<Load>) -> Result {
    let name = &load.names.copies;
    let mut instances = 0;
    while load.keeps_reading(100).await {
        let config = ProducerConfig::new(load.client(CLIENT_ID));
        let transactions = TransactionConfig::new(name);
        let Ok(producer) = TransactionalProducer::init(config, &transactions).await else {
            continue;
        };
        instances += 1;
        let process = format!("{CLIENT_ID}-{instances}");
        let mut consumer = subscribe(&load, CLIENT_ID, &process, name).await?;
        let mut instance = Instance {
            load: &load,
            process: &process,
            producer,
            transactions: 0,
        };
        instance.run(&mut consumer).await?;
        load.history
            .note(&process, Op::CrashClient, Line::default())?;
        instance.producer.close().await;
        consumer.close(CLOSE_TIMEOUT).await;
    }
    Ok(())
}

struct Instance<'a> {
    load: &'a Load,
    process: &'a str,
    producer: TransactionalProducer,
    transactions: u64,
}

/// How a transaction ended.
enum End {
    Committed,
    Aborted,
    /// The transaction failed, and this instance of the copy job cannot continue.
    Failed,
}

impl Instance<'_> {
    async fn run(&mut self, consumer: &mut Consumer) -> Result {
        while self.load.keeps_reading(200).await {
            let polled = poll(&self.load.history, self.process, consumer).await?;
            if polled.records.is_empty() {
                continue;
            }
            let Ok(offsets) = consumer.group_offsets(consumer.positions()) else {
                return Ok(());
            };
            loop {
                match self.transact(&polled.records, &offsets).await? {
                    End::Committed => break,
                    End::Aborted => {}
                    End::Failed => return Ok(()),
                }
            }
        }
        Ok(())
    }

    async fn transact(&mut self, inputs: &[ConsumerRecord], offsets: &GroupOffsets) -> Result<End> {
        let history = &self.load.history;
        let process = self.process;
        if self.producer.begin().is_err() {
            return Ok(End::Failed);
        }
        self.transactions += 1;
        history.note(process, Op::BeginTransaction, Line::default())?;
        if !self.send(inputs).await? || self.producer.send_offsets(offsets).await.is_err() {
            return Ok(End::Failed);
        }
        if self.transactions.is_multiple_of(ABORT_EVERY) {
            history.note(process, Op::AbortTransaction, Line::default())?;
            let aborted = self.producer.abort().await;
            return Ok(aborted.map_or(End::Failed, |()| End::Aborted));
        }
        let commit = history.invoke(process, Op::CommitTransaction, Line::default())?;
        loop {
            match self.producer.commit().await {
                Ok(()) => return commit.ok(Line::default()).map(|()| End::Committed),
                Err(TransactionError::TimedOut(_)) => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Err(error) => return commit.unknown(error).map(|()| End::Failed),
            }
        }
    }

    /// Writes a copy of each input to the same partition. Returns whether all were acknowledged.
    async fn send(&mut self, inputs: &[ConsumerRecord]) -> Result<bool> {
        let topic = self.load.names.copies.as_str();
        let process = self.process;
        let copy = |input| {
            let value = format!("{}@{process}.{}", identity(input), self.transactions);
            SendRecord {
                topic: topic.into(),
                partition: Some(input.partition.partition.unsigned_abs()),
                value: Value(value.into()),
                key: None,
                tombstone: false,
                offset: None,
                epoch: None,
            }
        };
        let line = |sends| Line {
            sends: Some(sends),
            ..Line::default()
        };
        let mut copies: Vec<SendRecord<'_>> = inputs.iter().map(copy).collect();
        let history = &self.load.history;
        let send = history.invoke(process, Op::Send, line(copies.clone()))?;
        let mut deliveries = Vec::new();
        for (input, copy) in inputs.iter().zip(&copies) {
            let record = ProducerRecord::to(topic).partition(input.partition.partition);
            let record = record.value(copy.value.0.to_string());
            match self.producer.send(record).await {
                Ok(delivery) => deliveries.push(delivery),
                Err(error) => return send.unknown(error).map(|()| false),
            }
        }
        for (copy, delivery) in copies.iter_mut().zip(deliveries) {
            match delivery.await {
                Ok(stored) => copy.offset = stored.offset.map(i64::unsigned_abs),
                Err(error) => return send.unknown(error).map(|()| false),
            }
        }
        send.ok(line(copies)).map(|()| true)
    }
}

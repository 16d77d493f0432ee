//! The workload's producer, which sends numbered records to the partitions round-robin.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use futures::{StreamExt, stream::FuturesUnordered};
use ottla_client::{DeliveryError, Producer, ProducerConfig, ProducerRecord, RecordMetadata};
use ottla_verifier::{
    OperationId,
    format::{Kind, Line, Op, SendRecord, Value},
};
use tokio::time::{MissedTickBehavior, interval};

use crate::Load;

const TICK: Duration = Duration::from_millis(10);
/// Longer than any injected fault, so that a delivery timeout points to a bug.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// The last acknowledged offset plus one, by partition.
pub(crate) type Ends = BTreeMap<u32, i64>;

/// Produces until the workload stops, then waits for all outstanding sends.
pub(crate) async fn write(load: &Load) -> Result<Ends> {
    let process = format!("writer-{}", load.topic);
    let mut config = ProducerConfig::new(load.client.clone());
    config.delivery_timeout = DELIVERY_TIMEOUT;
    let producer = Producer::new(config)?;
    let (mut ends, mut in_flight) = (Ends::new(), FuturesUnordered::new());
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut number, mut due) = (0u64, 0.0f64);
    let mut failed = 0u64;
    loop {
        tokio::select! {
            _ = tick.tick(), if !load.stop.is_cancelled() => {
                due += f64::from(load.records_per_second) * TICK.as_secs_f64();
                while due >= 1.0 {
                    due -= 1.0;
                    let sent = Sent::begin(load, &process, number)?;
                    number += 1;
                    let record = sent.record(load)?;
                    match producer.send(record).await {
                        Ok(delivery) => in_flight.push(async move { (sent, delivery.await) }),
                        Err(error) => sent.end(load, &process, Kind::Fail, None, Some(error.to_string()))?,
                    }
                }
            }
            Some((sent, outcome)) = in_flight.next() => {
                failed += u64::from(outcome.is_err());
                if let Some(end) = record_outcome(load, &process, &sent, outcome)? {
                    ends.entry(sent.partition).and_modify(|e| *e = end.max(*e)).or_insert(end);
                }
            }
            () = load.stop.cancelled(), if in_flight.is_empty() => break,
        }
    }
    producer.close(Duration::from_secs(5)).await;
    println!("{number} records written, {failed} not acknowledged");
    Ok(ends)
}

/// Records a send's outcome in the history. Returns the record's offset plus one, if known.
fn record_outcome(
    load: &Load,
    process: &str,
    sent: &Sent,
    outcome: Result<RecordMetadata, DeliveryError>,
) -> Result<Option<i64>> {
    match outcome {
        Ok(metadata) => {
            let offset = metadata
                .offset
                .and_then(|offset| u64::try_from(offset).ok());
            sent.end(load, process, Kind::Ok, offset, None)?;
            Ok(metadata.offset.map(|offset| offset + 1))
        }
        Err(error) => {
            let kind = if error.may_have_happened() {
                Kind::Info
            } else {
                Kind::Fail
            };
            sent.end(load, process, kind, None, Some(error.to_string()))?;
            Ok(None)
        }
    }
}

/// An in-flight record.
struct Sent {
    operation: OperationId,
    partition: u32,
    number: u64,
}

impl Sent {
    fn begin(load: &Load, process: &str, number: u64) -> Result<Sent> {
        let partition = u32::try_from(number % u64::from(load.partitions))?;
        let line = line(load, partition, number, None);
        let operation = load.history.invoke(process, Op::Send, line)?;
        Ok(Sent {
            operation,
            partition,
            number,
        })
    }

    fn record(&self, load: &Load) -> Result<ProducerRecord> {
        let record =
            ProducerRecord::to(load.topic.clone()).partition(i32::try_from(self.partition)?);
        let value = self.number.to_string();
        let Some((key, is_tombstone)) = key_of(load, self.number) else {
            return Ok(record.value(value));
        };
        let record = record.key(key.to_string()).header("id", value.clone());
        Ok(if is_tombstone {
            record
        } else {
            record.value(value)
        })
    }

    fn end(
        &self,
        load: &Load,
        process: &str,
        kind: Kind,
        offset: Option<u64>,
        error: Option<String>,
    ) -> Result<()> {
        let line = Line {
            error: error.map(Into::into),
            ..line(load, self.partition, self.number, offset)
        };
        let ended = (self.operation, kind);
        Ok(load.history.complete(process, Op::Send, ended, line)?)
    }
}

/// Returns a record's key and whether it is a tombstone, for the keyed workload. Keys are retired
/// over time, so that later writes cannot hide a lost value or a missed tombstone.
fn key_of(load: &Load, number: u64) -> Option<(u64, bool)> {
    let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    load.is_keyed
        .then_some((number / 16 + scattered % 61, scattered.is_multiple_of(4)))
}

fn line(load: &Load, partition: u32, number: u64, offset: Option<u64>) -> Line<'_> {
    let key = key_of(load, number);
    let record = SendRecord {
        topic: (&*load.topic).into(),
        partition: Some(partition),
        value: Value(number.to_string().into()),
        key: key.map(|(key, _)| Value(key.to_string().into())),
        tombstone: key.is_some_and(|(_, is_tombstone)| is_tombstone),
        offset,
        epoch: None,
    };
    Line {
        sends: Some(vec![record]),
        ..Line::default()
    }
}

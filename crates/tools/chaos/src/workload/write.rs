//! The idempotent producers, which send numbered records to the partitions in turn.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use ottla_client::{Producer, ProducerConfig, ProducerRecord};
use ottla_verifier::format::{Kind, Line, Op, SendRecord, Value};
use tokio::time::{MissedTickBehavior, interval};

use super::{Load, PARTITIONS};
use crate::error::{Context, Result};

/// The delivery timeout is longer than any fault, because after a timeout the client would resend
/// in a new producer epoch, and could write duplicates.
const DELIVERY_TIMEOUT: Duration = Duration::from_hours(48);
const RECORDS_PER_TICK: usize = 3;

/// Produces until the workload stops, then waits for all outstanding sends.
pub(super) async fn write(load: Arc<Load>, is_keyed: bool) -> Result {
    let (process, topic, tick_ms) = if is_keyed {
        ("keyed-producer", &load.names.keyed, 100)
    } else {
        ("producer", &load.names.records, 40)
    };
    let mut config = ProducerConfig::new(load.client(process));
    config.delivery_timeout = DELIVERY_TIMEOUT;
    let producer = Producer::new(config).context("create a producer")?;
    let mut tick = interval(load.interval(tick_ms));
    tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut records = (0..).map(|number| Numbered::new(topic, number, is_keyed));
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            _ = tick.tick(), if !load.stop_writing.is_cancelled() => {
                for record in records.by_ref().take(RECORDS_PER_TICK) {
                    let send = load.history.invoke(process, Op::Send, record.line(None))?;
                    match producer.send(record.to_send()).await {
                        Ok(delivery) => in_flight.push(async { (record, send, delivery.await) }),
                        Err(_) => send.complete(Kind::Fail, record.line(None))?,
                    }
                }
            }
            Some((record, send, delivered)) = in_flight.next() => match delivered {
                Ok(stored) => send.ok(record.line(stored.offset))?,
                Err(error) if error.may_have_happened() => send.unknown(error)?,
                Err(_) => send.complete(Kind::Fail, record.line(None))?,
            },
            () = load.stop_writing.cancelled(), if in_flight.is_empty() => break,
        }
    }
    producer.close(Duration::from_secs(5)).await;
    Ok(())
}

/// A record whose value is its number.
struct Numbered<'a> {
    topic: &'a str,
    partition: u32,
    value: String,
    key: Option<String>,
    is_tombstone: bool,
}

impl Numbered<'_> {
    fn new(topic: &str, number: u32, is_keyed: bool) -> Numbered<'_> {
        let scattered = number.wrapping_mul(0x9e37_79b9) >> 16;
        Numbered {
            topic,
            partition: number % PARTITIONS,
            value: number.to_string(),
            // Keys are retired over time, so that later writes cannot hide a lost value or a
            // missed tombstone.
            key: is_keyed.then(|| (number / 16 + scattered % 13).to_string()),
            is_tombstone: is_keyed && scattered.is_multiple_of(4),
        }
    }

    fn to_send(&self) -> ProducerRecord {
        let mut record = ProducerRecord::to(self.topic).partition(self.partition.cast_signed());
        if let Some(key) = &self.key {
            record = record.key(key.clone());
        }
        if self.is_tombstone {
            return record.header("id", self.value.clone());
        }
        record.value(self.value.clone())
    }

    fn line(&self, offset: Option<i64>) -> Line<'_> {
        let record = SendRecord {
            topic: self.topic.into(),
            partition: Some(self.partition),
            value: Value(self.value.as_str().into()),
            key: self.key.as_deref().map(|key| Value(key.into())),
            tombstone: self.is_tombstone,
            offset: offset.map(i64::unsigned_abs),
            epoch: None,
        };
        Line {
            sends: Some(vec![record]),
            ..Line::default()
        }
    }
}

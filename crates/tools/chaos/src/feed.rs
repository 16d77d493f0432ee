//! Produces the application's input (`--feed`), exactly once and directly to the brokers, not
//! through the proxy.
//!
//! # Invariant
//! A record's key, value and partition depend only on its number and the nonce, so a baseline gets
//! the same input.

use std::{
    collections::VecDeque,
    fs::File,
    io::{BufWriter, Write},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use ottla_client::{
    ClientConfig, ConsumerRecord, Delivery, Producer, ProducerConfig, ProducerRecord,
};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    error::{Context, Result},
    scenario::DURATION_MAX,
    schemas::Schemas,
};

/// Records per second, unless the user sets the rate or gives a file.
const RATE: f64 = 50.0;
const TICK: Duration = Duration::from_millis(100);
/// A short timeout, so that the feed soon gives up on an unresponsive leader and the application
/// has input during a fault.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const POISON_HEADER: &str = "ottla-chaos-poison";
/// The value of a poison record. It is not valid UTF-8, and its first byte is not the magic byte of
/// a schema registry format.
const POISON: &[u8] = b"\xffpoison";

/// The input of one topic.
#[derive(Clone, Debug)]
pub struct Feed {
    pub topic: String,
    /// The input lines, one per record, as `VALUE` or `KEY<tab>VALUE`. `None` generates sample
    /// orders in JSON.
    pub lines: Option<Vec<Bytes>>,
    /// Records per second. `None` spreads the lines over the run.
    pub rate: Option<u32>,
}

/// The parameters with which one [`Feed`] is produced in a run.
pub(crate) struct Supply<'a> {
    pub feed: &'a Feed,
    pub partitions: usize,
    /// A random number in every generated id, so that rows that an earlier run left in the
    /// application's database cannot hide a loss.
    pub nonce: u16,
    /// The expected length of the run.
    pub span: Duration,
    /// Whether the number of generated records is fixed at `rate * span`, however long the run
    /// takes, so that a baseline run gets the same input.
    pub is_repeatable: bool,
    pub schemas: Option<Box<dyn Schemas>>,
}

impl Supply<'_> {
    /// Produces records until `finish` is cancelled, then sends the rest of a finite input, and
    /// waits for the acknowledgements. Also writes the values to the file `TOPIC.fed` in
    /// `directory`.
    pub(crate) async fn run(
        mut self,
        direct: &ClientConfig,
        directory: &Path,
        finish: &CancellationToken,
    ) -> Result {
        let feed = self.feed;
        let seconds = self.span.as_secs_f64();
        let step = &format!("feed {}", feed.topic);
        let lines = feed.lines.as_ref().map(|lines| lines.len() as f64);
        let rate = feed
            .rate
            .map(f64::from)
            .or(lines.map(|count| count / seconds))
            .unwrap_or(RATE);
        let total = lines.or(self.is_repeatable.then_some(rate * seconds));
        let mut list = BufWriter::new(
            File::create_new(directory.join(format!("{}.fed", feed.topic))).context(step)?,
        );
        let producer = producer(direct)?;
        let began = Instant::now();
        let mut number = 0;
        let mut in_flight = VecDeque::<Delivery>::new();
        loop {
            let is_last = timeout(TICK, finish.cancelled()).await.is_ok();
            let by_time = began.elapsed().as_secs_f64() * rate;
            let due = match total {
                None => by_time,
                Some(total) if is_last => total,
                Some(total) if lines.is_some() && feed.rate.is_some() => total.min(by_time),
                Some(total) => total * share_due(by_time / total),
            };
            while (number as f64) < due {
                let (record, mut value) = self.record(number);
                list.write_all(&[&value, &b"\n"[..]].concat())
                    .context(step)?;
                if let Some(schemas) = &mut self.schemas {
                    value = schemas.encode(&feed.topic, value).await.context(step)?;
                }
                in_flight.push_back(producer.send(record.value(value)).await.context(step)?);
                number += 1;
                while let Some(delivered) = in_flight.front_mut().and_then(FutureExt::now_or_never)
                {
                    in_flight.pop_front();
                    delivered.context(step)?;
                }
            }
            if is_last {
                break;
            }
        }
        for delivery in in_flight {
            delivery.await.context(step)?;
        }
        list.flush().context(step)
    }

    /// Returns a record without its value, and that value.
    fn record(&self, number: usize) -> (ProducerRecord, Bytes) {
        let record = ProducerRecord::to(&*self.feed.topic);
        let Some(line) = self.feed.lines.as_ref().map(|lines| &lines[number]) else {
            let id = format!("{:04x}-{number}", self.nonce);
            let customer = number % 10;
            let amount = number * 37 % 100 + 1;
            let value =
                format!(r#"{{"id":"{id}","customer":"customer-{customer}","amount":{amount}}}"#);
            return (record.key(id.clone()).header("id", id), value.into());
        };
        match line.iter().position(|byte| *byte == b'\t') {
            Some(tab) => (record.key(line.slice(..tab)), line.slice(tab + 1..)),
            None => (
                record.partition(i32::try_from(number % self.partitions.max(1)).unwrap_or(0)),
                line.clone(),
            ),
        }
    }
}

/// Returns the fraction of a finite input that should have been sent when the fraction `time` of
/// the expected run time has passed. The last quarter is sent ever more slowly, so that some input
/// is left however long the faults take.
fn share_due(time: f64) -> f64 {
    if time <= 0.75 {
        time
    } else {
        1.0 - 0.0625 / (time - 0.5)
    }
}

fn producer(direct: &ClientConfig) -> Result<Producer> {
    let mut config = ProducerConfig::new(ClientConfig {
        request_timeout: REQUEST_TIMEOUT,
        connect_timeout: REQUEST_TIMEOUT,
        ..direct.clone()
    });
    // Never time out: the client would resend in a new producer epoch, which could duplicate the
    // input.
    config.delivery_timeout = 2 * DURATION_MAX;
    Producer::new(config).context("create a producer")
}

/// Writes a record that no deserializer accepts, and returns where it is.
pub(crate) async fn poison(direct: &ClientConfig, topic: &str) -> Result<String> {
    let producer = producer(direct)?;
    let step = "write a poison record";
    let record = ProducerRecord::to(topic)
        .key("poison")
        .value(POISON)
        .header(POISON_HEADER, "");
    let stored = producer
        .send(record)
        .await
        .context(step)?
        .await
        .context(step)?;
    Ok(format!(
        "{} at offset {}",
        stored.partition,
        stored.offset.unwrap_or(-1)
    ))
}

/// Returns whether this is a poison record or a copy of one. The audits ignore such records, both
/// as input and as output.
pub(crate) fn is_poison(record: &ConsumerRecord) -> bool {
    record.value.as_deref() == Some(POISON)
        || record.headers.iter().any(|(name, _)| name == POISON_HEADER)
}

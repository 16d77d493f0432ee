//! `kafka-console-producer`.

mod line;

use std::{io::IsTerminal as _, time::Duration};

use ottla_client::{Acks, Codec, Producer, ProducerConfig, SendError};
use tokio::sync::mpsc;

use self::line::LineFormat;
use super::{
    connection::Settings,
    error::{Error, Result},
    options::Options,
    script::{Main, Script, Syntax},
};
use crate::{
    failure::{Exit, Failure, Outcome},
    output::print,
    produce::{
        IN_FLIGHT_MAX,
        deliveries::{self, DeliveryStats, InFlight},
        input::{self, Chunk, Mark, Unit},
        sink::Sink,
    },
    signals::Signals,
};

pub(super) const SCRIPT: Script = Script {
    name: "kafka-console-producer",
    about: "Produce a record for each line of standard input. The exit code is 1 if one was not acknowledged.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server,broker-list <HOSTS> | The brokers to connect to.
topic <TOPIC> | The topic to produce to.
command-config,producer.config <FILE> | Producer properties, such as those for TLS and SASL.
command-property,producer-property <KEY=VALUE>... | A producer property.
reader-property,property <KEY=VALUE>... | parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, headers.key.separator, null.marker or ignore.error.
reader-config <FILE> | A file with reader properties.
line-reader <CLASS> | Only Kafka's LineMessageReader.
sync | Wait for each record's acknowledgement, and stop at the first failure.
compression-codec [CODEC] | none, gzip (without a value), snappy, lz4 or zstd.
request-required-acks <ACKS> | Sets acks.
batch-size,max-partition-memory-bytes <BYTES> | Sets batch.size.
timeout <MS> | Sets linger.ms.
request-timeout-ms <MS> | Sets request.timeout.ms.
retry-backoff-ms <MS> | Sets retry.backoff.ms.
metadata-expiry-ms <MS> | Sets metadata.max.age.ms.
max-block-ms <MS> | Sets max.block.ms, which also limits the wait for a broker.
max-memory-bytes <BYTES> | Sets buffer.memory.
message-send-max-retries <N> | Not supported: a record is retried for delivery.timeout.ms.
socket-buffer-size <BYTES> | Not supported: the operating system sizes the buffer.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: None,
};

/// The options that set a producer property, each with the property's key.
const PROPERTY_OPTIONS: [(&str, &str); 8] = [
    ("request-required-acks", "acks"),
    ("batch-size", "batch.size"),
    ("timeout", "linger.ms"),
    ("request-timeout-ms", "request.timeout.ms"),
    ("retry-backoff-ms", "retry.backoff.ms"),
    ("metadata-expiry-ms", "metadata.max.age.ms"),
    ("max-block-ms", "max.block.ms"),
    ("max-memory-bytes", "buffer.memory"),
];

const KEYS: [&str; 10] = [
    "acks",
    "batch.size",
    "buffer.memory",
    "compression.type",
    "delivery.timeout.ms",
    "enable.idempotence",
    "linger.ms",
    "max.block.ms",
    "max.in.flight.requests.per.connection",
    "max.request.size",
];

async fn run(options: &Options) -> Result {
    let format = LineFormat::new(options)?;
    let given = PROPERTY_OPTIONS
        .iter()
        .filter_map(|(option, key)| Some((*key, options.value(option)?)));
    let mut overrides = Vec::from_iter(given);
    if options.has("compression-codec") {
        let codec = options
            .value("compression-codec")
            .filter(|codec| !codec.is_empty());
        overrides.push(("compression.type", codec.unwrap_or("gzip")));
    }
    let settings = Settings::load(options, "console-producer", &KEYS, &overrides)?;
    let config = config(&settings)?;
    let mut limit = config.delivery_timeout;
    let record_bytes_max = config.request_bytes_max;
    let patience = config.block_max.max(Duration::from_secs(1));
    let producer = Producer::new(config).map_err(|error| Error::Usage(error.to_string()))?;
    settings.connect_within(patience).await?;
    let mut signals = Signals::new()?;
    let mut input = input::start(&[], Unit::Line, Mark::Encoding, record_bytes_max)?;
    let (accepted, mut in_flight) = mpsc::channel(IN_FLIGHT_MAX);
    let stats = DeliveryStats::default();
    let feeding = async {
        let feed = Feed {
            producer: &producer,
            format,
            is_sync: options.has("sync"),
            accepted,
            stats: &stats,
        };
        let fed = tokio::select! {
            fed = feed.send_all(&mut input.lines) => fed,
            () = stats.timed_out.notified() => {
                limit = Duration::ZERO;
                Err(Failure::failed("The rest of the input was not sent."))
            }
            () = signals.next() => Err(Failure::already_reported(Exit::Interrupted)),
        };
        let mut sink = Sink::Plain(producer.clone());
        let finished = tokio::select! {
            finished = sink.finish(fed, limit) => finished,
            () = signals.next() => Err(Failure::already_reported(Exit::Interrupted)),
        };
        sink.close().await;
        finished
    };
    let (fed, ()) = tokio::join!(feeding, deliveries::count(&mut in_flight, &stats));
    Ok(stats.outcome(fed)?)
}

fn config(settings: &Settings) -> Result<ProducerConfig> {
    let acks = match settings.get("acks").unwrap_or("all") {
        "all" | "-1" => Acks::All,
        "1" => Acks::Leader,
        "0" => Acks::None,
        _ => return Err(settings.invalid("acks")),
    };
    let mut config = ProducerConfig::new(settings.client.clone()).acks(acks);
    config.compression = match settings.get("compression.type").unwrap_or("none") {
        "none" => Codec::None,
        "gzip" => Codec::Gzip,
        "snappy" => Codec::Snappy,
        "lz4" => Codec::Lz4,
        "zstd" => Codec::Zstd,
        _ => return Err(settings.invalid("compression.type")),
    };
    settings.set("enable.idempotence", &mut config.idempotent)?;
    settings.set("batch.size", &mut config.batch_bytes)?;
    settings.set("buffer.memory", &mut config.buffer_bytes)?;
    settings.set("max.request.size", &mut config.request_bytes_max)?;
    settings.set(
        "max.in.flight.requests.per.connection",
        &mut config.in_flight_max,
    )?;
    settings.set_millis("linger.ms", &mut config.linger)?;
    settings.set_millis("max.block.ms", &mut config.block_max)?;
    settings.set_millis("delivery.timeout.ms", &mut config.delivery_timeout)?;
    Ok(config)
}

/// Converts input lines to records and sends them.
struct Feed<'a> {
    producer: &'a Producer,
    format: LineFormat,
    is_sync: bool,
    accepted: mpsc::Sender<InFlight>,
    stats: &'a DeliveryStats,
}

impl Feed<'_> {
    async fn send_all(self, chunks: &mut mpsc::Receiver<Chunk>) -> Outcome {
        let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        let prompt = || if is_terminal { print(">") } else { Ok(()) };
        let mut number = 0;
        prompt()?;
        while let Some(chunk) = chunks.recv().await {
            for line in chunk?.lines {
                // In Java, a carriage return ends a line too.
                let text = line.bytes.strip_suffix(b"\r").unwrap_or(&line.bytes);
                for text in text.split(|byte| *byte == b'\r') {
                    number += 1;
                    self.send(text, number).await?;
                    prompt()?;
                }
            }
        }
        Ok(())
    }

    async fn send(&self, line: &[u8], number: u64) -> Outcome {
        let location = format!("line {number}");
        let failed =
            |error: &dyn std::fmt::Display| Failure::failed(format!("{location}: {error}"));
        let delivery = match self.producer.send(self.format.record(line, number)?).await {
            Ok(delivery) => delivery,
            Err(error @ SendError::TooLarge { .. }) if !self.is_sync => {
                self.stats.record_failure(&location, &error.to_string());
                return Ok(());
            }
            Err(error) => return Err(failed(&error)),
        };
        if self.is_sync {
            return delivery.await.map(drop).map_err(|error| failed(&error));
        }
        let bytes = line.len() as u64;
        // The delivery counter runs until this sender is dropped, so the send cannot fail.
        let _ = self
            .accepted
            .send(InFlight {
                location,
                bytes,
                delivery,
            })
            .await;
        Ok(())
    }
}

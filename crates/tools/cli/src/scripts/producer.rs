//! `kafka-console-producer`.

mod line;

use std::{fmt::Display, io::IsTerminal as _, time::Duration};

use bytes::Bytes;
use ottla_client::{Acks, BatchSize, Codec, Producer, ProducerConfig};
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
        deliveries::{self, DeliveryStats},
        feed::Feed,
        input::{self, Chunk, Location, Mark, Unit},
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
    let record_bytes_max = config.request_bytes_max;
    let patience = config.block_max.max(Duration::from_secs(1));
    let producer = Producer::new(config).map_err(|error| Error::Usage(error.to_string()))?;
    settings.connect_within(patience).await?;
    let mut signals = Signals::new()?;
    let mut input = input::start(&[], Unit::Line, Mark::Encoding, record_bytes_max)?;
    let (accepted, mut in_flight) = Feed::channel();
    let stats = DeliveryStats::default();
    let feeding = async {
        let mut sink = Sink::Plain(producer.clone());
        let console = Console {
            feed: Feed::new(&mut sink, &stats, accepted, |error| {
                Failure::failed(error.to_string())
            }),
            format,
            sync: options.has("sync").then_some(&producer),
        };
        let fed = tokio::select! {
            fed = console.send_all(&mut input.lines) => fed,
            () = stats.timed_out() => Err(Failure::failed("The rest of the input was not sent.")),
            () = signals.next() => Err(Failure::already_reported(Exit::Interrupted)),
        };
        let finished = tokio::select! {
            finished = sink.finish(fed, &stats) => finished,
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
    if settings.get("batch.size").is_some() {
        let mut bytes = 0;
        settings.set("batch.size", &mut bytes)?;
        config.batch_size = BatchSize::Fixed(bytes);
    }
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
struct Console<'a> {
    feed: Feed<'a>,
    format: LineFormat,
    /// With `--sync`, the producer to which each record is sent on its own.
    sync: Option<&'a Producer>,
}

/// The location from which lines are counted.
const START: Location = Location {
    name: None,
    line: Some(0),
};

impl Console<'_> {
    async fn send_all(mut self, chunks: &mut mpsc::Receiver<Chunk>) -> Outcome {
        let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        let prompt = || if is_terminal { print(">") } else { Ok(()) };
        let mut number = 0;
        prompt()?;
        while let Some(chunk) = chunks.recv().await {
            let added = async {
                for line in chunk?.iter() {
                    let line = line?;
                    // In Java, a carriage return ends a line too.
                    let text = line.strip_suffix(b"\r").unwrap_or(&line);
                    let mut from = 0;
                    for end in memchr::memchr_iter(b'\r', text).chain([text.len()]) {
                        number += 1;
                        self.add(&line.slice(from..end), number).await?;
                        from = end + 1;
                        prompt()?;
                    }
                }
                Outcome::Ok(())
            };
            // The lines before a malformed one are sent.
            let added = added.await;
            self.feed.send(&START).await.and(added)?;
        }
        Ok(())
    }

    async fn add(&mut self, line: &Bytes, number: u64) -> Outcome {
        let record = self.format.record(line, number)?;
        let Some(producer) = self.sync else {
            if self.feed.push(number, record) {
                self.feed.send(&START).await?;
            }
            return Ok(());
        };
        let failed = |error: &dyn Display| Failure::failed(format!("line {number}: {error}"));
        let delivery = producer
            .send(record)
            .await
            .map_err(|error| failed(&error))?;
        delivery.await.map(drop).map_err(|error| failed(&error))
    }
}

//! `ottla produce`: lines become records, and each one's delivery is accounted for.

mod deliveries;
mod input;
mod progress;
mod record;

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use ottla_client::{ErrorCode, Producer, ProducerConfig, ProducerRecord, SendError, TopicError};
use tokio::{sync::mpsc, time::Instant};

use self::{
    deliveries::{Tally, UnderWay},
    input::Line,
    progress::Progress,
    record::Recipe,
};
use crate::{
    arguments::{Common, EXIT_CODES, Format},
    batching::Batching,
    failure::{Exit, Failure, Outcome},
    items::parse_pair,
    output::print_json,
    session::{Session, client_config},
    signals::Signals,
    text::{parse_separator, show_bytes},
    time::parse_duration,
    topic::named_topics,
};

const EXAMPLES: &str = "\
Examples:
  seq 1000 | ottla produce orders
  ottla produce orders --key-separator : <<< '42:a value with a key'
  ottla produce orders --header source=import --compression zstd lines.txt more.txt
  ottla produce orders --input json <<< '{\"key\":\"k\",\"value\":\"v\",\"headers\":{\"h\":\"x\"}}'
  ottla consume orders -o json --from-beginning --until-end | ottla produce copy --input json

JSON input has one object a line: key, value (or key_base64, value_base64), headers, partition, \
timestamp (milliseconds since 1970, or a date with a time). null is no key, or a tombstone.

Exit code 1 if any record was not acknowledged; 130 after an interrupt.";

/// Largest record of the defaults of clients and brokers.
const RECORD_BYTES_MAX: usize = 1 << 20;
/// Records whose delivery is waited for at once.
const UNDER_WAY_MAX: usize = 50_000;

/// Records.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct ProduceArguments {
    #[command(flatten)]
    common: Common,
    /// The topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// What to read instead of standard input; `-` is standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// What a line is
    #[arg(long, short = 'i', value_enum, default_value_t = Input::Value)]
    input: Input,
    /// Parts a line into key and value, at its first place; `\t` is a tab
    #[arg(long, short = 'k', value_name = "TEXT", value_parser = parse_separator)]
    key_separator: Option<String>,
    /// The key of every record
    #[arg(long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// A header of every record; may be repeated
    #[arg(long = "header", short = 'H', value_name = "KEY=VALUE", value_parser = parse_pair)]
    headers: Vec<(String, String)>,
    /// The partition of every record; by key, or spread, if not given
    #[arg(long, short = 'p', value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Partitions that stand in JSON input are not heeded
    #[arg(long)]
    repartition: bool,
    /// Keys and values of lines are base64
    #[arg(long)]
    base64: bool,
    /// A key or a value of this text is null
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    #[command(flatten)]
    batching: Batching,
    /// Largest record
    #[arg(long, value_name = "BYTES", default_value_t = RECORD_BYTES_MAX)]
    max_record_bytes: usize,
    /// How long a record may take, retries included, before it has failed
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    delivery_timeout: Duration,
    /// Neither progress nor report
    #[arg(long, short = 'q')]
    quiet: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Input {
    /// The value, or key and value with --key-separator
    Value,
    /// A JSON object
    Json,
}

pub(crate) async fn run(arguments: ProduceArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    // A mistyped name should not become a topic, even where brokers create what is asked for.
    named_topics(&session, &[&arguments.topic])
        .await
        .map_err(|failure| {
            let hint = format!("`ottla topic create {}` creates it", arguments.topic);
            match failure.exit {
                Exit::NotFound => failure.hint(hint),
                _ => failure,
            }
        })?;
    session.admin.close().await;
    let producer = Producer::new(producer_config(&arguments)?)
        .map_err(|error| Failure::usage(error.to_string()))?;
    let mut signals = Signals::new()?;
    let recipe = Recipe::new(&arguments)?;
    let mut input = input::start(&arguments.files, arguments.max_record_bytes)?;
    let began = Instant::now();
    let (accepted, mut deliveries) = mpsc::channel(UNDER_WAY_MAX);
    let progress = Progress::new(input.size_bytes, arguments.quiet);
    let tally = Tally::default();
    let feeding = async {
        let mut feed = Feed {
            producer: &producer,
            recipe: &recipe,
            accepted,
            tally: &tally,
            progress: &progress,
        };
        let fed = tokio::select! {
            fed = feed.all(&mut input.lines) => fed,
            () = signals.next() => Err(Failure::new(
                Exit::Interrupted,
                "interrupted: what had been read was delivered, the rest was not read",
            )),
        };
        drop(feed);
        tokio::select! {
            () = producer.flush() => fed,
            () = signals.next() => {
                // What is under way fails now, and is counted.
                producer.close(Duration::ZERO).await;
                Err(Failure::new(Exit::Interrupted, "interrupted twice: not all was delivered"))
            }
        }
    };
    let counting = deliveries::count(&mut deliveries, &tally);
    let (fed, ()) = tokio::join!(feeding, counting);
    producer.close(Duration::from_secs(1)).await;
    progress.end();
    report(&arguments, &tally, began.elapsed())?;
    fed?;
    match tally.failed() {
        0 => Ok(()),
        _ => Err(Failure::said(Exit::Failed)),
    }
}

/// Takes lines and hands them to the producer.
struct Feed<'a> {
    producer: &'a Producer,
    recipe: &'a Recipe,
    accepted: mpsc::Sender<UnderWay>,
    tally: &'a Tally,
    progress: &'a Progress,
}

impl Feed<'_> {
    async fn all(&mut self, lines: &mut mpsc::Receiver<input::Chunk>) -> Outcome {
        while let Some(chunk) = lines.recv().await {
            let chunk = chunk?;
            for line in chunk.lines {
                self.one(line).await?;
            }
            self.progress.advance(chunk.bytes_read, self.tally);
        }
        Ok(())
    }

    /// One record. A line that is not one ends the run: what follows is as likely not meant so.
    async fn one(&mut self, line: Line) -> Outcome {
        let place = line.place;
        let record = self.recipe.record(&line.bytes).map_err(|why| {
            Failure::failed(format!("{place}: {why}")).hint("the lines before it were delivered")
        })?;
        let bytes = size(&record);
        match self.producer.send(record).await {
            Ok(delivery) => {
                let under_way = UnderWay {
                    place,
                    bytes,
                    delivery,
                };
                // The counting goes on as long as there is something to count.
                let _ = self.accepted.send(under_way).await;
                Ok(())
            }
            Err(SendError::TooLarge { bytes, limit_bytes }) => {
                let why = format!(
                    "a record of {bytes} bytes is over the limit of {limit_bytes}: \
                     --max-record-bytes raises it, and the topic's max.message.bytes must allow it"
                );
                self.tally.refused(&place, &why);
                Ok(())
            }
            Err(error) => Err(not_taken(&error).about(place)),
        }
    }
}

fn size(record: &ProducerRecord) -> u64 {
    let length = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, bytes::Bytes::len);
    (length(&record.key) + length(&record.value)) as u64
}

/// Why a record was not taken, and what to do.
pub(crate) fn not_taken(error: &SendError) -> Failure {
    let failure = Failure::failed(error.to_string());
    match error {
        SendError::Topic {
            error: TopicError::Refused(ErrorCode::UnknownTopicOrPartition),
            ..
        } => Failure::not_found(error.to_string()),
        SendError::NoSuchPartition(_) => Failure::not_found(error.to_string())
            .hint("`ottla topic describe` shows the partitions"),
        SendError::BufferFull => {
            failure.hint("the cluster takes nothing: `ottla cluster describe`")
        }
        SendError::Topic { .. } | SendError::TooLarge { .. } | SendError::Closed => failure,
    }
}

fn producer_config(arguments: &ProduceArguments) -> Outcome<ProducerConfig> {
    let client = client_config(&arguments.common.connection)?;
    let mut config = arguments.batching.config(client);
    config.request_bytes_max = arguments.max_record_bytes;
    config.buffer_bytes = config.buffer_bytes.max(2 * arguments.max_record_bytes);
    config.delivery_timeout = arguments.delivery_timeout;
    config.block_max = arguments.delivery_timeout;
    config.create_missing_topics = false;
    Ok(config)
}

#[derive(serde::Serialize)]
struct Report<'a> {
    topic: &'a str,
    delivered: u64,
    failed: u64,
    /// Of those that failed: it may be in the log all the same.
    maybe_written: u64,
    bytes: u64,
    seconds: f64,
}

fn report(arguments: &ProduceArguments, tally: &Tally, took: Duration) -> Outcome {
    let (delivered, failed) = (tally.delivered(), tally.failed());
    let seconds = took.as_secs_f64();
    if arguments.common.output == Format::Json {
        return print_json(&Report {
            topic: &arguments.topic,
            delivered,
            failed,
            maybe_written: tally.maybe_written(),
            bytes: tally.bytes(),
            seconds,
        });
    }
    if arguments.quiet && failed == 0 {
        return Ok(());
    }
    let topic = &arguments.topic;
    let bytes = show_bytes(tally.bytes());
    eprintln!(
        "{delivered} records ({bytes}) delivered to {topic} in {seconds:.1} s, {failed} failed"
    );
    if tally.maybe_written() > 0 {
        let count = tally.maybe_written();
        eprintln!("  {count} of those that failed may have been written all the same");
    }
    Ok(())
}

//! `ottla produce`: sends input lines as records and reports their delivery.

pub(crate) mod deliveries;
mod encode;
pub(crate) mod feed;
pub(crate) mod input;
mod record;
pub(crate) mod sink;

use std::{io::IsTerminal as _, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use futures::FutureExt as _;
use ottla_client::{
    BatchSize, ErrorCode, ProducerConfig, SendError, TopicError, TransactionConfig,
};
use tokio::{sync::mpsc, time::Instant};

use self::{
    deliveries::DeliveryStats,
    encode::Encoding,
    feed::Feed,
    input::{Mark, Unit},
    record::LineParser,
    sink::Sink,
};
use crate::{
    arguments::{Common, EXIT_CODES, Format},
    batching::{AcksArgument, Batching},
    failure::{Exit, Failure, Outcome},
    items::parse_pair,
    output::print_json,
    progress::{Progress, Total},
    session::{Session, client_config},
    signals::Signals,
    text::{counted, parse_separator, show_bytes},
    time::parse_duration,
    topic::named_topics,
};

const EXAMPLES: &str = "\
Examples:
  seq 1000 | ottla produce orders
  ottla produce orders --key-separator : <<< '42:a value with a key'
  ottla produce orders --header source=import --compression zstd lines.txt more.txt
  ottla produce orders --key o-4 --input file order.json
      send the file as one record
  ottla produce orders --input json <<< '{\"key\":\"k\",\"value\":\"v\",\"headers\":{\"h\":\"x\"}}'
  ottla consume orders -o json --from-beginning --until-end | ottla produce copy --input json
  ottla produce orders --value-schema orders-value <<< '{\"id\":1}'
  ottla produce orders --transactional-id import-1 lines.txt
      read_committed consumers receive either all lines or none

JSON input has one object per line: key, value (or key_base64, value_base64), headers, partition, \
timestamp (milliseconds since 1970, or a date with a time). A string stands for its contents, \
and other JSON is sent exactly as it is written. A null value is a tombstone. A value with \
value_schema, as `consume --decode -o json` prints it, is encoded with that schema.

Exit code 1 if any record was not acknowledged; 130 after an interrupt.";

/// Default maximum record size, matching the client and broker defaults.
const RECORD_BYTES_MAX: usize = 1 << 20;

/// Arguments of `ottla produce`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct ProduceArguments {
    #[command(flatten)]
    common: Common,
    /// Topic to produce to
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Files to read instead of standard input; `-` is standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Format of the input
    #[arg(long, short = 'i', value_enum, default_value_t = Input::Value)]
    input: Input,
    /// Split each line into key and value at the first occurrence of this text; `\t` is a tab
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = parse_separator)]
    key_separator: Option<String>,
    /// Use this key for every record
    #[arg(long, short = 'k', conflicts_with = "key_separator")]
    key: Option<String>,
    /// Add this header to every record (repeatable)
    #[arg(long = "header", short = 'H', value_name = "KEY=VALUE", value_parser = parse_pair)]
    headers: Vec<(String, String)>,
    /// Send every record to this partition (default: by key hash, or spread if there is no key)
    #[arg(long, short = 'p', value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Ignore the partition field of JSON input
    #[arg(long)]
    repartition: bool,
    /// Decode keys and values from base64
    #[arg(long)]
    base64: bool,
    /// Treat a key or value equal to this text as null
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Keep a carriage return at the end of a line, and a byte-order mark, because they are data
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    encoding: Encoding,
    #[command(flatten)]
    batching: Batching,
    /// Uncompressed batch size at which a batch is sent immediately (default: 16384; with
    /// `--acks all`, up to 1000000 while records wait)
    #[arg(long, value_name = "BYTES")]
    batch_bytes: Option<usize>,
    /// Maximum record size
    #[arg(long, value_name = "BYTES", default_value_t = RECORD_BYTES_MAX)]
    max_record_bytes: usize,
    /// Time for which a partition may acknowledge none of its waiting records, including retries;
    /// the command stops at the first such failure (default: 2m, or --timeout if that is below 30s)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    delivery_timeout: Option<Duration>,
    /// Send all input in one transaction, which is aborted on any error or interrupt
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Time after which the coordinator aborts the transaction
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration, requires = "transactional_id")]
    transaction_timeout: Duration,
    /// Do not print progress or a summary
    #[arg(long, short = 'q')]
    quiet: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Input {
    /// Each line is a value, or a key and a value with --key-separator
    Value,
    /// Each line is a JSON object
    Json,
    /// Each file, or all of standard input, is one value
    File,
}

impl Input {
    const fn unit(self) -> Unit {
        match self {
            Input::Value | Input::Json => Unit::Line,
            Input::File => Unit::File,
        }
    }
}

impl ProduceArguments {
    fn mark(&self) -> Mark {
        let is_text = self.input != Input::File || self.base64 || self.encoding.reads_json();
        if is_text && !self.raw {
            Mark::Encoding
        } else {
            Mark::Data
        }
    }

    fn delivery_timeout(&self) -> Duration {
        let lowered = Some(self.common.connection.timeout).filter(|timeout| timeout.as_secs() < 30);
        self.delivery_timeout
            .or(lowered)
            .unwrap_or(Duration::from_secs(120))
    }
}

pub(crate) async fn run(arguments: ProduceArguments) -> Outcome {
    // The check runs beside the producer, which creates no topic, and explains its failures better.
    let checked = check_topic(&arguments).boxed_local().shared();
    if arguments.transactional_id.is_some() {
        checked.clone().await?; // A typo must not fence another producer.
    }
    let encoders = arguments
        .encoding
        .load(&arguments.common.connection)
        .await?;
    let mut parser = LineParser::new(&arguments, encoders)?;
    let mut input = input::start(
        &arguments.files,
        arguments.input.unit(),
        arguments.mark(),
        arguments.max_record_bytes,
    )?;
    let transaction = arguments
        .transactional_id
        .as_ref()
        .map(|id| TransactionConfig {
            timeout: arguments.transaction_timeout,
            ..TransactionConfig::new(id)
        });
    let mut sink = Sink::open(producer_config(&arguments)?, transaction).await?;
    let mut signals = Signals::new()?;
    let began = Instant::now();
    let (accepted, mut deliveries) = Feed::channel();
    let total = input.size_bytes.map_or(Total::UnknownBytes, Total::Bytes);
    let is_typed = input.size_bytes.is_none() && std::io::stdin().is_terminal();
    let progress = Progress::new(total, arguments.quiet || is_typed);
    let stats = DeliveryStats::default();
    let feeding = async {
        let feed = Feed::new(&mut sink, &stats, accepted, send_failure);
        let sending = async {
            let sent = send_all(feed, &mut parser, &mut input.lines, &progress).await;
            checked.clone().await.and(sent)
        };
        let fed = tokio::select! {
            () = stats.timed_out() => Err(Failure::failed("the rest of the input was not sent")),
            Err(failure) = checked.clone() => Err(failure),
            fed = sending => fed,
            () = signals.next() => Err(Failure::new(
                Exit::Interrupted,
                "interrupted: only the input read so far was sent",
            )),
        };
        let finished = tokio::select! {
            finished = sink.finish(fed, &stats) => finished,
            () = signals.next() => Err(Failure::new(
                Exit::Interrupted,
                "interrupted twice: some records were not delivered",
            )),
        };
        sink.close().await;
        finished
    };
    let counting = deliveries::count(&mut deliveries, &stats);
    let (fed, ()) = tokio::join!(feeding, counting);
    drop(progress);
    if let Some(Err(failure)) = checked.peek()
        && stats.delivered() + stats.failed() == 0
    {
        return Err(failure.clone());
    }
    report(&arguments, &stats, began.elapsed())?;
    stats.outcome(fed)
}

/// Checks that the topic exists, so that a typo does not auto-create one.
async fn check_topic(arguments: &ProduceArguments) -> Outcome {
    let mut common = arguments.common.clone();
    let limit = arguments.delivery_timeout().max(Duration::from_secs(1));
    common.connection.timeout = common.connection.timeout.min(limit);
    let session = Session::open(&common).await?;
    let found = named_topics(&session, &[&arguments.topic]).await;
    session.admin.close().await;
    found.map(drop).map_err(|failure| match failure.exit {
        Exit::NotFound => failure.hint(format!(
            "`ottla topic create {}` creates it",
            arguments.topic
        )),
        _ => failure,
    })
}

/// Converts input lines to records and sends them. A parse error stops the command, because the
/// remaining lines are probably malformed too.
async fn send_all(
    mut feed: Feed<'_>,
    parser: &mut LineParser,
    chunks: &mut mpsc::Receiver<input::Chunk>,
    progress: &Progress,
) -> Outcome {
    while let Some(chunk) = chunks.recv().await {
        let chunk = chunk?;
        for (line, index) in chunk.iter().zip(0..) {
            let record = match line {
                Ok(line) if parser.skips(&line) => continue,
                Ok(line) => parser
                    .record(&line)
                    .await
                    .map_err(|reason| feed.malformed(&chunk.start.after(index), &reason)),
                Err(failure) => Err(failure),
            };
            match record.map(|record| feed.push(index, record)) {
                Ok(false) => {}
                Ok(true) => feed.send(&chunk.start).await?,
                Err(failure) => return feed.send(&chunk.start).await.and(Err(failure)),
            }
        }
        feed.send(&chunk.start).await?;
        progress.advance(chunk.bytes_read, || feed.summary());
    }
    Ok(())
}

pub(crate) fn send_failure(error: &SendError) -> Failure {
    let failure = Failure::failed(error.to_string());
    match error {
        SendError::Topic {
            error: TopicError::Rejected(ErrorCode::UnknownTopicOrPartition),
            ..
        } => Failure::not_found(error.to_string()),
        SendError::NoSuchPartition(_) => Failure::not_found(error.to_string())
            .hint("`ottla topic describe` shows the partitions; with `--input json`, --repartition ignores those of the input"),
        SendError::BufferFull => {
            failure.hint("the send buffer is not draining: check `ottla cluster health`")
        }
        SendError::TooLarge { .. } => Failure::failed(format!(
            "{error}: --max-record-bytes raises it, and the topic's max.message.bytes must allow it"
        )),
        SendError::Topic { .. } | SendError::Closed => failure,
    }
}

fn producer_config(arguments: &ProduceArguments) -> Outcome<ProducerConfig> {
    let client = client_config(&arguments.common.connection)?;
    let mut config = arguments.batching.config(client);
    config.batch_size = arguments
        .batch_bytes
        .map(BatchSize::Fixed)
        .unwrap_or_default();
    config.request_bytes_max = arguments.max_record_bytes;
    config.buffer_bytes = config.buffer_bytes.max(2 * arguments.max_record_bytes);
    config.delivery_timeout = arguments.delivery_timeout();
    config.block_max = arguments.delivery_timeout();
    config.create_missing_topics = false;
    Ok(config)
}

#[derive(serde::Serialize)]
struct Report<'a> {
    topic: &'a str,
    delivered: u64,
    failed: u64,
    /// Number of failed records that may nevertheless have been written.
    maybe_written: u64,
    bytes: u64,
    seconds: f64,
}

fn report(arguments: &ProduceArguments, stats: &DeliveryStats, elapsed: Duration) -> Outcome {
    let delivered = stats.delivered();
    let failed = stats.failed();
    let seconds = elapsed.as_secs_f64();
    if arguments.common.output == Format::Json {
        return print_json(&Report {
            topic: &arguments.topic,
            delivered,
            failed,
            maybe_written: stats.maybe_written(),
            bytes: stats.bytes(),
            seconds,
        });
    }
    if arguments.quiet && failed == 0 {
        return Ok(());
    }
    let topic = &arguments.topic;
    let bytes = show_bytes(stats.bytes());
    let records = counted(delivered, "record");
    let done = match arguments.batching.acks {
        AcksArgument::None => "sent without confirmation",
        AcksArgument::Leader | AcksArgument::All => "delivered",
    };
    eprintln!("{records} ({bytes}) {done} to {topic} in {seconds:.1} s, {failed} failed");
    if stats.maybe_written() > 0 {
        let count = stats.maybe_written();
        eprintln!("  {count} of the failed records may still have been written");
    }
    Ok(())
}

//! `ottla consume`: prints records, starting at a given position or at a group's committed offsets.

mod format;
mod last;
mod start;
mod template;

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};

use clap::{Args, ValueEnum};
use ottla_client::{Consumer, ConsumerConfig, IsolationLevel, OffsetSpec, Polled};
use ottla_record_text::Part;
use tokio::time::Instant;

use self::{
    format::RecordFormat,
    last::LastRecords,
    start::{Plan, expand_patterns, plan},
    template::Template,
};
use crate::{
    arguments::{Connection, EXIT_CODES, Format},
    decode::Schemas,
    failure::{Exit, Failure, Outcome},
    filter::{FilterArguments, Moment, Selector, Unjudged, borrowed},
    items::parse_partition,
    reader::{Reader, failure, gaps::report_unstable, scan::Ranges, stall::StallTimer},
    registry::{Registry, RegistryUrls},
    session::{Session, client_config},
    signals::Signals,
    text::parse_separator,
    time::parse_duration,
};

const EXAMPLES: &str = "\
Examples:
  ottla consume orders
      print new records until Ctrl-C
  ottla consume orders --from-beginning --until-end
  ottla consume orders --last 10 --until-end -o key-value --key-separator ': '
  ottla consume orders --since 2h --until 1h -o json
  ottla consume orders --last 5 --key 17 --field 'amount>800' --until-end
      the last five records that match
  ottla consume orders -o embedded-json | jq .value.amount
  ottla consume 'orders-*' -f '%D %t %p %o %k %s\\n'
  ottla consume orders --decode
  ottla consume orders --partition 0 --offset 1000 -n 1
  ottla consume orders payments --group billing
      consume as a member of a group, and commit the printed records

Only committed records are printed. --until implies --until-end, and --from-beginning if no start \
is given. The exit code is also 0 after Ctrl-C or when the output pipe is closed.";

const POLL_RECORDS_MAX: usize = 500;
/// The size of a pipe's buffer.
const OUTPUT_BYTES: usize = 64 << 10;

/// Arguments of `ottla consume`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
#[command(group = clap::ArgGroup::new("from"))]
pub struct ConsumeArguments {
    #[command(flatten)]
    connection: Connection,
    /// Topics to consume: names, or globs ('orders-*') or '/regex/' that are matched once, at
    /// startup
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Start at the earliest offset; with --group, only for partitions without a committed offset
    #[arg(long, group = "from")]
    from_beginning: bool,
    /// Start at this offset in each partition
    #[arg(long, value_name = "OFFSET", group = "from", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// Print records from this time on, given as a timestamp or as an age such as `2h`
    #[arg(long, value_name = "TIME", group = "from")]
    since: Option<Moment>,
    /// Start with the last N matching records of all partitions together, oldest first
    #[arg(long, value_name = "N", group = "from", value_parser = clap::value_parser!(u32).range(1..))]
    last: Option<u32>,
    /// Consume only these partitions
    #[arg(long, short = 'p', value_name = "N", value_delimiter = ',', value_parser = parse_partition)]
    partition: Vec<i32>,
    /// Join this consumer group, resume from its offsets and commit the printed records
    // A group would also commit the records that a filter leaves out.
    #[arg(
        long,
        short = 'g',
        value_name = "GROUP",
        conflicts_with_all = ["partition", "offset", "since", "last", "filters"]
    )]
    group: Option<String>,
    /// Do not commit offsets
    #[arg(long, requires = "group")]
    no_commit: bool,
    /// Exit after this many records
    #[arg(long, short = 'n', value_name = "N")]
    max_messages: Option<u64>,
    /// Exit on reaching the end offsets that the partitions had at startup
    #[arg(long, short = 'e')]
    until_end: bool,
    /// Exit when no record has arrived for this long
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    idle_timeout: Option<Duration>,
    /// Skip aborted transactions, and wait for open ones (the default)
    #[arg(long)]
    read_committed: bool,
    /// Also print the records of aborted and open transactions
    #[arg(long, conflicts_with = "read_committed")]
    read_uncommitted: bool,
    /// Read from replicas in this rack, if the brokers have a replica selector (client.rack)
    #[arg(long, value_name = "RACK")]
    rack: Option<String>,
    /// Output format of each record
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Value)]
    output: Output,
    /// Print each record by a template: %s value, %k key, %t topic, %p partition, %o offset,
    /// %T timestamp, %D date and time, %h headers, %S and %K sizes, `\n` newline
    #[arg(long, short = 'f', value_name = "TEMPLATE", conflicts_with_all = ["output", "key_separator", "record_separator"])]
    format: Option<Template>,
    /// Separator between key and value for `-o key-value` (default: `\t`, a tab)
    #[arg(long, short = 'k', value_name = "TEXT", value_parser = parse_separator)]
    key_separator: Option<String>,
    /// Separator after each record; `\n` is a newline, `\0` a zero byte
    #[arg(long, value_name = "TEXT", default_value = "\\n", value_parser = parse_separator)]
    record_separator: String,
    /// Text to print for a null key or value
    #[arg(long, value_name = "TEXT", default_value = "")]
    null: String,
    /// Encode keys, values and headers as base64
    #[arg(long)]
    base64: bool,
    /// Print Avro, Protobuf and JSON Schema records as JSON, using the schema registry
    #[arg(long, conflicts_with = "base64")]
    decode: bool,
    #[command(flatten)]
    filters: FilterArguments,
    #[command(flatten)]
    registry: RegistryUrls,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// The value
    Value,
    /// Key and value
    KeyValue,
    /// One JSON object per record, with all fields; readable by `produce --input json`
    Json,
    /// Like json, but a key or value that is a JSON object or array is not quoted
    EmbeddedJson,
}

impl ConsumeArguments {
    /// Sets the options that `--until` implies.
    fn apply_until(&mut self) {
        if self.filters.until.is_some() {
            self.until_end = true;
            self.from_beginning |= !self.has_start();
        }
    }

    const fn has_start(&self) -> bool {
        self.from_beginning || self.offset.is_some() || self.since.is_some() || self.last.is_some()
    }

    const fn isolation(&self) -> IsolationLevel {
        if self.read_uncommitted {
            IsolationLevel::ReadUncommitted
        } else {
            IsolationLevel::ReadCommitted
        }
    }

    fn selector(&self) -> Outcome<Selector> {
        let prints_key = self.output != Output::Value || self.format.is_some();
        let (printed, policy): (&[Part], _) = match (self.decode, prints_key) {
            (false, _) => (&[], Unjudged::Tolerate),
            (true, false) => (&[Part::Value], Unjudged::Skip),
            (true, true) => (&Part::BOTH, Unjudged::Skip),
        };
        let filter = self.filters.filter(self.since)?;
        let schemas = if self.decode || Part::BOTH.into_iter().any(|part| filter.reads(part)) {
            Schemas::of(Registry::new(&self.registry, &self.connection)?)
        } else {
            Schemas::File(BTreeMap::new())
        };
        Ok(Selector::new(filter, schemas, printed, policy))
    }

    fn reader(&self) -> Outcome<Reader> {
        let mut config = ConsumerConfig::new(client_config(&self.connection)?);
        config.group_id.clone_from(&self.group);
        config.rack.clone_from(&self.rack);
        config.isolation = self.isolation();
        config.poll_records_max = POLL_RECORDS_MAX;
        let start = if self.from_beginning {
            OffsetSpec::Earliest
        } else {
            OffsetSpec::Latest
        };
        Reader::reporting_gaps(config, self.group.is_some() && !self.no_commit, start)
    }
}

pub(crate) async fn run(mut arguments: ConsumeArguments) -> Outcome {
    if arguments.key_separator.is_some() && arguments.output != Output::KeyValue {
        let failure = Failure::usage("-k is --key-separator, which needs `-o key-value`");
        return Err(failure.hint("--key selects the records with one key"));
    }
    arguments.apply_until();
    let mut signals = Signals::new()?;
    let selector = arguments.selector()?;
    let session = Session::with_format(&arguments.connection, Format::Table).await?;
    arguments.topics = expand_patterns(&session, &arguments.topics).await?;
    let plan = plan(&session, &arguments).await?;
    session.admin.close().await;
    let mut reading = ConsumeLoop {
        format: RecordFormat::new(&arguments),
        selector,
        remaining: arguments.max_messages,
        last_record: Instant::now(),
        reader: arguments.reader()?,
        plan,
        arguments,
    };
    let read = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        read = reading.all() => read,
    };
    reading.selector.report_unjudged();
    let ended = tokio::select! {
        ended = reading.reader.end() => ended,
        // Another signal aborts the final offset commit.
        () = signals.next() => Err(Failure::already_reported(Exit::Interrupted)),
    };
    // A consume error takes precedence over an error of the final commit, unless it is only a
    // broken pipe.
    match read {
        Err(failure) if failure.exit == Exit::BrokenPipe => ended.and(Err(failure)),
        read => read.and(ended),
    }
}

async fn begin(consumer: &mut Consumer, arguments: &ConsumeArguments, plan: &Plan) -> Outcome {
    consumer.stop_at(plan.ends.clone());
    if arguments.group.is_some() {
        let topics = arguments.topics.iter().map(String::as_str);
        return consumer.subscribe(topics).await.map_err(failure);
    }
    consumer.assign(plan.begin.keys().cloned()).await;
    for (partition, offset) in &plan.begin {
        consumer.seek(partition, *offset).map_err(failure)?;
    }
    Ok(())
}

struct ConsumeLoop {
    arguments: ConsumeArguments,
    reader: Reader,
    plan: Plan,
    format: RecordFormat,
    selector: Selector,
    /// Records remaining until `--max-messages` is reached.
    remaining: Option<u64>,
    last_record: Instant,
}

impl ConsumeLoop {
    async fn all(&mut self) -> Outcome {
        if let Some(count) = self.arguments.last {
            self.print_last(count).await?;
        }
        begin(&mut self.reader.consumer, &self.arguments, &self.plan).await?;
        let mut bytes = Vec::new();
        let mut stall = StallTimer::start(self.arguments.connection.timeout);
        let mut announces_wait = io::stderr().is_terminal();
        if announces_wait && self.arguments.until_end && self.plan.starts_at_end {
            eprintln!("ottla: without a start, --until-end prints nothing: see --from-beginning");
        }
        while !self.is_done() {
            let polled = self.reader.poll().await?;
            self.print(&polled, &mut bytes).await?;
            let is_all_printed = self.remaining != Some(0);
            self.reader.finish_poll(&polled, is_all_printed).await?;
            if self.is_done() {
                break;
            }
            if self.arguments.until_end {
                stall.check(&self.reader.consumer)?;
            } else if announces_wait && let Some(message) = self.waiting_message() {
                eprintln!("ottla: {message}");
                announces_wait = false;
            }
        }
        if self.remaining != Some(0) {
            report_unstable(&self.unstable(), "--read-uncommitted reads past it");
        }
        Ok(())
    }

    /// Returns the offsets that open transactions hide from this command.
    fn unstable(&self) -> Ranges {
        let consumer = &self.reader.consumer;
        let hidden = consumer.assignment().into_iter().filter_map(|partition| {
            let offsets = if self.arguments.until_end {
                self.plan.unstable.get(&partition)?.clone()
            } else {
                consumer.last_stable_offset(&partition)?..consumer.high_watermark(&partition)?
            };
            let position = consumer.position(&partition).unwrap_or(offsets.start);
            let offsets = offsets.start.max(position)..offsets.end;
            (!offsets.is_empty()).then_some((partition, offsets))
        });
        hidden
            .filter(|_| !self.arguments.read_uncommitted)
            .collect()
    }

    async fn print_last(&mut self, count: u32) -> Outcome {
        let mut last = LastRecords {
            reader: &mut self.reader,
            selector: &mut self.selector,
            format: &self.format,
            timeout: self.arguments.connection.timeout,
        };
        let mut outputs = last.find(count, &self.plan.logs).await?;
        let mut out = io::BufWriter::with_capacity(OUTPUT_BYTES, io::stdout().lock());
        for output in outputs.oldest_first() {
            if self.remaining == Some(0) {
                break;
            }
            out.write_all(output)?;
            self.remaining = self.remaining.map(|remaining| remaining - 1);
        }
        out.flush()?;
        self.last_record = Instant::now();
        Ok(())
    }

    /// Returns what to tell the user if the consumer is at the end of all its partitions.
    fn waiting_message(&self) -> Option<String> {
        let consumer = &self.reader.consumer;
        let assigned = consumer.assignment();
        let mut older = 0;
        for partition in &assigned {
            let end = match self.arguments.isolation() {
                IsolationLevel::ReadCommitted => consumer.last_stable_offset(partition)?,
                IsolationLevel::ReadUncommitted => consumer.high_watermark(partition)?,
            };
            if consumer.position(partition)? < end {
                return None;
            }
            let start = self.plan.begin.get(partition).unwrap_or(&end);
            older += start - consumer.log_start_offset(partition).unwrap_or(*start);
        }
        // Offsets give only an upper bound, because of compaction and transaction markers.
        let advice = match older {
            _ if !self.unstable().is_empty() => {
                "; an open transaction hides some, see --read-uncommitted".to_owned()
            }
            1 if self.plan.starts_at_end => "; 1 is older, see --from-beginning".to_owned(),
            2.. if self.plan.starts_at_end => {
                format!("; up to {older} are older, see --from-beginning")
            }
            _ => String::new(),
        };
        (!assigned.is_empty()).then(|| format!("waiting for new records{advice}"))
    }

    fn is_done(&self) -> bool {
        if self.remaining == Some(0) {
            return true;
        }
        let idle = self.last_record.elapsed();
        if self.arguments.idle_timeout.is_some_and(|max| idle >= max) {
            return true;
        }
        if !self.arguments.until_end {
            return false;
        }
        let assigned = self.reader.consumer.assignment();
        let is_at_end = |partition| match self.plan.ends.get(partition) {
            Some(end) => {
                let consumer = &self.reader.consumer;
                // A committed offset beyond the log's end is not valid, which only a fetch reveals.
                let is_valid = |position| {
                    position == *end || consumer.high_watermark(partition) >= Some(position)
                };
                let position = consumer.position(partition);
                *end == 0 || position.is_some_and(|position| position >= *end && is_valid(position))
            }
            None => true, // The partition was created after the command started.
        };
        !assigned.is_empty() && assigned.iter().all(is_at_end)
    }

    /// Prints the matching records, and marks them as committable after the output has been
    /// flushed.
    async fn print(&mut self, polled: &Polled, bytes: &mut Vec<u8>) -> Outcome {
        if polled.records.is_empty() {
            return Ok(());
        }
        self.last_record = Instant::now();
        bytes.clear();
        let mut handled = 0;
        for consumed in &polled.records {
            if self.remaining == Some(0) {
                break;
            }
            let record = borrowed(consumed);
            if let Some(parts) = self.selector.select(&consumed.partition, &record).await? {
                self.format.write(consumed, &record, &parts, bytes);
                self.remaining = self.remaining.map(|remaining| remaining - 1);
            }
            handled += 1;
        }
        let mut out = io::stdout().lock();
        out.write_all(bytes)?;
        out.flush()?;
        self.reader.mark_printed(&polled.records[..handled]);
        Ok(())
    }
}

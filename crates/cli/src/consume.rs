//! `ottla consume`: records to standard output, from a place that is asked for or for a group.

mod format;
mod progress;
mod start;

use std::{io::Write as _, time::Duration};

use clap::{Args, ValueEnum};
use ottla_client::{
    Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, ErrorCode, IsolationLevel,
    OffsetReset, Polled, RebalanceEvent,
};
use tokio::time::Instant;

use self::{
    format::RecordFormat,
    progress::Printed,
    start::{Plan, plan},
};
use crate::{
    arguments::{Connection, EXIT_CODES, Format},
    failure::{Exit, Failure, Outcome},
    items::parse_partition,
    session::{Session, client_config},
    signals::Signals,
    text::parse_separator,
    time::{parse_duration, parse_moment_or_ago},
};

const EXAMPLES: &str = "\
Examples:
  ottla consume orders
      what comes from now on, until ctrl-c
  ottla consume orders --from-beginning --until-end
  ottla consume orders --last 10 --until-end -o key-value --key-separator ': '
  ottla consume orders --since 2h -o json
  ottla consume orders --partition 0 --offset 1000 -n 1
  ottla consume orders payments --group billing
      shares the partitions with the group's other members, and commits what was printed

Exit code 0 also after ctrl-c, and when whoever reads the output leaves.";

/// Longest wait of one poll: how late an idle timeout may be noticed.
const POLL: Duration = Duration::from_millis(200);
/// What was printed is committed this often.
const COMMIT_EVERY: Duration = Duration::from_secs(5);
/// Records of one poll.
const POLL_RECORDS_MAX: usize = 500;
/// Time to leave the group at the end.
const LEAVE: Duration = Duration::from_secs(5);

/// Reading.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
#[command(group = clap::ArgGroup::new("from"))]
pub struct ConsumeArguments {
    #[command(flatten)]
    connection: Connection,
    /// The topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// From the first record; with --group, where the group has no offset
    #[arg(long, group = "from")]
    from_beginning: bool,
    /// From this offset of each partition
    #[arg(long, value_name = "OFFSET", group = "from", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// From the first record of this time (or so long ago) or later
    #[arg(long, value_name = "TIME", group = "from", value_parser = parse_moment_or_ago)]
    since: Option<i64>,
    /// The last N offsets of each partition
    #[arg(long, value_name = "N", group = "from", value_parser = clap::value_parser!(i64).range(1..))]
    last: Option<i64>,
    /// Only these partitions
    #[arg(long, short = 'p', value_name = "N", value_delimiter = ',', value_parser = parse_partition)]
    partition: Vec<i32>,
    /// As a member of this group: its offsets are used, and committed as records are printed
    #[arg(
        long,
        short = 'g',
        value_name = "GROUP",
        conflicts_with_all = ["partition", "offset", "since", "last"]
    )]
    group: Option<String>,
    /// Commits nothing
    #[arg(long, requires = "group")]
    no_commit: bool,
    /// Ends after so many records
    #[arg(long, short = 'n', value_name = "N")]
    max_messages: Option<u64>,
    /// Ends where the partitions ended when it began
    #[arg(long, short = 'e')]
    until_end: bool,
    /// Ends when nothing has come for this long
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    idle_timeout: Option<Duration>,
    /// Only records of committed transactions
    #[arg(long)]
    read_committed: bool,
    /// What is printed of a record
    #[arg(long, short = 'o', value_enum, default_value_t = Output::Value)]
    output: Output,
    /// Between key and value; `\t` is a tab
    #[arg(long, short = 'k', value_name = "TEXT", default_value = "\\t", value_parser = parse_separator)]
    key_separator: String,
    /// After each record; `\n` is a line end, `\0` a zero byte
    #[arg(long, value_name = "TEXT", default_value = "\\n", value_parser = parse_separator)]
    record_separator: String,
    /// Stands for a key or value that is null
    #[arg(long, value_name = "TEXT", default_value = "")]
    null: String,
    /// Keys, values and headers as base64
    #[arg(long)]
    base64: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// The value
    Value,
    /// Key and value
    KeyValue,
    /// A JSON object a line, with all there is: `produce --input json` reads it
    Json,
}

impl ConsumeArguments {
    const fn isolation(&self) -> IsolationLevel {
        if self.read_committed {
            IsolationLevel::ReadCommitted
        } else {
            IsolationLevel::ReadUncommitted
        }
    }
}

pub(crate) async fn run(arguments: ConsumeArguments) -> Outcome {
    let mut signals = Signals::new()?;
    let session = Session::with_format(&arguments.connection, Format::Table).await?;
    let plan = plan(&session, &arguments).await?;
    session.admin.close().await;
    let mut consumer = Consumer::new(consumer_config(&arguments)?)
        .map_err(|error| Failure::usage(error.to_string()))?;
    begin(&mut consumer, &arguments, &plan).await?;
    let mut reading = Reading {
        format: RecordFormat::new(&arguments),
        printed: Printed::default(),
        left: arguments.max_messages,
        last_record: Instant::now(),
        next_commit: Instant::now() + COMMIT_EVERY,
        commits: arguments.group.is_some() && !arguments.no_commit,
        consumer,
        plan,
        arguments,
    };
    let read = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        read = reading.all() => read,
    };
    let ended = tokio::select! {
        ended = reading.end() => ended,
        // A second signal: nothing more is committed.
        () = signals.next() => Err(Failure::said(Exit::Interrupted)),
    };
    // Why the reading ended is told before what went wrong in the end.
    match read {
        Err(failure) if failure.exit == Exit::ReaderGone => ended.and(Err(failure)),
        read => read.and(ended),
    }
}

fn consumer_config(arguments: &ConsumeArguments) -> Outcome<ConsumerConfig> {
    let mut config = ConsumerConfig::new(client_config(&arguments.connection)?);
    config.group_id.clone_from(&arguments.group);
    config.isolation = arguments.isolation();
    // Only what has been printed counts as read.
    config.auto_commit = None;
    config.offset_reset = match (&arguments.group, arguments.from_beginning) {
        (Some(_), false) => OffsetReset::Latest,
        (Some(_), true) => OffsetReset::Earliest,
        // An offset that was asked for must exist; others may be overtaken by deletions.
        (None, _) if arguments.offset.is_some() => OffsetReset::None,
        (None, _) => OffsetReset::Earliest,
    };
    let max = arguments
        .max_messages
        .and_then(|max| usize::try_from(max).ok());
    config.poll_records_max = max.unwrap_or(POLL_RECORDS_MAX).clamp(1, POLL_RECORDS_MAX);
    Ok(config)
}

async fn begin(consumer: &mut Consumer, arguments: &ConsumeArguments, plan: &Plan) -> Outcome {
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

struct Reading {
    arguments: ConsumeArguments,
    consumer: Consumer,
    plan: Plan,
    format: RecordFormat,
    printed: Printed,
    /// How many more records are wanted.
    left: Option<u64>,
    last_record: Instant,
    next_commit: Instant,
    commits: bool,
}

impl Reading {
    async fn all(&mut self) -> Outcome {
        let mut bytes = Vec::new();
        while !self.is_done() {
            let polled = self.consumer.poll(POLL).await.map_err(failure)?;
            self.note_beginnings(&polled.records);
            self.print(&polled, &mut bytes)?;
            // With records left over, the positions are past what was printed.
            if self.commits && self.left != Some(0) {
                self.printed.skip_to(self.consumer.positions());
            }
            self.heed(&polled.events).await?;
            if Instant::now() >= self.next_commit {
                self.commit().await?;
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        if self.left == Some(0) {
            return true;
        }
        let idle = self.last_record.elapsed();
        if self.arguments.idle_timeout.is_some_and(|max| idle >= max) {
            return true;
        }
        if !self.arguments.until_end {
            return false;
        }
        let assigned = self.consumer.assignment();
        let is_at_end = |partition| match self.plan.ends.get(partition) {
            Some(end) => {
                let position = self.consumer.position(partition);
                *end == 0 || position.is_some_and(|position| position >= *end)
            }
            None => true, // It came later than the beginning.
        };
        !assigned.is_empty() && assigned.iter().all(is_at_end)
    }

    /// Where nothing was printed yet the group goes on from where this member began: whoever comes
    /// after it would begin at an end that has moved on.
    fn note_beginnings(&mut self, records: &[ConsumerRecord]) {
        if self.printed.lacks_beginnings()
            && self.printed.begin_at(records, self.consumer.positions())
        {
            self.next_commit = Instant::now();
        }
    }

    /// Prints records, and takes note of them once they are out.
    fn print(&mut self, polled: &Polled, bytes: &mut Vec<u8>) -> Outcome {
        let wanted = self.left.and_then(|left| usize::try_from(left).ok());
        let count = wanted.unwrap_or(usize::MAX).min(polled.records.len());
        let records: &[ConsumerRecord] = polled.records.get(..count).unwrap_or_default();
        if records.is_empty() {
            return Ok(());
        }
        self.last_record = Instant::now();
        bytes.clear();
        for record in records {
            self.format.write(record, bytes)?;
        }
        let mut out = std::io::stdout().lock();
        out.write_all(bytes)?;
        out.flush()?;
        for record in records {
            self.printed.record(record);
        }
        self.left = self.left.map(|left| left.saturating_sub(count as u64));
        Ok(())
    }

    async fn heed(&mut self, events: &[RebalanceEvent]) -> Outcome {
        for event in events {
            match event {
                RebalanceEvent::Assigned(partitions) => self.printed.begin_with(partitions),
                // Until the next poll they can be committed.
                RebalanceEvent::Revoked(partitions) => {
                    self.commit().await?;
                    self.printed.forget(partitions);
                }
                RebalanceEvent::Lost(partitions) => self.printed.forget(partitions),
            }
        }
        Ok(())
    }

    async fn commit(&mut self) -> Outcome {
        self.next_commit = Instant::now() + COMMIT_EVERY;
        let offsets = self.printed.uncommitted();
        if !self.commits || offsets.is_empty() {
            return Ok(());
        }
        match self.consumer.commit_offsets(&offsets).await {
            Ok(()) => {
                self.printed.committed();
                Ok(())
            }
            // Another member reads on from the last commit.
            Err(ConsumerError::NotAMember) => {
                eprintln!(
                    "ottla: no longer a member of the group: the last records were not committed"
                );
                self.printed.committed();
                Ok(())
            }
            Err(error) => Err(failure(error)),
        }
    }

    /// Commits what was printed and leaves.
    async fn end(mut self) -> Outcome {
        // A poll that was broken off has found positions, and handed out no records.
        self.note_beginnings(&[]);
        let committed = self.commit().await;
        self.consumer.close(LEAVE).await;
        committed
    }
}

fn failure(error: ConsumerError) -> Failure {
    let failure = Failure::failed(error.to_string());
    match &error {
        ConsumerError::OutOfRange { .. } | ConsumerError::NoOffset(_) => Failure {
            exit: Exit::NotFound,
            ..failure
        }
        .hint("`ottla topic offsets` shows which offsets exist"),
        ConsumerError::Refused {
            code: ErrorCode::UnknownTopicOrPartition,
            ..
        } => Failure {
            exit: Exit::NotFound,
            ..failure
        }
        .hint("`ottla topic list` shows what there is"),
        ConsumerError::Corrupt { partition, .. } => {
            let hint = format!(
                "--offset goes on behind it: `ottla consume {} --partition {} --offset N`",
                partition.topic, partition.partition
            );
            failure.hint(hint)
        }
        ConsumerError::Request(request) => Failure::from(request.clone()),
        _ => failure,
    }
}

//! `ottla topic replay`: sends the records of one topic to another, each exactly once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use ottla_client::{CommittedOffset, ConsumerRecord, TopicPartition, TransactionCause};
use ottla_replay::{
    CopyError, Job, Offsets, Place, Route, SourcedRecord, TRANSACTION_BYTES_MAX, Writer,
};
use serde_json::json;
use tokio::time::Instant;

use super::{
    select,
    transfer::{self, Counts, Extent, Selection, interrupted, resumable},
};
use crate::{
    arguments::{Connection, Format},
    batching::Compression,
    decode::Schemas,
    failure::{Exit, Failure, Outcome},
    filter::{Selector, borrowed},
    items::parse_pair,
    output::{Columns, print, print_json},
    pattern::Pattern,
    progress::{Progress, Total},
    reader::{
        gaps::{report_deleted, report_unstable},
        scan::{Ranges, Scan, offset_count},
    },
    registry::{Registry, RegistryUrls},
    session::Session,
    signals::Signals,
    text::{counted, one_line},
};

const EXAMPLES: &str = "\
Examples:
  ottla topic replay orders-dlq --dry-run
  ottla topic replay orders-dlq
      send the dead letters back to the partitions that they came from
  ottla topic replay orders-dlq --until 10m --drop-header attempts
      only those that are ten minutes old; a later run sends the others
  ottla topic replay orders --to orders-jpy --field currency=JPY

A replay remembers its place for each source, target and set of filters. Run it again, also after \
a crash, and it sends only the records that it has not sent yet. With other filters, it starts at \
the beginning.";

/// The longest time that records wait for their transaction.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ReplayArguments {
    /// The topic to read
    source: String,
    /// The topic to write (default: the one that each record's dead-letter headers name)
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Remove the headers with this name, glob or '/regex/' (repeatable)
    #[arg(long, value_name = "NAME")]
    drop_header: Vec<Pattern>,
    /// Set this header, in place of any with its name (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set_header: Vec<(String, String)>,
    /// Keep the headers that a framework has added to a dead letter
    #[arg(long)]
    keep_dead_letter_headers: bool,
    /// Count what would be sent, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Forget this replay's place and send nothing, so that its next run starts at the beginning
    #[arg(long, conflicts_with = "partition")]
    reset: bool,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value_t = Compression::None)]
    compression: Compression,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    registry: RegistryUrls,
}

pub(super) async fn run(
    session: &Session,
    connection: &Connection,
    arguments: &ReplayArguments,
) -> Outcome {
    let ReplayArguments {
        source, selection, ..
    } = arguments;
    let schemas = Schemas::of(Registry::new(&arguments.registry, connection)?);
    let selector = selection.selector(schemas)?;
    let conditions = selection.filters.conditions(selection.since)?;
    let place = Place::new(Job::Replay, source, arguments.to.as_deref(), &conditions);
    let partitions = selection.partitions(session, source).await?;
    if let Some(target) = arguments.to.as_deref().filter(|_| !arguments.reset) {
        select::named(session, &[target]).await?;
    }
    let (writer, offsets) = if arguments.dry_run {
        (None, place.read(&session.admin).await?)
    } else {
        let (writer, offsets) =
            transfer::writer(session, connection, &place, arguments.compression).await?;
        (Some(writer), offsets)
    };
    if arguments.reset {
        return reset(session, &place, writer, &offsets).await;
    }
    let mut replay = Replay {
        session,
        arguments,
        selector,
        writer,
        partition_counts: BTreeMap::new(),
        batch: Vec::new(),
        batch_bytes: 0,
        sent: Counts::default(),
        skipped: Skipped {
            is_allowed: selection.skip_invalid,
            count: 0,
        },
        postponed: BTreeSet::new(),
        read: Ranges::new(),
    };
    let outcome = replay.run(connection, &partitions, &offsets).await;
    if let Some(writer) = replay.writer.take() {
        writer.close().await;
    }
    replay.report(&place, offsets.is_empty(), outcome.is_ok())?;
    outcome.map_err(|failure| {
        if arguments.dry_run {
            failure
        } else {
            resumable(failure)
        }
    })
}

async fn reset(session: &Session, place: &Place, writer: Option<Writer>, old: &Offsets) -> Outcome {
    let is_dry_run = writer.is_none();
    if let Some(mut writer) = writer {
        let deleted = writer.reset(&session.admin).await;
        writer.close().await;
        deleted?;
    }
    if old.is_empty() {
        return Err(Failure::not_found(
            "no replay with this source, target and filters has a place",
        )
        .hint("`ottla group list` shows the places, as groups that start with ottla-replay-"));
    }
    if session.format == Format::Json {
        let rows = old
            .iter()
            .map(|(key, old)| json!({"partition": key.partition, "offset": old.offset}));
        let rows = Vec::from_iter(rows);
        return print_json(
            &json!({"place": place.as_str(), "dry_run": is_dry_run, "old_offsets": rows}),
        );
    }
    let mut table = Columns::new(&["TOPIC", "PARTITION", "OLD-OFFSET"]);
    for (key, old) in old {
        table.row([
            key.topic.to_string(),
            key.partition.to_string(),
            old.offset.to_string(),
        ]);
    }
    let done = if is_dry_run { "would be" } else { "was" };
    print(&format!(
        "{}{place} {done} reset: its next run starts at the beginning\n",
        table.text()
    ))
}

struct Replay<'a> {
    session: &'a Session,
    arguments: &'a ReplayArguments,
    selector: Selector,
    /// `None` in a dry run.
    writer: Option<Writer>,
    /// The number of partitions of each target so far; `None` if it does not exist.
    partition_counts: BTreeMap<Arc<str>, Option<usize>>,
    /// The copies for the next transaction.
    batch: Vec<SourcedRecord>,
    batch_bytes: usize,
    sent: Counts,
    skipped: Skipped,
    /// The partitions that end at a record which is too new for `--until`.
    postponed: BTreeSet<TopicPartition>,
    /// The offsets that this run has passed and committed.
    read: Ranges,
}

impl Replay<'_> {
    async fn run(
        &mut self,
        connection: &Connection,
        partitions: &[TopicPartition],
        place: &Offsets,
    ) -> Outcome {
        let mut signals = Signals::new()?;
        let mut extent =
            Extent::of(self.session, partitions, self.arguments.selection.since).await?;
        resume(&mut extent, place)?;
        let starts = extent.ranges.iter();
        self.read = starts
            .map(|(key, range)| (key.clone(), range.start..range.start))
            .collect();
        let total = offset_count(&extent.ranges);
        let progress = Progress::new(Total::Offsets(total), false);
        let mut reader = transfer::reader(connection)?;
        let mut scan = Scan::start(&mut reader, extent.ranges, connection.timeout).await?;
        let mut commit_at = Instant::now() + COMMIT_INTERVAL;
        let outcome = loop {
            let next = tokio::select! {
                biased;
                () = signals.next() => Err(interrupted()),
                next = scan.next() => next,
            };
            let copied = match next {
                Ok(Some(records)) => self.copy_all(&records, &mut scan).await,
                Ok(None) => break Ok(()),
                Err(failure) => Err(failure),
            };
            if copied.is_err() {
                break copied;
            }
            if self.batch_bytes >= TRANSACTION_BYTES_MAX || Instant::now() >= commit_at {
                self.commit(&scan).await?;
                commit_at = Instant::now() + COMMIT_INTERVAL;
            }
            let read = total - scan.unread_offsets();
            progress.advance(read, || counted(self.sent.total(), "record"));
        };
        // The records before a failure are sent all the same.
        self.commit(&scan).await?;
        drop(progress);
        report_unstable(&extent.unstable, "a later run goes on from there");
        outcome
    }

    /// Adds the copies of `records` to the batch. The scan ends before each record that is not
    /// handled, so that the place never passes one.
    async fn copy_all(&mut self, records: &[ConsumerRecord], scan: &mut Scan<'_>) -> Outcome {
        // Unlike a timestamp, an age will cover a newer record on a later run.
        let until = self.arguments.selection.filters.until;
        let newest = until
            .filter(|until| until.age.is_some())
            .map_or(i64::MAX, |until| until.millis);
        let mut outcome = Ok(());
        for record in records {
            if outcome.is_ok() && record.timestamp > newest {
                self.postponed.insert(record.partition.clone());
            }
            if outcome.is_ok() && !self.postponed.contains(&record.partition) {
                outcome = self.copy(record).await;
                if outcome.is_ok() {
                    continue;
                }
            }
            scan.end_before(record);
        }
        outcome
    }

    async fn copy(&mut self, consumed: &ConsumerRecord) -> Outcome {
        let arguments = self.arguments;
        let partition = &consumed.partition;
        let record = borrowed(consumed);
        if self.selector.select(partition, &record).await?.is_none() {
            return Ok(());
        }
        let route = Route {
            source: &arguments.source,
            target: arguments.to.as_deref(),
            keeps_dead_letter_headers: arguments.keep_dead_letter_headers,
        };
        let copy = match route.copy(partition.partition, &record) {
            Ok(copy) => match (self.partition_count(&copy.topic).await?, copy.partition) {
                (None, _) => Err(format!("there is no topic {}", copy.topic)),
                (Some(count), Some(number))
                    if !usize::try_from(number).is_ok_and(|n| n < count) =>
                {
                    Err(format!("{} has no partition {number}", copy.topic))
                }
                (Some(_), _) => Ok(copy),
            },
            Err(error @ (CopyError::NoOrigin | CopyError::InternalOrigin(_))) => {
                Err(format!("{error}; --to names a target"))
            }
            Err(error) => Err(error.to_string()),
        };
        let mut copy = match copy {
            Ok(copy) => copy,
            Err(reason) => return self.skipped.add(partition, consumed.offset, &reason),
        };
        copy.headers.retain(|(name, _)| {
            !arguments
                .drop_header
                .iter()
                .any(|pattern| pattern.matches(name))
                && !arguments.set_header.iter().any(|(set, _)| set == name)
        });
        let set = arguments.set_header.iter().cloned();
        copy.headers
            .extend(set.map(|(name, value)| (name, Some(Bytes::from(value)))));
        self.batch_bytes += copy.size_bytes();
        self.batch.push(SourcedRecord {
            source: partition.clone(),
            offset: consumed.offset,
            record: copy,
        });
        Ok(())
    }

    async fn partition_count(&mut self, topic: &Arc<str>) -> Outcome<Option<usize>> {
        if let Some(count) = self.partition_counts.get(topic) {
            return Ok(*count);
        }
        let count = match select::named(self.session, &[topic]).await {
            Ok(topics) => topics.get(topic).map(|topic| topic.partitions.len()),
            Err(failure) if failure.exit == Exit::NotFound => None,
            Err(failure) => return Err(failure),
        };
        self.partition_counts.insert(Arc::clone(topic), count);
        Ok(count)
    }

    /// Sends the batch, and moves the place to where the scan is.
    async fn commit(&mut self, scan: &Scan<'_>) -> Outcome {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let moved = scan
            .positions()
            .filter(|(key, offset)| self.read[*key].end != *offset);
        let moved = Offsets::from_iter(
            moved.map(|(key, offset)| (key.clone(), CommittedOffset::new(offset))),
        );
        let mut on_result = |copy: &SourcedRecord, result: Result<(), &TransactionCause>| {
            let SourcedRecord {
                source,
                offset,
                record,
            } = copy;
            if let Err(cause) = result {
                return self
                    .skipped
                    .add(source, *offset, &format!("{}: {cause}", record.topic));
            }
            self.sent.add(&record.topic, record.partition, 1);
            if let Some(range) = self.read.get_mut(source) {
                range.end = offset + 1;
            }
            Ok(())
        };
        match &mut self.writer {
            Some(_) if moved.is_empty() => {}
            Some(writer) => writer.replay(&batch, moved.clone(), on_result).await?,
            None => batch.iter().try_for_each(|copy| on_result(copy, Ok(())))?,
        }
        for (partition, place) in moved {
            self.read
                .entry(partition)
                .and_modify(|range| range.end = place.offset);
        }
        Ok(())
    }

    fn report(&self, place: &Place, is_new: bool, is_complete: bool) -> Outcome {
        if self.skipped.count > 0 {
            eprintln!(
                "ottla: left out {} that cannot be sent",
                counted(self.skipped.count, "record")
            );
        }
        let skipped = self.skipped.count + self.selector.report_unjudged();
        if skipped > 0 && !self.arguments.dry_run {
            eprintln!("  the place has passed them, so later runs leave them out too");
        }
        if !self.postponed.is_empty() {
            let partitions = counted(self.postponed.len(), "partition");
            eprintln!(
                "ottla: {partitions} of the source: records that are newer than --until wait for a later run"
            );
        }
        let ReplayArguments {
            source, dry_run, ..
        } = self.arguments;
        if self.session.format == Format::Json {
            let read = self.read.iter().map(|(key, range)| {
                json!({"partition": key.partition, "from": range.start, "next": range.end})
            });
            return print_json(&json!({
                "source": source,
                "place": place.as_str(),
                "dry_run": dry_run,
                "complete": is_complete,
                "records": self.sent.total(),
                "skipped": skipped,
                "read": Vec::from_iter(read),
                "partitions": self.sent.rows(),
            }));
        }
        self.sent.print()?;
        let done = if *dry_run { "would replay" } else { "replayed" };
        let records = counted(self.sent.total(), "record");
        let start = if is_new {
            format!("from the beginning, with the new place {place}")
        } else {
            format!("after those of earlier runs; --reset forgets their place {place}")
        };
        print(&format!("{done} {records} of {source}, {start}\n"))
    }
}

/// The matching records that cannot be sent.
struct Skipped {
    is_allowed: bool,
    count: u64,
}

impl Skipped {
    /// Leaves out a record, or fails without `--skip-invalid`.
    fn add(&mut self, partition: &TopicPartition, offset: i64, reason: &str) -> Outcome {
        let message = one_line(&format!(
            "{partition} offset {offset} cannot be sent: {reason}"
        ));
        if !self.is_allowed {
            let hint = "correct that, or pass --skip-invalid to leave out such records for good";
            return Err(Failure::failed(message).hint(hint));
        }
        eprintln!("ottla: {message}");
        self.count += 1;
        Ok(())
    }
}

/// Starts each partition at its place, and says which offsets after that place have been deleted.
fn resume(extent: &mut Extent, place: &Offsets) -> Outcome {
    for (partition, range) in &mut extent.ranges {
        let Some(offset) = place.get(partition).map(|place| place.offset) else {
            continue;
        };
        if offset > range.end {
            return Err(Failure::failed(format!(
                "the replay's place in {partition} is offset {offset}, but the log ends at {}",
                range.end
            ))
            .hint("the log was truncated or restored. --reset starts at the beginning"));
        }
        if offset < range.start && extent.log_starts.get(partition) == Some(&range.start) {
            report_deleted(partition, &(offset..range.start));
        }
        range.start = range.start.max(offset);
    }
    Ok(())
}

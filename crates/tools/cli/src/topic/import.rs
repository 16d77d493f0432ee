//! `ottla topic import`: creates a topic from the file of `topic export`.
//!
//! # Invariants
//! * Nothing is changed before the whole file has passed its checks.
//! * Each transaction stores how many of the file's records are done, and where the topic's
//!   partitions then ended. So a later run repeats none, and sees what others have written since.

mod records;
mod schemas;
mod target;

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use clap::Args;
use futures::FutureExt as _;
use ottla_client::{CommittedOffset, IsolationLevel, OffsetSpec, TopicPartition};
use ottla_replay::{Job, Offsets, Place, TRANSACTION_BYTES_MAX, Writer};
use ottla_types::validate_topic_name;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::{
    records::Records,
    schemas::{ParsedSchemas, Registered, Renumbering},
    target::{Deferred, Survey, Target},
};
use super::{
    archive::{Archive, Configs},
    select::unknown_topic,
    transfer::{self, Counts, Extent, Selection, interrupted, query_offsets, resumable},
};
use crate::{
    arguments::{Connection, Format},
    batching::Compression,
    clock::wall_clock_ms,
    failure::{Failure, Outcome},
    items::{parse_config, unique_pairs},
    output::{Columns, print, print_json},
    progress::{Progress, Total},
    reader::scan::{Scan, offset_count},
    registry::{Registry, RegistryUrls},
    session::Session,
    signals::Signals,
    text::{counted, one_line},
};

const EXAMPLES: &str = "\
Examples:
  ottla topic import orders.jsonl
  ottla topic import orders.jsonl --to orders-copy --config retention.ms=-1
  ottla topic import orders.jsonl --key o-7

After an interruption, run the same command again. It repeats no record.";

/// The progress bar moves after this many records.
const RECORDS_PER_STEP: u64 = 1000;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ImportArguments {
    /// The file of `topic export`
    file: PathBuf,
    /// The topic's name (default: the name in the file)
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Give a new topic this config instead of the file's (repeatable)
    #[arg(long, short = 'c', value_name = "KEY=VALUE", value_parser = parse_config)]
    config: Vec<(String, String)>,
    /// Import into a topic that has other records
    #[arg(long)]
    append: bool,
    /// Import records that the topic's retention will delete at once
    #[arg(long)]
    allow_expiry: bool,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value_t = Compression::None)]
    compression: Compression,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    registry: RegistryUrls,
}

/// How far an import has got. It is the metadata of each of the place's offsets.
#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    /// The number of the file's records that are done, selected or not.
    records: u64,
    #[serde(default, skip_serializing_if = "Deferred::is_empty")]
    deferred: Deferred,
}

impl State {
    fn of(offsets: &Offsets) -> Option<State> {
        serde_json::from_str(&offsets.values().next()?.metadata).ok()
    }
}

pub(super) async fn run(
    session: &Session,
    connection: &Connection,
    arguments: &ImportArguments,
) -> Outcome {
    let overrides = unique_pairs(&arguments.config)?;
    let (archive, size_bytes) = open(&arguments.file)?;
    let topic = arguments.to.as_ref().unwrap_or(&archive.header.topic);
    validate_topic_name(topic)
        .map_err(|error| Failure::usage(one_line(&format!("{topic}: {error}"))))?;
    if arguments.to.is_none() && topic.starts_with('_') {
        return Err(
            Failure::usage(format!("the file is of the internal topic {topic}"))
                .hint("name the target with --to"),
        );
    }
    let partitions = 0..archive.header.partitions;
    if let Some(number) = arguments
        .selection
        .partition
        .iter()
        .find(|n| !partitions.contains(n))
    {
        return Err(Failure::not_found(format!(
            "the file has no partition {number}"
        )));
    }
    let import = Import {
        session,
        connection,
        arguments,
        target: Target::plan(session, topic, &archive.header, &overrides).await?,
        schemas: schemas::parse(&archive),
        archive: &archive,
        size_bytes,
        topic,
        overrides,
    };
    import.run().await
}

/// Opens a file and checks it for damage. Also returns its size.
fn open(path: &Path) -> Outcome<(Archive, u64)> {
    let metadata = path.metadata();
    if path == Path::new("-") || metadata.as_ref().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(
            Failure::usage(format!("{} is not a regular file", path.display())).hint(
                "an import checks the whole file before it changes anything, so save it first",
            ),
        );
    }
    let failed = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            Failure::not_found(error.to_string()).context(path.display())
        }
        _ => Failure::from(error).context(path.display()),
    };
    let size_bytes = metadata.map_err(failed)?.len();
    let progress = Progress::new(Total::Bytes(size_bytes), false);
    let advance = |bytes| progress.advance(bytes, || "checking the file".to_owned());
    let archive = Archive::open(path, File::open(path).map_err(failed)?, &advance)?;
    Ok((archive, size_bytes))
}

struct Import<'a> {
    session: &'a Session,
    connection: &'a Connection,
    arguments: &'a ImportArguments,
    archive: &'a Archive,
    size_bytes: u64,
    schemas: ParsedSchemas,
    topic: &'a str,
    target: Target,
    overrides: Configs,
}

/// What one run has done.
#[derive(Default)]
struct Summary {
    registered: Vec<Registered>,
    counts: Counts,
    /// The number of the file's records that earlier runs had handled.
    done_before: u64,
    unjudged: u64,
    notes: Vec<String>,
}

impl Import<'_> {
    async fn run(&self) -> Outcome {
        let now_ms = wall_clock_ms();
        let mut opened = None;
        if self.target.exists() {
            let mut job = self.open_place(Deferred::new()).await?;
            let extent = Extent::of(self.session, &job.partitions, None).await?;
            if job.state.records == self.archive.records && offset_count(&extent.ranges) == 0 {
                // The topic was emptied after the import, so nothing can be repeated.
                job.state.records = 0;
            }
            opened = Some(job);
        }
        let mut summary = Summary {
            done_before: opened.as_ref().map_or(0, |job| job.state.records),
            ..Summary::default()
        };
        let survey = self.survey(summary.done_before).await?;
        if let Some(job) = &opened
            && !survey.partition_bytes.is_empty()
        {
            self.check_no_other_records(job).await?;
            self.target.check_timestamps(&survey, now_ms)?;
        }
        if matches!(self.arguments.compression, Compression::None) {
            self.target.check_size(&survey)?;
        }
        if !self.arguments.allow_expiry {
            self.target.check_retention(&survey, now_ms)?;
        }
        if !self.archive.schemas.is_empty() {
            let registry = Registry::new(&self.arguments.registry, self.connection)?;
            summary.registered = schemas::register(&registry, self.archive, self.topic).await?;
        }
        let mut job = match opened {
            Some(job) => job,
            None => {
                let deferred = self.target.create(self.session, &survey, now_ms).await?;
                self.open_place(deferred).await?
            }
        };
        let header = &self.archive.header;
        summary.notes = self
            .target
            .differences(header, &self.overrides, &job.state.deferred);
        if summary.done_before > 0 && summary.done_before == self.archive.records {
            summary.notes.push(format!(
                "to import the file a second time, run `ottla group delete {}`, and pass --append",
                job.place
            ));
        }
        let written = self.write(&mut job, &mut summary).await;
        job.writer.close().await;
        self.report(&summary, written.is_ok())?;
        written.map_err(resumable)
    }

    /// Stops any other run of this import, and reads how far it has got.
    async fn open_place(&self, deferred: Deferred) -> Outcome<OpenJob> {
        let metadata = self.session.admin.wait_for_leaders(self.topic).await?;
        let topic = metadata
            .topic(self.topic)
            .ok_or_else(|| unknown_topic(self.topic))?;
        let selection = &self.arguments.selection;
        let mut conditions = selection.filters.conditions(selection.since)?;
        conditions.extend(
            selection
                .partition
                .iter()
                .map(|number| format!("partition {number}")),
        );
        conditions.insert(format!("export {}", self.archive.header.id));
        // A topic that was deleted and created again starts anew.
        conditions.extend(topic.id.map(|id| format!("topic {id}")));
        let place = Place::new(Job::Import, self.topic, None, &conditions);
        let compression = self.arguments.compression;
        let (writer, offsets) =
            transfer::writer(self.session, self.connection, &place, compression).await?;
        let state = State::of(&offsets);
        let numbers = topic.partitions.keys();
        Ok(OpenJob {
            place,
            writer,
            partitions: numbers
                .map(|number| TopicPartition::new(self.topic, *number))
                .collect(),
            ends: if state.is_some() {
                offsets
            } else {
                Offsets::new()
            },
            state: state.unwrap_or(State {
                records: 0,
                deferred,
            }),
        })
    }

    /// Parses and filters the records that are left, as the import will.
    async fn survey(&self, done: u64) -> Outcome<Survey> {
        let mut survey = Survey::default();
        let mut records = self.records(done)?;
        let progress = Progress::new(Total::Bytes(self.size_bytes), false);
        while !records.is_at_end() {
            if let Some(record) = records.next(None).await? {
                let bytes = survey
                    .partition_bytes
                    .entry(record.partition.unwrap_or_default());
                *bytes.or_default() += record.size_bytes() as u64;
                let data = record
                    .key
                    .iter()
                    .chain(&record.value)
                    .map(|bytes| bytes.len() as u64);
                survey.record_bytes_max = survey.record_bytes_max.max(data.sum());
                // A record without a timestamp expires by the time of its segment.
                if let Some(time) = record.timestamp.filter(|time| *time >= 0) {
                    let (oldest, newest) = survey.times.unwrap_or((time, time));
                    survey.times = Some((oldest.min(time), newest.max(time)));
                }
            }
            if records.read % RECORDS_PER_STEP == 0 {
                progress.advance(records.bytes_read(), || "checking the records".to_owned());
            }
        }
        Ok(survey)
    }

    async fn check_no_other_records(&self, job: &OpenJob) -> Outcome {
        if self.arguments.append {
            return Ok(());
        }
        let Extent {
            mut ranges,
            unstable,
            ..
        } = Extent::of(self.session, &job.partitions, None).await?;
        for (partition, range) in &mut ranges {
            range.start = range
                .start
                .max(job.ends.get(partition).map_or(0, |end| end.offset));
        }
        let mut found = unstable
            .into_iter()
            .next()
            .map(|(partition, range)| (partition, range.start));
        let mut reader = transfer::reader(self.connection)?;
        let mut scan = Scan::start(&mut reader, ranges, self.connection.timeout).await?;
        while found.is_none()
            && let Some(records) = scan.next().await?
        {
            found = records
                .into_iter()
                .next()
                .map(|record| (record.partition, record.offset));
        }
        let Some((partition, offset)) = found else {
            return Ok(());
        };
        Err(Failure::failed(format!(
            "{} has records that are not from this import, such as offset {offset} of {partition}",
            self.topic
        ))
        .hint("nothing was changed. --to names another topic, and --append adds to this one"))
    }

    async fn write(&self, job: &mut OpenJob, summary: &mut Summary) -> Outcome {
        let mut signals = Signals::new()?;
        let ids = Renumbering::new(self.archive, &self.schemas, &summary.registered);
        let header = &self.archive.header;
        if ids.changes_keys() && header.partitions > 1 {
            summary.notes.push(
                "the keys have new schema ids, so a producer will hash them to other partitions \
                 than those of the imported records"
                    .to_owned(),
            );
        }
        if i32::try_from(job.partitions.len()) != Ok(header.partitions) {
            summary.notes.push(format!(
                "{} has more partitions than the file, so a producer will hash keys to other \
                 partitions than those of the imported records",
                self.topic
            ));
        }
        let has_deferred = !job.state.deferred.is_empty();
        if has_deferred {
            job.commit(self.session).await?;
        }
        let mut records = self.records(job.state.records)?;
        let progress = Progress::new(Total::Bytes(self.size_bytes), false);
        while !records.is_at_end() {
            if signals.next().now_or_never().is_some() {
                return Err(interrupted());
            }
            let mut batch = Vec::new();
            let mut counts = Counts::default();
            let start = records.bytes_read();
            // Lines that are left out count too, so that progress shows and signals are handled.
            while !records.is_at_end()
                && records.bytes_read() - start < TRANSACTION_BYTES_MAX as u64
            {
                if let Some(record) = records.next(Some(&ids)).await? {
                    counts.add(&record.topic, record.partition, 1);
                    batch.push(record);
                }
            }
            job.writer.send(&batch).await?;
            job.state.records = records.read;
            job.commit(self.session).await?;
            summary.counts.merge(counts);
            progress.advance(records.bytes_read(), || {
                counted(summary.counts.total(), "record")
            });
        }
        drop(progress);
        summary.unjudged = records.report_unjudged();
        if has_deferred {
            self.target.apply(self.session, &job.state.deferred).await?;
            job.state.deferred.clear();
            job.commit(self.session).await?;
        }
        Ok(())
    }

    fn records(&self, done: u64) -> Outcome<Records<'_>> {
        let selection = &self.arguments.selection;
        Records::open(self.archive, &self.schemas, selection, self.topic, done)
    }

    fn report(&self, summary: &Summary, is_complete: bool) -> Outcome {
        for note in &summary.notes {
            eprintln!("ottla: {}", one_line(note));
        }
        let topic = self.topic;
        let counts = &summary.counts;
        if self.session.format == Format::Json {
            return print_json(&json!({
                "topic": topic,
                "created": !self.target.exists(),
                "complete": is_complete,
                "records": counts.total(),
                "done_before": summary.done_before,
                "skipped": summary.unjudged,
                "schemas": summary.registered,
                "partitions": counts.rows(),
                "notes": summary.notes,
            }));
        }
        if !summary.registered.is_empty() {
            let mut table = Columns::new(&["SUBJECT", "VERSION", "ID", "SCHEMA"]);
            for schema in &summary.registered {
                let status = if schema.is_new {
                    "registered"
                } else {
                    "was there"
                };
                let [version, id] = [schema.version, schema.id].map(|number| number.to_string());
                table.row([schema.subject.clone(), version, id, status.to_owned()]);
            }
            print(&(table.text() + "\n"))?;
        }
        counts.print()?;
        let kind = if self.target.exists() {
            ""
        } else {
            "the new topic "
        };
        let before = match summary.done_before {
            0 => String::new(),
            done if done == self.archive.records => {
                "; an earlier run has imported this file".to_owned()
            }
            done => format!("; earlier runs had handled the file's first {done}"),
        };
        print(&format!(
            "imported {} into {kind}{topic}{before}\n",
            counted(counts.total(), "record")
        ))
    }
}

/// An import whose place this run holds.
struct OpenJob {
    place: Place,
    writer: Writer,
    partitions: Vec<TopicPartition>,
    /// Where the partitions ended at the last commit of an earlier run.
    ends: Offsets,
    state: State,
}

impl OpenJob {
    /// Commits the records that were sent, together with the state.
    async fn commit(&mut self, session: &Session) -> Outcome {
        let isolation = IsolationLevel::ReadUncommitted;
        let ends = query_offsets(session, &self.partitions, OffsetSpec::Latest, isolation).await?;
        let metadata = json!(self.state).to_string();
        let offsets = ends.into_iter().map(|(partition, end)| {
            let offset = CommittedOffset {
                metadata: metadata.clone(),
                ..CommittedOffset::new(end)
            };
            (partition, offset)
        });
        Ok(self.writer.commit(offsets.collect()).await?)
    }
}

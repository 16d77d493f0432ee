//! `ottla topic export`: writes a topic to one file.

mod schemas;

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal as _, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use ottla_client::ConfigResource;
use ottla_config::is_copied;
use ottla_record_text::{Form, Line};
use serde_json::json;
use uuid::Uuid;

use self::schemas::Collector;
use super::{
    archive::{ArchiveWriter, Configs, ExportedSchema, Header, VERSION},
    select,
    transfer::{self, Counts, Extent, Selection, interrupted},
};
use crate::{
    arguments::{Connection, Format},
    decode::Schemas,
    failure::{Failure, Outcome},
    filter::{Selector, borrowed},
    output::{print, print_json},
    progress::{Progress, Total},
    reader::{
        gaps::report_unstable,
        scan::{Scan, offset_count},
    },
    registry::{Registry, RegistryUrls},
    session::Session,
    signals::Signals,
    text::{counted, one_line},
};

const EXAMPLES: &str = "\
Examples:
  ottla topic export orders orders.jsonl
  ottla topic export orders today.jsonl --since 1d --field currency=JPY
  ottla topic export orders - | zstd > orders.jsonl.zst";

/// The value of `config_source` for a config that a topic sets.
const OF_TOPIC: i8 = 1;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExportArguments {
    /// The topic to export
    topic: String,
    /// A file that does not exist yet, or `-` for standard output
    file: PathBuf,
    /// Do not ask the schema registry, because the topic's records have no schemas
    #[arg(long)]
    no_schemas: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    registry: RegistryUrls,
}

pub(super) async fn run(
    session: &Session,
    connection: &Connection,
    arguments: &ExportArguments,
) -> Outcome {
    let is_piped = arguments.file == Path::new("-");
    if is_piped && io::stdout().is_terminal() {
        let failure = Failure::usage("standard output is a terminal");
        return Err(failure.hint("name a file. `ottla consume -o json` shows the records"));
    }
    let registry = || Registry::new(&arguments.registry, connection);
    let schemas = if arguments.no_schemas {
        Schemas::File([].into())
    } else {
        Schemas::of(registry()?)
    };
    let topic = &arguments.topic;
    let mut export = Export {
        session,
        connection,
        arguments,
        selector: arguments.selection.selector(schemas)?,
        collector: Collector::new(registry()?, topic),
        counts: Counts::default(),
    };
    let mut signals = Signals::new()?;
    let schemas = tokio::select! {
        () = signals.next() => return Err(interrupted()),
        schemas = export.write_file() => schemas?,
    };
    let unjudged = export.selector.report_unjudged();
    let counts = export.counts;
    let file = arguments.file.display();
    let subjects = BTreeSet::from_iter(schemas.iter().map(|schema| schema.subject.as_str()));
    let subjects = Vec::from_iter(subjects);
    let mut summary = format!("exported {} of {topic}", counted(counts.total(), "record"));
    if !schemas.is_empty() {
        let schemas = counted(schemas.len(), "schema");
        summary += &one_line(&format!(", and {schemas} of {}", subjects.join(", ")));
    }
    match session.format {
        _ if is_piped => eprintln!("{summary}"),
        Format::Json => print_json(&json!({
            "topic": topic,
            "file": file.to_string(),
            "records": counts.total(),
            "schemas": schemas.len(),
            "subjects": subjects,
            "skipped": unjudged,
            "partitions": counts.rows(),
        }))?,
        Format::Table => {
            counts.print()?;
            print(&format!("{summary}\n"))?;
        }
    }
    Ok(())
}

struct Export<'a> {
    session: &'a Session,
    connection: &'a Connection,
    arguments: &'a ExportArguments,
    selector: Selector,
    collector: Collector,
    counts: Counts,
}

impl Export<'_> {
    /// Returns the schemas. The file appears only once it is complete and synced.
    async fn write_file(&mut self) -> Outcome<Vec<ExportedSchema>> {
        let path = &self.arguments.file;
        if path == Path::new("-") {
            return self.write(io::stdout()).await;
        }
        let failed = |error: io::Error| Failure::failed(error.to_string()).context(path.display());
        if path.symlink_metadata().is_ok() {
            let failure = Failure::failed(format!("{} exists", path.display()));
            return Err(failure.hint("remove it, or choose another name"));
        }
        let directory = path.parent().filter(|parent| *parent != Path::new(""));
        let directory = directory.unwrap_or(Path::new("."));
        let partial = tempfile::Builder::new()
            .prefix("ottla-export-")
            .suffix(".partial")
            .tempfile_in(directory)
            .map_err(failed)?;
        let schemas = self.write(partial.as_file()).await?;
        partial.as_file().sync_all().map_err(failed)?;
        let persisted = partial.persist_noclobber(path);
        persisted.map_err(|error| failed(error.error))?;
        let synced = std::fs::File::open(directory).and_then(|directory| directory.sync_all());
        synced.map_err(failed)?;
        Ok(schemas)
    }

    async fn write(&mut self, out: impl Write) -> Outcome<Vec<ExportedSchema>> {
        let ExportArguments {
            topic,
            file,
            selection,
            ..
        } = self.arguments;
        // Unlike for `consume`, a closed pipe is an error: the file is incomplete.
        let failed = |error: io::Error| Failure::failed(error.to_string()).context(file.display());
        let partitions = selection.partitions(self.session, topic).await?;
        let header = header(self.session, topic).await?;
        let extent = Extent::of(self.session, &partitions, selection.since).await?;
        for partition in &partitions {
            self.counts
                .add(&partition.topic, Some(partition.partition), 0);
        }
        let mut archive = ArchiveWriter::start(out, &header).map_err(failed)?;
        let total = offset_count(&extent.ranges);
        let progress = Progress::new(Total::Offsets(total), false);
        let mut reader = transfer::reader(self.connection)?;
        let mut scan = Scan::start(&mut reader, extent.ranges, self.connection.timeout).await?;
        while let Some(records) = scan.next().await? {
            for consumed in &records {
                let partition = &consumed.partition;
                let record = borrowed(consumed);
                if self.selector.select(partition, &record).await?.is_none() {
                    continue;
                }
                if !self.arguments.no_schemas {
                    self.collector.add(&record).await?;
                }
                let line = Line {
                    topic: None,
                    partition: partition.partition,
                    leader_epoch: None,
                    record: &record,
                    key: Form::Text,
                    value: Form::Text,
                };
                archive.record(&line).map_err(failed)?;
                self.counts
                    .add(&partition.topic, Some(partition.partition), 1);
            }
            let read = total - scan.unread_offsets();
            progress.advance(read, || counted(self.counts.total(), "record"));
        }
        drop(progress);
        let schemas = self.collector.finish().await?;
        archive.finish(&schemas).map_err(failed)?;
        report_unstable(&extent.unstable, "the file ends before it");
        Ok(schemas)
    }
}

async fn header(session: &Session, topic: &str) -> Outcome<Header> {
    let metadata = select::named(session, &[topic]).await?;
    let partitions = metadata
        .values()
        .map(|topic| topic.partitions.len())
        .sum::<usize>();
    let resource = ConfigResource::Topic(topic.to_owned());
    let described = session.admin.describe_configs(&resource).await;
    let described =
        described.map_err(|error| Failure::from(error).context("describe the configs"))?;
    let [mut configs, mut inherited] = [Configs::new(), Configs::new()];
    for (key, entry) in described {
        let is_own = entry.source == OF_TOPIC;
        if let Some(value) = entry.value.filter(|_| is_copied(&key, is_own, true)) {
            if is_own { &mut configs } else { &mut inherited }.insert(key, value);
        }
    }
    Ok(Header {
        version: VERSION,
        id: Uuid::new_v4(),
        topic: topic.to_owned(),
        partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
        configs,
        inherited,
    })
}

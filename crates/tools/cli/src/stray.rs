//! `ottla stray`: lists, imports and purges strays. A stray is a log or a truncated log end that a
//! broker has set aside, because it cannot be sure that the records may be deleted.

mod import;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;

use ottla_client::{StrayPartition, TopicPartition};
use ottla_types::StrayKind;

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    failure::{Exit, Failure, Outcome},
    items::or_dash,
    offset_range::OffsetRange,
    output::{Columns, Details, Report, print_json},
    session::Session,
    text::show_bytes,
};

const EXAMPLES: &str = "\
Examples:
  ottla stray list
  ottla stray import orders --execute
  ottla stray purge orders --execute

A stray is partition data that a broker has set aside instead of deleting it, such as the log of a topic \
that the cluster's metadata does not know, or records that were truncated from a log.";

const LIST_EXAMPLES: &str = "\
Examples:
  ottla stray list
  ottla stray list orders --broker 2 -o json";

const PURGE_EXAMPLES: &str = "\
Examples:
  ottla stray purge orders
      show what would be deleted
  ottla stray purge --all --broker 2 --execute";

/// Arguments of `ottla stray`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct StrayArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: StrayCommand,
}

#[derive(Debug, Subcommand)]
enum StrayCommand {
    /// List stray partitions
    #[command(after_help = LIST_EXAMPLES)]
    List(Selection),
    /// Turn a topic's strays back into partitions, with their original offsets; a dry run without
    /// --execute
    Import(import::ImportArguments),
    /// Delete strays permanently; a dry run without --execute
    Purge(PurgeArguments),
}

#[derive(Debug, Args)]
struct Selection {
    /// The topic that the strays belonged to
    #[arg(value_name = "TOPIC")]
    topic: Option<String>,
    /// Only strays with this topic id
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    topic_id: Option<String>,
    /// Only strays of these partitions, separated by commas
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Only strays on these brokers, separated by commas; by default every broker must respond
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    broker: Vec<i32>,
}

#[derive(Debug, Args)]
#[command(after_help = PURGE_EXAMPLES)]
#[command(group(ArgGroup::new("strays").args(["topic", "all"]).required(true)))]
struct PurgeArguments {
    #[command(flatten)]
    selection: Selection,
    /// Purge the strays of all topics
    #[arg(long)]
    all: bool,
    /// Delete the strays instead of listing them
    #[arg(long)]
    execute: bool,
}

pub(crate) async fn run(arguments: StrayArguments) -> Outcome {
    let session = Session::open(&arguments.common).await?;
    match arguments.command {
        StrayCommand::List(selection) => {
            let (strays, complete) = selection.query(&session).await?;
            show(&strays, session.format)?;
            complete.map_err(|failure| Failure {
                exit: Exit::Partial,
                ..failure
            })
        }
        StrayCommand::Import(arguments) => import::run(&session, &arguments).await,
        StrayCommand::Purge(arguments) => purge(&session, &arguments).await,
    }
}

impl Selection {
    /// Returns the matching stray partitions, and an error if some broker could not be queried.
    async fn query(&self, session: &Session) -> Outcome<(Vec<StrayPartition>, Outcome)> {
        let (brokers, down) = session.brokers(&self.broker).await?;
        let mut errors = Vec::from_iter(down.iter().map(|id| format!("broker {id} is down")));
        let mut strays = Vec::new();
        let listing = brokers
            .iter()
            .map(|broker| session.admin.list_strays(*broker));
        for (broker, listed) in brokers.iter().zip(futures::future::join_all(listing).await) {
            match listed {
                Ok(listed) => strays.extend(listed.into_iter().filter(|stray| self.matches(stray))),
                Err(error) => errors.push(format!("broker {broker}: {error}")),
            }
        }
        strays.sort_by_cached_key(|stray| (stray.topic.clone(), stray.partition, stray.broker));
        if errors.is_empty() {
            return Ok((strays, Ok(())));
        }
        let failure = Failure::failed(errors.join("; "))
            .hint("there may be more strays; select the brokers to query with --broker");
        Ok((strays, Err(failure)))
    }

    /// Returns the matching stray partitions. Fails if there are none or a broker could not be
    /// queried.
    async fn require(&self, session: &Session) -> Outcome<Vec<StrayPartition>> {
        let (strays, complete) = self.query(session).await?;
        complete?;
        if strays.is_empty() {
            return Err(Failure::not_found("no stray partition matches"));
        }
        Ok(strays)
    }

    fn matches(&self, stray: &StrayPartition) -> bool {
        let matches_name = self
            .topic
            .as_ref()
            .is_none_or(|topic| stray.topic == **topic);
        let matches_id =
            self.topic_id.is_none() || self.topic_id.as_deref() == stray.topic_id.as_deref();
        let matches_partition =
            self.partition.is_empty() || self.partition.contains(&stray.partition);
        matches_name && matches_id && matches_partition
    }
}

async fn purge(session: &Session, arguments: &PurgeArguments) -> Outcome {
    let strays = arguments.selection.require(session).await?;
    if !arguments.execute {
        show(&strays, session.format)?;
        eprintln!("nothing was changed: --execute deletes these strays");
        return Ok(());
    }
    let mut report = Report::new(session.format);
    for stray in &strays {
        let item = format!("{} on broker {}", stray.directory, stray.broker);
        let range = range_of(stray);
        let size = show_bytes(stray.size_bytes.cast_unsigned());
        let mut details = Details {
            summary: format!("{}, {}, {size}", range.partition, range.show()),
            lines: Vec::new(),
            fields: range.to_json(),
        };
        details.fields["broker"] = json!(stray.broker);
        details.fields["size_bytes"] = json!(stray.size_bytes);
        let result = session.admin.purge_stray(stray).await;
        report.add_detailed(item, "purged", result.map(|()| details));
    }
    report.end()
}

/// Returns the offsets of a stray. They are unknown if it cannot be read, or holds only corrupt
/// segments.
fn range_of(stray: &StrayPartition) -> OffsetRange {
    let offsets = stray.log_start_offset..stray.log_end_offset;
    let is_whole = StrayKind::of(stray.id) == StrayKind::WholeLog;
    let is_known = stray.error.is_none() && (is_whole || !offsets.is_empty());
    OffsetRange {
        partition: TopicPartition::new(&*stray.topic, stray.partition),
        offsets: is_known.then_some(offsets),
    }
}

fn show(strays: &[StrayPartition], format: Format) -> Outcome {
    if format == Format::Json {
        let row = |stray: &StrayPartition| {
            json!({
                "broker": stray.broker,
                "id": stray.id.to_string(),
                "directory": &*stray.directory,
                "kind": StrayKind::of(stray.id).name(),
                "topic": &*stray.topic,
                "topic_id": stray.topic_id.as_deref(),
                "partition": stray.partition,
                "size_bytes": stray.size_bytes,
                "log_start_offset": stray.log_start_offset,
                "log_end_offset": stray.log_end_offset,
                "records": range_of(stray).records(),
                "last_epoch": stray.last_epoch,
                "error": stray.error.as_deref(),
            })
        };
        return print_json(&Vec::from_iter(strays.iter().map(row)));
    }
    let mut columns = Columns::new(&[
        "TOPIC",
        "PARTITION#",
        "BROKER#",
        "START#",
        "END#",
        "RECORDS#",
        "EPOCH#",
        "SIZE#",
        "TOPIC-ID",
        "KIND",
        "ERROR",
    ]);
    for stray in strays {
        columns.row([
            stray.topic.to_string(),
            stray.partition.to_string(),
            stray.broker.to_string(),
            stray.log_start_offset.to_string(),
            stray.log_end_offset.to_string(),
            or_dash(range_of(stray).records()),
            stray.last_epoch.to_string(),
            show_bytes(stray.size_bytes.cast_unsigned()),
            stray.topic_id.as_deref().unwrap_or("-").to_owned(),
            StrayKind::of(stray.id).name().to_owned(),
            stray.error.as_deref().unwrap_or_default().to_owned(),
        ]);
    }
    columns.print()
}

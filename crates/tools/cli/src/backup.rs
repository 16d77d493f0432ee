//! `ottla backup`: lists and verifies restore points, and restores a topic.
//!
//! The binary supplies the function that reads a bucket ([`ReadBucket`]), because reading needs the
//! server's crates and this crate does not depend on them.

mod restore;

use std::{collections::BTreeMap, ops::Range, path::PathBuf};

use clap::{Args, Subcommand};
use ottla_client::TopicPartition;
use serde_json::{Value, json};

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    failure::{Failure, Outcome},
    items::or_dash,
    offset_range::{self, OffsetRange},
    output::{Columns, print, print_json},
    session::Session,
    text::{one_line, show_bytes},
    time::{parse_timestamp_or_age, show_timestamp},
};

const EXAMPLES: &str = "\
Examples:
  ottla backup list --url s3://my-bucket/production
  ottla backup list --config server.properties --topic orders
      show how many records the topic has at each point
  ottla backup verify --config server.properties
  ottla backup restore-topic orders --as orders-restored --time 2h --wait

`list` and `verify` read the bucket directly, and need no running cluster. With --url, they take the
bucket's options from OTTLA_REMOTE_STORAGE_OPTIONS. Without --url, they read the URL and the options
from a node's configuration, as `ottla server` does.";

/// Arguments of `ottla backup`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct BackupArguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// List the restore points in a bucket
    #[command(after_help = EXAMPLES)]
    List {
        #[command(flatten)]
        bucket: BucketArguments,
        /// Show this topic's record count at each point, which downloads each point's metadata.
        /// The count includes transaction markers, and records that compaction has removed
        #[arg(long, value_name = "TOPIC")]
        topic: Option<String>,
    },
    /// Download the newest complete restore point and verify its records
    #[command(after_help = EXAMPLES)]
    Verify(BucketArguments),
    /// Restore a topic from the newest restore point into a new topic with unlimited retention
    #[command(after_help = restore::EXAMPLES)]
    RestoreTopic(restore::RestoreArguments),
}

/// Selects a bucket, and the restore points in it.
#[derive(Debug, Args)]
pub struct BucketArguments {
    /// URL of the bucket, as in ottla.remote.storage.url
    #[arg(long, value_name = "URL", conflicts_with = "config")]
    pub url: Option<String>,
    /// Properties file of a node, with the bucket's URL and options
    #[arg(long, short, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Ignore restore points after this time, given as a timestamp or as an age such as `2h`
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp_or_age)]
    pub time: Option<i64>,
}

/// A blocking function that reads the restore points in a bucket. Its error is printed, so the
/// error must not contain credentials.
pub type ReadBucket = fn(
    &BucketArguments,
    &Reading,
) -> Result<BucketReport, Box<dyn std::error::Error + Send + Sync>>;

/// How much of a bucket a backup command reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Lists all restore points, without reading their records.
    List,
    /// Like `List`, and finds the offsets of this topic at each point.
    ListTopic(String),
    /// Downloads the newest complete restore point and verifies its records.
    Verify,
}

/// The restore points that were found in a bucket, and the problems that reading them revealed.
#[derive(Debug, Default)]
pub struct BucketReport {
    /// The restore points, oldest first.
    pub points: Vec<RestorePoint>,
    /// The topics in the newest restore point whose `retention.ms` or `max.compaction.lag.ms` is
    /// shorter than the backup's retention, so that the backup keeps records they have deleted.
    pub erasure_conflicts: Vec<String>,
    pub verified_bytes: u64,
    /// One message for each object in the bucket that cannot be read.
    pub errors: Vec<String>,
}

/// A point in time to which a backup can be restored, once it is complete. `time_ms` is in Unix
/// milliseconds.
#[derive(Clone, Debug)]
pub struct RestorePoint {
    pub time_ms: i64,
    pub is_complete: bool,
    /// With [`Reading::ListTopic`], the offsets of the topic's partitions, by number. Empty if the
    /// point has no such topic, or cannot be read.
    pub partitions: BTreeMap<i32, Range<i64>>,
}

impl RestorePoint {
    fn ranges(&self, topic: &str) -> Vec<OffsetRange> {
        let range = |(number, offsets): (&i32, &Range<i64>)| OffsetRange {
            partition: TopicPartition::new(topic, *number),
            offsets: Some(offsets.clone()),
        };
        self.partitions.iter().map(range).collect()
    }
}

pub(crate) async fn run(arguments: BackupArguments, read: ReadBucket) -> Outcome {
    let (bucket, reading) = match arguments.command {
        BackupCommand::List { bucket, topic } => {
            (bucket, topic.map_or(Reading::List, Reading::ListTopic))
        }
        BackupCommand::Verify(bucket) => (bucket, Reading::Verify),
        BackupCommand::RestoreTopic(restore) => {
            let session = Session::open(&arguments.common).await?;
            return restore::run(&session, &restore).await;
        }
    };
    let wanted = reading.clone();
    let report = tokio::task::spawn_blocking(move || read(&bucket, &wanted))
        .await
        .map_err(|error| Failure::failed(error.to_string()))?
        .map_err(|error| Failure::failed(error.to_string()))?;
    let shown = match reading {
        Reading::List => show_list(&report, None, arguments.common.output),
        Reading::ListTopic(topic) => show_list(&report, Some(&topic), arguments.common.output),
        Reading::Verify => show_verified(&report, arguments.common.output),
    };
    // If stdout is a closed pipe, `shown` has exit code 0. Return it only if there are no errors.
    if report.errors.is_empty() {
        return shown;
    }
    for error in &report.errors {
        eprintln!("ottla: {}", one_line(error));
    }
    Err(Failure::failed(
        "the restore point cannot be read completely",
    ))
}

fn show_list(report: &BucketReport, topic: Option<&str>, format: Format) -> Outcome {
    if let Some(topic) = topic
        && report
            .points
            .iter()
            .all(|point| point.partitions.is_empty())
    {
        return Err(Failure::not_found(format!(
            "no restore point has a topic {topic}"
        )));
    }
    if format == Format::Json {
        let row = |point: &RestorePoint| {
            let mut row = to_json(point);
            if let Some(ranges) = topic.map(|topic| point.ranges(topic)) {
                row["records"] = json!(offset_range::total(&ranges));
                row["partitions"] = ranges.iter().map(OffsetRange::to_json).collect();
            }
            row
        };
        return print_json(&json!({
            "points": Vec::from_iter(report.points.iter().map(row)),
            "erasure_conflicts": report.erasure_conflicts,
        }));
    }
    let mut columns = Columns::new(match topic {
        Some(_) => &["TIME", "STATE", "RECORDS#"],
        None => &["TIME", "STATE"],
    });
    for point in &report.points {
        let state = if point.is_complete {
            "complete"
        } else {
            "incomplete"
        };
        let records = topic.map(|topic| or_dash(offset_range::total(&point.ranges(topic))));
        let cells = [show_timestamp(point.time_ms), state.to_owned()];
        columns.row(cells.into_iter().chain(records));
    }
    columns.print()?;
    if !report.erasure_conflicts.is_empty() {
        eprintln!(
            "ottla: warning: the backup keeps records beyond the deadlines of these topics: {}",
            one_line(&report.erasure_conflicts.join(", "))
        );
    }
    Ok(())
}

fn show_verified(report: &BucketReport, format: Format) -> Outcome {
    let Some(point) = report.points.last() else {
        let failure = Failure::not_found("the bucket has no complete restore point that fits");
        return Err(failure.hint("`ottla backup list` shows the points"));
    };
    match format {
        Format::Json => print_json(&json!({
            "point": to_json(point),
            "intact": report.errors.is_empty(),
            "verified_bytes": report.verified_bytes,
            "errors": report.errors,
        })),
        Format::Table => print(&format!(
            "the restore point of {} is {}intact: {} of records checked\n",
            show_timestamp(point.time_ms),
            if report.errors.is_empty() { "" } else { "NOT " },
            show_bytes(report.verified_bytes)
        )),
    }
}

fn to_json(point: &RestorePoint) -> Value {
    json!({
        "time": show_timestamp(point.time_ms),
        "time_ms": point.time_ms,
        "complete": point.is_complete,
    })
}

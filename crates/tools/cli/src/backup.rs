//! `ottla backup`: lists and verifies restore points, and restores a topic.
//!
//! The binary supplies the function that reads a bucket ([`ReadBucket`]), because reading needs the
//! server's crates and this crate does not depend on them.

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Args, Subcommand};
use ottla_client::{AdminError, CommittedOffset, ErrorCode, RestoredOffset, TopicPartition};
use serde_json::{Value, json};

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    failure::{Failure, Outcome},
    output::{Columns, Report, print, print_json},
    session::Session,
    text::{one_line, show_bytes},
    time::{parse_timestamp_or_age, show_timestamp},
};

const EXAMPLES: &str = "\
Examples:
  ottla backup list --url s3://my-bucket/production
  ottla backup verify --config server.properties
  ottla backup restore-topic orders --as orders-restored --time 2h --wait

`list` and `verify` read the bucket directly, and need no running cluster. With --url, they take the
bucket's options from OTTLA_REMOTE_STORAGE_OPTIONS. Without --url, they read the URL and the options
from a node's configuration, as `ottla server` does.";

const RESTORE_EXAMPLES: &str = "\
Examples:
  ottla backup restore-topic orders --as orders-restored --wait
  ottla backup restore-topic orders --as orders-at-noon --time 2026-03-01T12:00:00Z";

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
    List(BucketArguments),
    /// Download the newest complete restore point and verify its records
    #[command(after_help = EXAMPLES)]
    Verify(BucketArguments),
    /// Restore a topic from the newest restore point into a new topic with unlimited retention
    #[command(after_help = RESTORE_EXAMPLES)]
    RestoreTopic(RestoreArguments),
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

#[derive(Debug, Args)]
struct RestoreArguments {
    /// Name of the topic in the backup
    #[arg(value_name = "TOPIC")]
    source: String,
    /// Name of the new topic
    #[arg(long = "as", value_name = "NEW")]
    target: String,
    /// Ignore restore points after this time, given as a timestamp or as an age such as `2h`
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp_or_age)]
    time: Option<i64>,
    /// Wait until the records are downloaded, and every partition has a leader
    #[arg(long)]
    wait: bool,
}

/// A blocking function that reads the restore points in a bucket. Its error is printed, so the
/// error must not contain credentials.
pub type ReadBucket =
    fn(&BucketArguments, Reading) -> Result<BucketReport, Box<dyn std::error::Error + Send + Sync>>;

/// How much of a bucket a backup command reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Lists all restore points, without reading their records.
    List,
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
#[derive(Clone, Copy, Debug)]
pub struct RestorePoint {
    pub time_ms: i64,
    pub is_complete: bool,
}

pub(crate) async fn run(arguments: BackupArguments, read: ReadBucket) -> Outcome {
    let (bucket, reading) = match arguments.command {
        BackupCommand::List(bucket) => (bucket, Reading::List),
        BackupCommand::Verify(bucket) => (bucket, Reading::Verify),
        BackupCommand::RestoreTopic(restore) => {
            let session = Session::open(&arguments.common).await?;
            return restore_topic(&session, &restore).await;
        }
    };
    let report = tokio::task::spawn_blocking(move || read(&bucket, reading))
        .await
        .map_err(|error| Failure::failed(error.to_string()))?
        .map_err(|error| Failure::failed(error.to_string()))?;
    let shown = match reading {
        Reading::List => show_list(&report, arguments.common.output),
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

fn show_list(report: &BucketReport, format: Format) -> Outcome {
    if format == Format::Json {
        return print_json(&json!({
            "points": Vec::from_iter(report.points.iter().map(to_json)),
            "erasure_conflicts": report.erasure_conflicts,
        }));
    }
    let mut columns = Columns::new(&["TIME", "STATE"]);
    for point in &report.points {
        let state = if point.is_complete {
            "complete"
        } else {
            "incomplete"
        };
        columns.row([show_timestamp(point.time_ms), state.to_owned()]);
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

async fn restore_topic(session: &Session, arguments: &RestoreArguments) -> Outcome {
    let source = &arguments.source;
    let target = &arguments.target;
    let begun = session.admin.restore_topic(source, target, arguments.time);
    let begun = begun.await?;
    let time = show_timestamp(begun.point_time_ms);
    let mut offset_errors = Vec::from_iter(
        begun
            .groups_error
            .iter()
            .map(|error| format!("no group has offsets in {target}: {error}")),
    );
    for rows in begun
        .groups
        .chunk_by(|a, b| (&a.group, a.is_share_group) == (&b.group, b.is_share_group))
    {
        if let Err(error) = commit_offsets(session, target, rows).await {
            let offsets = Vec::from_iter(
                rows.iter()
                    .map(|row| format!("{target}-{} at {}", row.partition, row.offset)),
            );
            offset_errors.push(format!(
                "cannot set the offsets of group {}, which may have members ({error}): {}. Stop them, and use `ottla group reset-offsets --to-offset`",
                rows[0].group.as_str(),
                offsets.join(", ")
            ));
        } else if rows[0].is_share_group {
            eprintln!(
                "ottla: share group {} gets all records of {target} from its first unacknowledged one on, also those that it had acknowledged",
                one_line(&rows[0].group)
            );
        }
    }
    eprintln!(
        "ottla: {target} has no retention: set retention.ms and retention.bytes when its records may expire"
    );
    for error in &offset_errors {
        eprintln!("ottla: {}", one_line(error));
    }
    let state = if arguments.wait {
        wait_for_download(session, target).await?;
        "restored"
    } else {
        "is being restored"
    };
    let mut report = Report::new(session.format);
    let done = format!("{state} from the point of {time}");
    if !offset_errors.is_empty() {
        return Err(Failure::failed(format!(
            "{target}: {done}, but without the offsets of some groups"
        )));
    }
    report.add(target.as_str(), done, Ok::<(), Failure>(()));
    report.end()
}

/// Commits the offsets of one group for `topic`.
async fn commit_offsets(
    session: &Session,
    topic: &str,
    rows: &[RestoredOffset],
) -> Result<(), AdminError> {
    let group = rows[0].group.as_str();
    let partition = |row: &RestoredOffset| TopicPartition::new(topic, row.partition);
    let results = if rows[0].is_share_group {
        let offsets = BTreeMap::from_iter(rows.iter().map(|row| (partition(row), row.offset)));
        session
            .admin
            .alter_share_group_offsets(group, &offsets)
            .await?
    } else {
        let offset = |row: &RestoredOffset| CommittedOffset {
            metadata: row.metadata.to_string(),
            ..CommittedOffset::new(row.offset)
        };
        session
            .admin
            .alter_group_offsets(
                group,
                &rows
                    .iter()
                    .map(|row| (partition(row), offset(row)))
                    .collect(),
            )
            .await?
    };
    Ok(results.into_values().collect::<Result<(), _>>()?)
}

async fn wait_for_download(session: &Session, topic: &str) -> Outcome {
    let no_leader = ErrorCode::LeaderNotAvailable.to_string();
    loop {
        match session.admin.wait_for_leaders(topic).await {
            Ok(_) => return Ok(()),
            Err(AdminError::TimedOut(Some(last))) if last == no_leader => {
                eprintln!("waiting: the brokers are downloading {topic}");
            }
            Err(error) => return Err(Failure::from(error).context("wait for the download")),
        }
    }
}

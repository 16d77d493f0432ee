//! `backup restore-topic`: creates a topic from a restore point, and commits its groups' offsets.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{AdminError, CommittedOffset, ErrorCode, RestoredOffset, TopicPartition};
use serde_json::{Value, json};

use crate::{
    failure::{Failure, Outcome},
    offset_range::{self, OffsetRange},
    output::{Details, Report},
    session::Session,
    text::one_line,
    time::{parse_timestamp_or_age, show_timestamp},
};

pub(super) const EXAMPLES: &str = "\
Examples:
  ottla backup restore-topic orders --as orders-restored --wait
  ottla backup restore-topic orders --as orders-at-noon --time 2026-03-01T12:00:00Z";

#[derive(Debug, Args)]
pub(super) struct RestoreArguments {
    /// Name of the topic in the backup
    #[arg(value_name = "TOPIC")]
    source: String,
    /// Name of the new topic
    #[arg(long = "as", value_name = "NEW")]
    target: String,
    /// Ignore restore points after this time, given as a timestamp or as an age such as `2h`
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp_or_age)]
    time: Option<i64>,
    /// Wait until the records are downloaded and print their counts, even if that takes more than
    /// a few seconds
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(session: &Session, arguments: &RestoreArguments) -> Outcome {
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
    let mut committed = Vec::new();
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
            continue;
        }
        committed.extend(rows);
        if rows[0].is_share_group {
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
    let is_downloaded = if arguments.wait {
        wait_for_download(session, target).await?;
        true
    } else {
        // This short wait is enough for an empty topic, which is probably not what the user wants.
        let session = session.for_report();
        session.admin.wait_for_leaders(target).await.is_ok()
    };
    let (state, ranges) = if is_downloaded {
        ("restored", offset_range::of_topic(session, target).await)
    } else {
        ("is being restored", Vec::new())
    };
    let done = format!("{state} from the point of {time}");
    let mut details = restore_details(target, &ranges, &committed);
    details.fields["point_time_ms"] = json!(begun.point_time_ms);
    let mut report = Report::new(session.format);
    report.add_detailed(target, &done, Ok::<_, Failure>(details));
    let shown = report.end();
    if offset_range::total(&ranges) == Some(0) {
        eprintln!(
            "ottla: warning: {source} was empty at that point. `ottla backup list --topic {source}` shows its records at each point; choose one with --time"
        );
    } else if !is_downloaded {
        eprintln!(
            "ottla: `ottla topic offsets {target}` counts its records once they are downloaded"
        );
    }
    // If stdout is a closed pipe, `shown` has exit code 0. Return it only if there are no errors.
    if offset_errors.is_empty() {
        return shown;
    }
    Err(Failure::failed(format!(
        "{target}: {done}, but without the offsets of some groups"
    )))
}

/// Reports the records of a restored topic, and the offsets that were committed for it.
fn restore_details(topic: &str, ranges: &[OffsetRange], groups: &[&RestoredOffset]) -> Details {
    let mut details = offset_range::details(ranges);
    let mut rows = Vec::new();
    for row in groups {
        let group = row.group.as_str();
        let RestoredOffset {
            partition, offset, ..
        } = row;
        details
            .lines
            .push(format!("group {group}: {topic}-{partition} at {offset}"));
        rows.push(json!({"group": group, "partition": partition, "offset": offset}));
    }
    details.fields["groups"] = Value::Array(rows);
    details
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

//! `topic delete-records`: advances the log start offset of partitions.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{AdminError, ErrorCode, IsolationLevel, OffsetSpec, TopicPartition};

use super::{offsets, select};
use crate::{
    confirm::Confirm,
    failure::{Failure, Outcome},
    items::{TopicSlice, show_slices},
    offset_range::{OffsetRange, known_offsets},
    output::{Details, Report},
    session::Session,
    time::{parse_timestamp_or_age, show_timestamp},
};

const EXAMPLES: &str = "\
Examples:
  ottla topic delete-records orders:0 --before-offset 1000
      set the log start offset of partition 0 to 1000
  ottla topic delete-records orders --before-time 7d
      delete records older than a week
  ottla topic delete-records orders --all

--before-time deletes up to the first record at or after that time, or all records if there is none.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = clap::ArgGroup::new("until").required(true))]
pub(crate) struct DeleteRecordsArguments {
    /// Topics or partitions, as TOPIC or TOPIC:0,1
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    slices: Vec<TopicSlice>,
    /// Delete the records below this offset in each partition
    #[arg(long, value_name = "OFFSET", group = "until", value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete the records before this time, given as a timestamp or as an age such as `7d`
    #[arg(long, value_name = "TIME", group = "until", value_parser = parse_timestamp_or_age)]
    before_time: Option<i64>,
    /// Delete all existing records
    #[arg(long, group = "until")]
    all: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn run(session: &Session, arguments: &DeleteRecordsArguments) -> Outcome {
    let partitions = select::partitions_of(session, &arguments.slices).await?;
    let before: BTreeMap<TopicPartition, Option<i64>> = match arguments.before_time {
        None => partitions
            .iter()
            .map(|partition| (partition.clone(), arguments.before_offset))
            .collect(),
        Some(timestamp) => ends_of_older_records(session, &partitions, timestamp).await?,
    };
    let which = match (arguments.before_offset, arguments.before_time) {
        (Some(offset), _) => format!("the records below offset {offset}"),
        (_, Some(time)) => format!("the records before {}", show_timestamp(time)),
        _ => "all records".to_owned(),
    };
    let action = format!(
        "delete {which} of {} for good",
        show_slices(&arguments.slices)
    );
    arguments.confirm.require(&action)?;
    let old_starts = known_offsets(&session.for_report(), &partitions, OffsetSpec::Earliest).await;
    let mut report = Report::new(session.format);
    for (partition, result) in session.admin.delete_records(before).await {
        let done = match &result {
            Ok(start) => format!("begins at {start}"),
            Err(_) => String::new(),
        };
        // DeleteRecords returns only an error code, so explain here how to lift the protection.
        let result = result.map_err(|error| match error {
            AdminError::Rejected(error) if error.code == ErrorCode::InvalidTopicException => {
                Failure::failed("internal topics are protected against DeleteRecords").hint(
                    "to override, set the topic's configs ottla.internal.topic.protection=false, retention.ms=-1 and \
                     cleanup.policy=compact,delete; afterwards set cleanup.policy=compact, and unset the other two",
                )
            }
            AdminError::Rejected(error) if error.code == ErrorCode::PolicyViolation => {
                Failure::failed("the topic is compacted or read-only").hint(
                    "for a compacted topic, first set cleanup.policy=compact,delete, which also turns on retention",
                )
            }
            error => error.into(),
        });
        let details = result.map(|start| {
            let deleted = OffsetRange {
                partition: partition.clone(),
                offsets: old_starts.get(&partition).map(|old| *old..start),
            };
            Details {
                summary: format!("deleted {}", deleted.show()),
                lines: Vec::new(),
                fields: deleted.to_json(),
            }
        });
        report.add_detailed(partition.to_string(), done, details);
    }
    report.end()
}

/// Returns each partition's first offset at or after `timestamp`, or its end if all its records are
/// older.
async fn ends_of_older_records(
    session: &Session,
    partitions: &[TopicPartition],
    timestamp: i64,
) -> Outcome<BTreeMap<TopicPartition, Option<i64>>> {
    let list = |spec| offsets::list(session, partitions, spec, IsolationLevel::ReadUncommitted);
    // Read the ends first, so that a record that arrives between the two lookups is kept.
    let ends = list(OffsetSpec::Latest).await?;
    let newer = list(OffsetSpec::Timestamp(timestamp)).await?;
    let offsets = ends.into_iter().map(|(partition, end)| {
        let first_newer = newer.get(&partition).and_then(|found| found.offset);
        match first_newer.or(end.offset) {
            Some(offset) => Ok((partition, Some(offset))),
            None => Err(Failure::failed("its leader reported no end offset").context(partition)),
        }
    });
    offsets.collect()
}

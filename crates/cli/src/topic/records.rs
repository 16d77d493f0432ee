//! `topic delete-records`: the oldest records go.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::{IsolationLevel, OffsetSpec, TopicPartition};

use super::{offsets, select};
use crate::{
    failure::{Failure, Outcome},
    items::TopicSlice,
    output::Report,
    session::Session,
    time::parse_moment_or_ago,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic delete-records orders:0 --before-offset 1000
      offset 1000 becomes the first of partition 0
  ottla topic delete-records orders --before-time 7d
      what is older than a week goes; a partition without younger records is left as it is
  ottla topic delete-records orders --all";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = clap::ArgGroup::new("until").required(true))]
pub(crate) struct DeleteRecordsArguments {
    /// Topics, or some of their partitions: TOPIC or TOPIC:0,1
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    slices: Vec<TopicSlice>,
    /// Everything below this offset, in each partition
    #[arg(long, value_name = "OFFSET", group = "until", value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Everything before the first record of this time (or so long ago) or later
    #[arg(long, value_name = "TIME", group = "until", value_parser = parse_moment_or_ago)]
    before_time: Option<i64>,
    /// Everything there is now
    #[arg(long, group = "until")]
    all: bool,
}

pub(crate) async fn run(session: &Session, arguments: &DeleteRecordsArguments) -> Outcome {
    let partitions = select::partitions_of(session, &arguments.slices).await?;
    let before: BTreeMap<TopicPartition, Option<i64>> = match arguments.before_time {
        None => partitions
            .into_iter()
            .map(|partition| (partition, arguments.before_offset))
            .collect(),
        Some(moment) => {
            let spec = OffsetSpec::Timestamp(moment);
            let isolation = IsolationLevel::ReadUncommitted;
            let found = offsets::list(session, &partitions, spec, isolation).await?;
            let known = found.into_iter();
            known
                .filter_map(|(partition, found)| Some((partition, Some(found.offset?))))
                .collect()
        }
    };
    if before.is_empty() {
        return Err(
            Failure::not_found("no partition has a record of that time or later")
                .hint("--all deletes everything there is"),
        );
    }
    let mut report = Report::new(session.format);
    for (partition, result) in session.admin.delete_records(before).await {
        let done = match &result {
            Ok(start) => format!("begins at {start}"),
            Err(_) => String::new(),
        };
        report.add(partition.to_string(), done, result.map(|_| ()));
    }
    report.end()
}

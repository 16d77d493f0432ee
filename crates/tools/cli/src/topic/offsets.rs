//! `topic offsets`: shows earliest and latest offsets, or looks up offsets by timestamp.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use ottla_client::{IsolationLevel, ListedOffset, OffsetSpec, TopicPartition};
use serde::Serialize;

use super::select;
use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    items::{TopicSlice, or_dash},
    output::{Columns, print_json},
    session::Session,
    time::{parse_timestamp_or_age, show_timestamp},
};

const EXAMPLES: &str = "\
Examples:
  ottla topic offsets orders
      earliest and latest offset of each partition, and their difference
  ottla topic offsets orders:0,1 --at 2026-01-31T10:00:00Z
      the first offset at or after that time
  ottla topic offsets orders --at 2h
      the first offset within the last two hours
  ottla topic offsets orders --spec max-timestamp";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct OffsetsArguments {
    /// Topics or partitions, as TOPIC or TOPIC:0,1
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    slices: Vec<TopicSlice>,
    /// Show only this kind of offset
    #[arg(long, value_enum, conflicts_with = "at")]
    spec: Option<Spec>,
    /// Show the first offset at or after this time, given as a timestamp or as an age such as `2h`
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp_or_age)]
    at: Option<i64>,
    /// Use the last stable offset as the latest offset
    #[arg(long)]
    read_committed: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Spec {
    /// The log start offset
    Earliest,
    /// The high watermark, or the last stable offset with --read-committed
    Latest,
    /// The offset of the record with the highest timestamp
    MaxTimestamp,
    /// The first offset on the leader's disk
    EarliestLocal,
    /// The last offset in tiered storage
    LatestTiered,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    earliest: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    latest: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<i64>,
    offset: Option<i64>,
    timestamp: Option<i64>,
    leader_epoch: Option<i32>,
}

pub(crate) async fn run(session: &Session, arguments: &OffsetsArguments) -> Outcome {
    let partitions = select::partitions_of(session, &arguments.slices).await?;
    let isolation = if arguments.read_committed {
        IsolationLevel::ReadCommitted
    } else {
        IsolationLevel::ReadUncommitted
    };
    let spec = match (arguments.spec, arguments.at) {
        (_, Some(timestamp)) => Some(OffsetSpec::Timestamp(timestamp)),
        (Some(Spec::Earliest), None) => Some(OffsetSpec::Earliest),
        (Some(Spec::Latest), None) => Some(OffsetSpec::Latest),
        (Some(Spec::MaxTimestamp), None) => Some(OffsetSpec::MaxTimestamp),
        (Some(Spec::EarliestLocal), None) => Some(OffsetSpec::EarliestLocal),
        (Some(Spec::LatestTiered), None) => Some(OffsetSpec::LatestTiered),
        (None, None) => None,
    };
    match spec {
        Some(spec) => print_offsets(session, &partitions, spec, isolation).await,
        None => print_ranges(session, &partitions, isolation).await,
    }
}

/// Lists an offset for each partition. Fails if any partition cannot be queried.
pub(crate) async fn list(
    session: &Session,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Outcome<BTreeMap<TopicPartition, ListedOffset>> {
    let wanted = partitions
        .iter()
        .map(|partition| (partition.clone(), spec))
        .collect();
    let responses = session.admin.list_offsets(wanted, isolation).await;
    let count = responses.len();
    let mut found = BTreeMap::new();
    let mut failures = Vec::new();
    for (partition, response) in responses {
        match response {
            Ok(offset) => {
                found.insert(partition, offset);
            }
            Err(error) => failures.push(Failure::from(error).context(partition)),
        }
    }
    match failures.into_iter().next() {
        None => Ok(found),
        Some(first) if found.is_empty() => Err(first),
        Some(mut first) => {
            let missing = count - found.len();
            first.message = format!("{missing} of {count} partitions: {}", first.message);
            Err(Failure {
                exit: Exit::Failed,
                ..first
            })
        }
    }
}

async fn print_offsets(
    session: &Session,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Outcome {
    let found = list(session, partitions, spec, isolation).await?;
    let rows: Vec<Row> = found
        .into_iter()
        .map(|(partition, found)| Row {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            earliest: None,
            latest: None,
            records: None,
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        })
        .collect();
    if session.format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&["TOPIC", "PARTITION#", "OFFSET#", "TIMESTAMP", "EPOCH#"]);
    for row in rows {
        columns.row([
            row.topic,
            row.partition.to_string(),
            or_dash(row.offset),
            or_dash(row.timestamp.map(show_timestamp)),
            or_dash(row.leader_epoch),
        ]);
    }
    columns.print()
}

async fn print_ranges(
    session: &Session,
    partitions: &[TopicPartition],
    isolation: IsolationLevel,
) -> Outcome {
    let earliest = list(session, partitions, OffsetSpec::Earliest, isolation).await?;
    let latest = list(session, partitions, OffsetSpec::Latest, isolation).await?;
    let rows: Vec<Row> = partitions
        .iter()
        .map(|partition| {
            let first = earliest.get(partition).and_then(|found| found.offset);
            let next = latest.get(partition);
            let end = next.and_then(|found| found.offset);
            Row {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                earliest: first,
                latest: end,
                records: first.zip(end).map(|(first, end)| end.saturating_sub(first)),
                offset: end,
                timestamp: None,
                leader_epoch: next.and_then(|found| found.leader_epoch),
            }
        })
        .collect();
    if session.format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&["TOPIC", "PARTITION#", "EARLIEST#", "LATEST#", "BETWEEN#"]);
    for row in rows {
        columns.row([
            row.topic,
            row.partition.to_string(),
            or_dash(row.earliest),
            or_dash(row.latest),
            or_dash(row.records),
        ]);
    }
    columns.print()
}

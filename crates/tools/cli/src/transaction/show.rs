//! `transaction list` and `transaction describe`.

use std::sync::Arc;

use clap::{ArgGroup, Args};
use ottla_client::TopicPartition;
use serde::Serialize;

use super::hanging::find_open;
use crate::{
    arguments::Format,
    clock::wall_clock_ms,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, print_json},
    pattern::{Pattern, any_matches},
    session::Session,
    time::show_timestamp,
    topic::matching_topics,
};

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("by_partition").conflicts_with_all(["ids", "states"]),
    after_help = "Examples:\n  ottla transaction list\n  \
    ottla transaction list --id 'billing-*' --state ongoing\n  \
    ottla transaction list --open --topic orders\n  \
    ottla transaction list --hanging\n      \
    the exit code is 3 if no transaction is hanging"
)]
pub(crate) struct ListArguments {
    /// List only transactional ids matching this name, glob or '/regex/'
    #[arg(long = "id", value_name = "PATTERN")]
    ids: Vec<Pattern>,
    /// List only transactional ids in this state, such as ongoing or empty (repeatable)
    #[arg(long = "state", value_name = "STATE")]
    states: Vec<String>,
    /// List each partition's open transactions, which hold back its last stable offset
    #[arg(long, group = "by_partition")]
    open: bool,
    /// Like --open, but list only transactions that no coordinator will end
    #[arg(long, group = "by_partition")]
    hanging: bool,
    /// With --open or --hanging, search only topics matching this name, glob or '/regex/'
    #[arg(long = "topic", value_name = "PATTERN", requires = "by_partition")]
    topics: Vec<Pattern>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla transaction describe billing-1 billing-2")]
pub(crate) struct DescribeArguments {
    /// Transactional ids to describe
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
}

#[derive(Serialize)]
struct Listed {
    transactional_id: String,
    state: String,
    coordinator: i32,
    producer_id: i64,
}

#[derive(Serialize)]
struct Open {
    topic: String,
    partition: i32,
    start_offset: i64,
    producer_id: i64,
    producer_epoch: i32,
    last_timestamp: i64,
    transactional_id: Option<String>,
    hanging: bool,
}

#[derive(Serialize)]
struct Described<'a> {
    transactional_id: &'a str,
    state: String,
    coordinator: i32,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    /// Age of the transaction, unless it has ended.
    open_ms: Option<i64>,
    partitions: Vec<String>,
}

pub(crate) async fn list(session: &Session, arguments: &ListArguments) -> Outcome {
    if arguments.open || arguments.hanging {
        return list_open(session, arguments).await;
    }
    let ListArguments { ids, states, .. } = arguments;
    let mut listings = tokio::join!(
        session.admin.list_transactions(),
        session.warn_if_offline("__transaction_state")
    )
    .0?;
    listings.retain(|id, listing| {
        let is_current = |state: &String| state.eq_ignore_ascii_case(listing.state.name());
        any_matches(ids, id) && (states.is_empty() || states.iter().any(is_current))
    });
    let rows = listings
        .into_iter()
        .map(|(transactional_id, listing)| Listed {
            transactional_id,
            state: listing.state.to_string(),
            coordinator: listing.coordinator.get(),
            producer_id: listing.producer_id.0,
        });
    let rows: Vec<Listed> = rows.collect();
    let header = ["TRANSACTIONAL-ID", "STATE", "COORDINATOR#", "PRODUCER-ID#"];
    print(session, &rows, header, |row| {
        [
            row.transactional_id.clone(),
            row.state.clone(),
            row.coordinator.to_string(),
            row.producer_id.to_string(),
        ]
    })?;
    if rows.is_empty() && !(ids.is_empty() && states.is_empty()) {
        return Err(Failure::not_found("no transaction matches"));
    }
    Ok(())
}

async fn list_open(session: &Session, arguments: &ListArguments) -> Outcome {
    let mut partitions = Vec::new();
    for (name, topic) in matching_topics(session, &arguments.topics).await? {
        let indexes = topic.partitions.keys();
        partitions.extend(indexes.map(|index| TopicPartition::new(Arc::clone(&name), *index)));
    }
    let mut found = find_open(session, &partitions).await?;
    found.retain(|open| open.is_hanging || !arguments.hanging);
    let rows = found.into_iter().map(|open| Open {
        topic: open.partition.topic.to_string(),
        partition: open.partition.partition,
        start_offset: open.start_offset,
        producer_id: open.producer.producer_id.0,
        producer_epoch: open.producer.producer_epoch,
        last_timestamp: open.producer.last_timestamp,
        transactional_id: open.transactional_id,
        hanging: open.is_hanging,
    });
    let rows: Vec<Open> = rows.collect();
    let header = [
        "PARTITION",
        "START-OFFSET#",
        "PRODUCER-ID#",
        "EPOCH#",
        "LAST-WRITE",
        "TRANSACTIONAL-ID",
        "HANGING",
    ];
    print(session, &rows, header, |row| {
        [
            format!("{}:{}", row.topic, row.partition),
            row.start_offset.to_string(),
            row.producer_id.to_string(),
            row.producer_epoch.to_string(),
            show_timestamp(row.last_timestamp),
            or_dash(row.transactional_id.as_ref()),
            if row.hanging { "yes" } else { "no" }.to_owned(),
        ]
    })?;
    if rows.is_empty() {
        let kind = if arguments.hanging { "hanging" } else { "open" };
        return Err(Failure::not_found(format!("no transaction is {kind}")));
    }
    Ok(())
}

pub(crate) async fn describe(session: &Session, arguments: &DescribeArguments) -> Outcome {
    let mut rows = Vec::new();
    for id in &arguments.ids {
        let described = session.admin.describe_transaction(id).await;
        let described = described.map_err(|error| Failure::from(error).context(id))?;
        let started = described
            .start_time_ms
            .filter(|_| !described.partitions.is_empty());
        let partitions = described.partitions.iter();
        rows.push(Described {
            transactional_id: id,
            state: described.state.to_string(),
            coordinator: described.coordinator.get(),
            producer_id: described.producer_id.0,
            producer_epoch: described.producer_epoch,
            timeout_ms: described.timeout_ms,
            open_ms: started.map(|started| (wall_clock_ms() - started).max(0)),
            partitions: partitions
                .map(|p| format!("{}:{}", p.topic, p.partition))
                .collect(),
        });
    }
    let header = [
        "TRANSACTIONAL-ID",
        "STATE",
        "COORDINATOR#",
        "PRODUCER-ID#",
        "EPOCH#",
        "TIMEOUT-MS#",
        "OPEN-MS#",
        "PARTITIONS",
    ];
    print(session, &rows, header, |row| {
        [
            row.transactional_id.to_owned(),
            row.state.clone(),
            row.coordinator.to_string(),
            row.producer_id.to_string(),
            row.producer_epoch.to_string(),
            row.timeout_ms.to_string(),
            or_dash(row.open_ms),
            row.partitions.join(","),
        ]
    })
}

fn print<Row: Serialize, const COLUMNS: usize>(
    session: &Session,
    rows: &[Row],
    header: [&str; COLUMNS],
    cells: impl Fn(&Row) -> [String; COLUMNS],
) -> Outcome {
    if session.format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&header);
    for row in rows {
        columns.row(cells(row));
    }
    columns.print()
}

//! `topic list`: prints one summary row per topic.

use std::collections::BTreeMap;

use clap::Args;
use ottla_client::PartitionDescription;
use serde::Serialize;

use super::select::{self, Filters};
use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    output::{Columns, print_json},
    session::Session,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic list
  ottla topic list --deleted
  ottla topic list --topic 'orders-*' --exclude-internal
  ottla topic list --under-replicated -o json
      exits with code 3 if no topic is under-replicated, and with 1 if the metadata may be stale;
      to check whether a node can be restarted, use `ottla cluster health`";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ListArguments {
    #[command(flatten)]
    filters: Filters,
    /// List only deleted topics that can still be undeleted
    #[arg(long, conflicts_with = "Filters")]
    deleted: bool,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    id: Option<String>,
    partitions: usize,
    replication_factor: usize,
    internal: bool,
    /// The number of under-replicated partitions. This field and `unavailable` are `None` if the
    /// metadata is stale.
    under_replicated: Option<usize>,
    unavailable: Option<usize>,
}

pub(crate) async fn run(session: &Session, arguments: &ListArguments) -> Outcome {
    if arguments.deleted {
        return super::undelete::list(session).await;
    }
    let filters = &arguments.filters;
    let topics = filters.topics(session).await?;
    let min_isr = if filters.under_min_isr {
        select::min_isr(session, &topics).await?
    } else {
        BTreeMap::new()
    };
    let mut by_topic: BTreeMap<_, Vec<PartitionDescription>> = BTreeMap::new();
    for (partition, description) in select::from_metadata(&topics) {
        let own = by_topic.entry(partition.topic).or_default();
        own.push(description);
    }
    let mut rows = Vec::new();
    for (name, topic) in &topics {
        let own = by_topic.get(name).map_or(&[][..], Vec::as_slice);
        let min = min_isr.get(name).copied();
        let is_kept = own.iter().any(|partition| filters.keeps(partition, min));
        if filters.filters_partitions() && !is_kept {
            continue;
        }
        let count = |holds: fn(&PartitionDescription) -> bool| {
            // A partition filter has made the brokers confirm their metadata, so the counts are
            // reliable even if the session was stale when it connected.
            let is_known = !session.is_stale || filters.filters_partitions();
            is_known.then(|| own.iter().filter(|partition| holds(partition)).count())
        };
        rows.push(Row {
            topic: name.to_string(),
            id: topic.id.map(|id| id.to_string()),
            partitions: own.len(),
            replication_factor: own.iter().map(|p| p.replicas.len()).max().unwrap_or(0),
            internal: topic.is_internal,
            under_replicated: count(|partition| partition.isr.len() < partition.replicas.len()),
            unavailable: count(|partition| partition.leader.is_none()),
        });
    }
    show(session, &rows)?;
    if rows.is_empty() && filters.is_any() {
        return Err(Failure::not_found("no topic matches"));
    }
    Ok(())
}

fn show(session: &Session, rows: &[Row]) -> Outcome {
    if session.format == Format::Json {
        return print_json(&rows);
    }
    let mut columns = Columns::new(&[
        "TOPIC",
        "PARTITIONS#",
        "REPLICAS#",
        "UNDER-REPLICATED#",
        "UNAVAILABLE#",
        "INTERNAL",
    ]);
    let count = |count: Option<usize>| count.map_or("?".to_owned(), |count| count.to_string());
    for row in rows {
        columns.row([
            row.topic.clone(),
            row.partitions.to_string(),
            row.replication_factor.to_string(),
            count(row.under_replicated),
            count(row.unavailable),
            if row.internal { "yes" } else { "-" }.to_owned(),
        ]);
    }
    columns.print()
}

//! `topic describe`: partitions and configs of topics.

use std::{collections::BTreeMap, sync::Arc};

use clap::Args;
use ottla_client::{ConfigResource, PartitionDescription, Topic, TopicPartition};
use serde::Serialize;

use super::select::{self, Filters};
use crate::{
    arguments::Format,
    config::SOURCE_TOPIC,
    failure::{Failure, Outcome},
    items::{numbers, or_dash, show_ids},
    output::{Columns, print, print_json},
    pattern::Pattern,
    session::Session,
    text::one_line,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic describe orders
  ottla topic describe 'orders-*' payments
  ottla topic describe --under-min-isr";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DescribeArguments {
    /// Topic names, globs or '/regexes/' (default: all topics)
    #[arg(value_name = "TOPIC")]
    names: Vec<Pattern>,
    #[command(flatten)]
    filters: Filters,
}

#[derive(Serialize)]
struct Described {
    topic: String,
    id: Option<String>,
    internal: bool,
    configs: BTreeMap<String, Option<String>>,
    partitions: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    partition: i32,
    leader: Option<i32>,
    leader_epoch: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    elr: Option<Vec<i32>>,
    last_known_elr: Option<Vec<i32>>,
    offline_replicas: Vec<i32>,
    #[serde(skip)]
    cells: Vec<String>,
}

pub(crate) async fn run(session: &Session, arguments: &DescribeArguments) -> Outcome {
    let mut filters = arguments.filters.clone();
    filters.topics.extend(arguments.names.iter().cloned());
    let topics = filters.topics(session).await?;
    let (partitions, has_elr) = select::describe_partitions(session, &topics).await?;
    let min_isr = if filters.under_min_isr {
        select::min_isr(session, &topics).await?
    } else {
        BTreeMap::new()
    };
    let mut rows: BTreeMap<Arc<str>, Vec<Row>> = BTreeMap::new();
    for (partition, description) in &partitions {
        let min = min_isr.get(&partition.topic).copied();
        if filters.keeps(description, min) {
            let topic_rows = rows.entry(Arc::clone(&partition.topic)).or_default();
            topic_rows.push(row(partition, description, has_elr));
        }
    }
    let mut configs = config_overrides(session, &topics).await?;
    let mut described = Vec::new();
    for (name, topic) in &topics {
        let partitions = rows.remove(name).unwrap_or_default();
        if partitions.is_empty() && filters.filters_partitions() {
            continue;
        }
        described.push(Described {
            topic: name.to_string(),
            id: topic.id.map(|id| id.to_string()),
            internal: topic.is_internal,
            configs: configs.remove(&**name).unwrap_or_default(),
            partitions,
        });
    }
    show(session, &described)?;
    if described.is_empty() && filters.is_any() {
        return Err(Failure::not_found("no topic matches"));
    }
    Ok(())
}

async fn config_overrides(
    session: &Session,
    topics: &BTreeMap<Arc<str>, Topic>,
) -> Outcome<BTreeMap<String, BTreeMap<String, Option<String>>>> {
    let mut found = BTreeMap::new();
    let resources: Vec<ConfigResource> = topics
        .keys()
        .map(|name| ConfigResource::Topic(name.to_string()))
        .collect();
    for resources in resources.chunks(100) {
        let described = session
            .admin
            .describe_configs_of(resources, None, false)
            .await?;
        for (resource, configs) in described {
            let ConfigResource::Topic(name) = resource else {
                continue;
            };
            // The topic may have been deleted since it was listed.
            let Ok(configs) = configs else { continue };
            let own = configs
                .into_iter()
                .filter(|(_, entry)| entry.source == SOURCE_TOPIC)
                .map(|(key, entry)| (key, entry.value));
            found.insert(name, own.collect());
        }
    }
    Ok(found)
}

fn row(partition: &TopicPartition, description: &PartitionDescription, has_elr: bool) -> Row {
    let candidates = |ids: &[ottla_client::BrokerId]| match ids {
        _ if !has_elr => "?".to_owned(),
        [] => "-".to_owned(),
        ids => show_ids(ids),
    };
    let cells = vec![
        partition.partition.to_string(),
        description
            .leader
            .map_or_else(|| "none".to_owned(), |id| id.to_string()),
        or_dash(description.leader_epoch),
        show_ids(&description.replicas),
        show_ids(&description.isr),
        candidates(&description.eligible_leader_replicas),
        candidates(&description.last_known_elr),
        match &description.offline_replicas[..] {
            [] => "-".to_owned(),
            offline => show_ids(offline),
        },
    ];
    Row {
        partition: partition.partition,
        leader: description.leader.map(ottla_client::BrokerId::get),
        leader_epoch: description.leader_epoch,
        replicas: numbers(&description.replicas),
        isr: numbers(&description.isr),
        elr: has_elr.then(|| numbers(&description.eligible_leader_replicas)),
        last_known_elr: has_elr.then(|| numbers(&description.last_known_elr)),
        offline_replicas: numbers(&description.offline_replicas),
        cells,
    }
}

fn show(session: &Session, described: &[Described]) -> Outcome {
    if session.format == Format::Json {
        return print_json(&described);
    }
    for (index, topic) in described.iter().enumerate() {
        let mut head = String::new();
        if index > 0 {
            head.push('\n');
        }
        head.push_str(&format!(
            "{}  id {}",
            topic.topic,
            or_dash(topic.id.as_ref())
        ));
        for (key, value) in &topic.configs {
            let value = value.as_deref().unwrap_or("(hidden)");
            head.push_str(&format!("  {key}={}", one_line(value)));
        }
        head.push('\n');
        print(&head)?;
        let mut columns = Columns::new(&[
            "PARTITION#",
            "LEADER#",
            "EPOCH#",
            "REPLICAS",
            "ISR",
            "ELR",
            "LAST-KNOWN-ELR",
            "OFFLINE",
        ]);
        for row in &topic.partitions {
            columns.row(row.cells.iter().cloned());
        }
        columns.print()?;
    }
    Ok(())
}

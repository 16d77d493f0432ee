//! `topic describe`: partitions, offsets, sizes and configs of topics.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clap::Args;
use futures::future::join_all;
use ottla_client::{
    BrokerId, ConfigResource, IsolationLevel, OffsetSpec, PartitionDescription, Topic,
    TopicPartition,
};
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
    text::{one_line, show_bytes},
};

const EXAMPLES: &str = "\
Examples:
  ottla topic describe orders
  ottla topic describe 'orders-*' payments
  ottla topic describe --under-min-isr";

/// How long to wait for offsets and sizes. The command must stay usable while a leader is down.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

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
    #[serde(flatten)]
    log: LeaderLog,
    #[serde(skip)]
    cells: Vec<String>,
}

/// What the leader reports about its log. A field is `None` if the leader does not answer in time,
/// or if the user may not see it.
#[derive(Clone, Copy, Default, Serialize)]
struct LeaderLog {
    earliest: Option<i64>,
    latest: Option<i64>,
    size_bytes: Option<u64>,
}

pub(crate) async fn run(session: &Session, arguments: &DescribeArguments) -> Outcome {
    let mut filters = arguments.filters.clone();
    filters.topics.extend(arguments.names.iter().cloned());
    let topics = filters.topics(session).await?;
    let (mut partitions, has_elr) = select::describe_partitions(session, &topics).await?;
    let min_isr = if filters.under_min_isr {
        select::min_isr(session, &topics).await?
    } else {
        BTreeMap::new()
    };
    partitions.retain(|partition, description| {
        filters.keeps(description, min_isr.get(&partition.topic).copied())
    });
    let logs = leader_logs(session, &partitions).await;
    let mut rows: BTreeMap<Arc<str>, Vec<Row>> = BTreeMap::new();
    for (partition, description) in &partitions {
        let log = logs.get(partition).copied().unwrap_or_default();
        let topic_rows = rows.entry(Arc::clone(&partition.topic)).or_default();
        topic_rows.push(row(partition, description, log, has_elr));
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

async fn leader_logs(
    session: &Session,
    partitions: &BTreeMap<TopicPartition, PartitionDescription>,
) -> BTreeMap<TopicPartition, LeaderLog> {
    let admin = session
        .admin
        .clone()
        .timeout(session.timeout.min(LEADER_TIMEOUT));
    let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    for (partition, description) in partitions {
        if let Some(leader) = description.leader {
            by_leader.entry(leader).or_default().push(partition.clone());
        }
    }
    let query = async |(leader, led): (BrokerId, Vec<TopicPartition>)| {
        let offsets = |spec| {
            let wanted = led.iter().map(|partition| (partition.clone(), spec));
            admin.list_offsets(wanted.collect(), IsolationLevel::ReadUncommitted)
        };
        let (earliest, latest, dirs) = tokio::join!(
            offsets(OffsetSpec::Earliest),
            offsets(OffsetSpec::Latest),
            admin.describe_log_dirs_of(leader, Some(&led)),
        );
        let dirs = dirs.unwrap_or_default();
        Vec::from_iter(led.into_iter().map(|partition| {
            let replica = dirs.iter().find_map(|dir| dir.replicas.get(&partition));
            let log = LeaderLog {
                earliest: earliest
                    .get(&partition)
                    .and_then(|found| found.as_ref().ok()?.offset),
                latest: latest
                    .get(&partition)
                    .and_then(|found| found.as_ref().ok()?.offset),
                size_bytes: replica.and_then(|replica| replica.size_bytes.try_into().ok()),
            };
            (partition, log)
        }))
    };
    let logs = join_all(by_leader.into_iter().map(query)).await;
    logs.into_iter().flatten().collect()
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

fn row(
    partition: &TopicPartition,
    description: &PartitionDescription,
    log: LeaderLog,
    has_elr: bool,
) -> Row {
    let candidates = |ids: &[BrokerId]| match ids {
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
        or_dash(log.earliest),
        or_dash(log.latest),
        or_dash(log.size_bytes.map(show_bytes)),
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
        leader: description.leader.map(BrokerId::get),
        leader_epoch: description.leader_epoch,
        replicas: numbers(&description.replicas),
        isr: numbers(&description.isr),
        elr: has_elr.then(|| numbers(&description.eligible_leader_replicas)),
        last_known_elr: has_elr.then(|| numbers(&description.last_known_elr)),
        offline_replicas: numbers(&description.offline_replicas),
        log,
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
            "EARLIEST#",
            "LATEST#",
            "SIZE#",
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

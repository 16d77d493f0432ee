//! Resolves topic and partition arguments against the cluster's metadata.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use clap::Args;
use ottla_client::{
    AdminError, ConfigResource, ErrorCode, Metadata, PartitionDescription, RequestError, Topic,
    TopicPartition,
};
use tokio::time::{Instant, sleep};

use crate::{
    failure::{Failure, Outcome},
    items::TopicSlice,
    pattern::{Pattern, any_matches},
    session::Session,
};

const TOPICS_PER_REQUEST: usize = 500;

/// How long to retry before reporting a topic as missing. A new topic takes time to reach every
/// broker's metadata, but shell scripts use a topic right after creating it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Filters for topics and partitions.
#[derive(Clone, Debug, Args)]
pub(crate) struct Filters {
    /// Show only topics matching this name, glob ('orders-*') or '/regex/' (repeatable)
    #[arg(long = "topic", value_name = "PATTERN")]
    pub(crate) topics: Vec<Pattern>,
    /// Hide internal topics such as `__consumer_offsets`
    #[arg(long)]
    pub(crate) exclude_internal: bool,
    /// Show only under-replicated partitions
    #[arg(long)]
    pub(crate) under_replicated: bool,
    /// Show only partitions without a leader
    #[arg(long)]
    pub(crate) unavailable: bool,
    /// Show only partitions whose ISR is smaller than min.insync.replicas
    #[arg(long)]
    pub(crate) under_min_isr: bool,
}

impl Filters {
    /// Returns whether any filter is set, in which case an empty result is a "no match" error.
    pub(crate) fn is_any(&self) -> bool {
        !self.topics.is_empty() || self.filters_partitions()
    }

    pub(crate) fn filters_partitions(&self) -> bool {
        self.under_replicated || self.unavailable || self.under_min_isr
    }

    /// Returns the topics that match the name filters. Fails if a literal name does not exist, or
    /// if a filter on partitions would be applied to metadata that may be stale.
    pub(crate) async fn topics(&self, session: &Session) -> Outcome<BTreeMap<Arc<str>, Topic>> {
        if self.filters_partitions() {
            session.require_current().await?;
        }
        let metadata = all_metadata(session, &self.topics).await?;
        filter_topics(metadata, &self.topics, self.exclude_internal)
    }

    /// Returns whether a partition passes the filters.
    pub(crate) fn keeps(&self, partition: &PartitionDescription, min_isr: Option<usize>) -> bool {
        let is_under_min = || min_isr.is_some_and(|min| partition.isr.len() < min);
        (!self.under_replicated || partition.isr.len() < partition.replicas.len())
            && (!self.unavailable || partition.leader.is_none())
            && (!self.under_min_isr || is_under_min())
    }
}

/// Returns the matching topics, including internal ones. Fails if a literal name does not exist.
pub(crate) async fn matching(
    session: &Session,
    patterns: &[Pattern],
) -> Outcome<BTreeMap<Arc<str>, Topic>> {
    filter_topics(all_metadata(session, patterns).await?, patterns, false)
}

/// Fetches the metadata of all topics, briefly waiting for literally named topics to appear.
async fn all_metadata(session: &Session, patterns: &[Pattern]) -> Outcome<Metadata> {
    let named: Vec<&str> = patterns.iter().filter_map(Pattern::literal).collect();
    await_metadata(session, None, &named).await
}

/// Fetches the metadata of `requested` (or of all topics), retrying briefly until it contains every
/// topic in `needed`.
async fn await_metadata(
    session: &Session,
    requested: Option<&[&str]>,
    needed: &[&str],
) -> Outcome<Metadata> {
    let end = Instant::now() + PROPAGATION_TIMEOUT;
    loop {
        let metadata = session.admin.describe_topics(requested).await?;
        if needed.iter().all(|name| is_known(&metadata, name)) || Instant::now() >= end {
            return Ok(metadata);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn is_known(metadata: &Metadata, name: &str) -> bool {
    let topic = metadata.topics.get(name);
    topic.is_some_and(|topic| topic.error != Some(ErrorCode::UnknownTopicOrPartition))
}

fn filter_topics(
    metadata: Metadata,
    patterns: &[Pattern],
    exclude_internal: bool,
) -> Outcome<BTreeMap<Arc<str>, Topic>> {
    for name in patterns.iter().filter_map(Pattern::literal) {
        if !metadata.topics.contains_key(name) {
            return Err(unknown_topic(name));
        }
    }
    let topics = metadata.topics.into_iter().filter(|(name, topic)| {
        any_matches(patterns, name) && !(exclude_internal && topic.is_internal)
    });
    Ok(topics.collect())
}

pub(crate) fn unknown_topic(name: &str) -> Failure {
    Failure::not_found(format!("there is no topic {name}"))
        .hint("`ottla topic list` lists the topics")
}

/// Returns the metadata of the named topics. Fails if one does not exist.
pub(crate) async fn named(session: &Session, names: &[&str]) -> Outcome<BTreeMap<Arc<str>, Topic>> {
    let metadata = await_metadata(session, Some(names), names).await?;
    for name in names {
        if !is_known(&metadata, name) {
            return Err(unknown_topic(name));
        }
        if let Some(error) = metadata.topics.get(*name).and_then(|topic| topic.error) {
            return Err(Failure::failed(error.to_string()).context(name));
        }
    }
    Ok(metadata.topics)
}

/// Expands `TOPIC[:PARTITIONS]` arguments into partitions. Fails if one does not exist.
pub(crate) async fn partitions_of(
    session: &Session,
    slices: &[TopicSlice],
) -> Outcome<Vec<TopicPartition>> {
    let names: Vec<&str> = slices.iter().map(|slice| slice.topic.as_str()).collect();
    let topics = named(session, &names).await?;
    let mut partitions = BTreeSet::new();
    for slice in slices {
        let Some((name, topic)) = topics.get_key_value(slice.topic.as_str()) else {
            return Err(unknown_topic(&slice.topic));
        };
        let numbers = match &slice.partitions {
            Some(numbers) => numbers.clone(),
            None => topic.partitions.keys().copied().collect(),
        };
        for number in numbers {
            if !topic.partitions.contains_key(&number) {
                let count = topic.partitions.len();
                return Err(Failure::not_found(format!(
                    "{name} has no partition {number}: the partition count is {count}"
                )));
            }
            partitions.insert(TopicPartition::new(Arc::clone(name), number));
        }
    }
    Ok(partitions.into_iter().collect())
}

/// Describes partitions with DescribeTopicPartitions, falling back to Metadata. The flag tells
/// whether the result includes eligible leader replicas.
pub(crate) async fn describe_partitions(
    session: &Session,
    topics: &BTreeMap<Arc<str>, Topic>,
) -> Outcome<(BTreeMap<TopicPartition, PartitionDescription>, bool)> {
    let names: Vec<&str> = topics.keys().map(|name| &**name).collect();
    let mut described = BTreeMap::new();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        match session.admin.describe_partitions(names).await {
            Ok(partitions) => described.extend(partitions),
            // The broker does not support DescribeTopicPartitions, so use the Metadata response.
            Err(AdminError::Request(RequestError::UnsupportedVersion { .. })) => {
                return Ok((from_metadata(topics), false));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok((described, true))
}

pub(crate) fn from_metadata(
    topics: &BTreeMap<Arc<str>, Topic>,
) -> BTreeMap<TopicPartition, PartitionDescription> {
    let partitions = topics.iter().flat_map(|(name, topic)| {
        topic.partitions.iter().map(|(number, partition)| {
            let description = PartitionDescription {
                leader: partition.leader,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replicas.clone(),
                isr: partition.isr.clone(),
                eligible_leader_replicas: Vec::new(),
                last_known_elr: Vec::new(),
                offline_replicas: partition.offline_replicas.clone(),
            };
            (TopicPartition::new(Arc::clone(name), *number), description)
        })
    });
    partitions.collect()
}

/// Returns `min.insync.replicas` for each topic.
pub(crate) async fn min_isr(
    session: &Session,
    topics: &BTreeMap<Arc<str>, Topic>,
) -> Outcome<BTreeMap<Arc<str>, usize>> {
    let values = config_values(session, topics, "min.insync.replicas").await?;
    let numbers = values
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.parse().ok()?)));
    Ok(numbers.collect())
}

/// Returns the compacted topics, whose logs may have offset gaps.
pub(crate) async fn compacted(
    session: &Session,
    topics: &BTreeMap<Arc<str>, Topic>,
) -> Outcome<BTreeSet<Arc<str>>> {
    let values = config_values(session, topics, "cleanup.policy").await?;
    let compacted = values
        .into_iter()
        .filter(|(_, value)| value.contains("compact"));
    Ok(compacted.map(|(name, _)| name).collect())
}

async fn config_values(
    session: &Session,
    topics: &BTreeMap<Arc<str>, Topic>,
    key: &str,
) -> Outcome<BTreeMap<Arc<str>, String>> {
    let mut found = BTreeMap::new();
    let names: Vec<&Arc<str>> = topics.keys().collect();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let resources: Vec<ConfigResource> = names
            .iter()
            .map(|name| ConfigResource::Topic(name.to_string()))
            .collect();
        let described = session
            .admin
            .describe_configs_of(&resources, Some(&[key]), false)
            .await?;
        for (resource, configs) in described {
            let ConfigResource::Topic(name) = resource else {
                continue;
            };
            // The topic has been deleted since it was listed.
            if matches!(&configs, Err(error) if error.code == ErrorCode::UnknownTopicOrPartition) {
                continue;
            }
            if let Some(value) = configs?.remove(key).and_then(|entry| entry.value) {
                // A broker returns the value as it was set, and ignores white space around it.
                found.insert(name.into(), value.trim().to_owned());
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use ottla_client::BrokerId;

    use super::*;

    fn filters() -> Filters {
        Filters {
            topics: Vec::new(),
            exclude_internal: false,
            under_replicated: false,
            unavailable: false,
            under_min_isr: false,
        }
    }

    fn partition(leader: Option<i32>, isr: &[i32]) -> PartitionDescription {
        PartitionDescription {
            leader: leader.and_then(BrokerId::new),
            leader_epoch: Some(1),
            replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
            isr: isr.iter().map(|id| BrokerId(*id)).collect(),
            eligible_leader_replicas: Vec::new(),
            last_known_elr: Vec::new(),
            offline_replicas: Vec::new(),
        }
    }

    #[test]
    fn partitions_are_filtered_by_replication_state() {
        let healthy = partition(Some(1), &[1, 2, 3]);
        let degraded = partition(Some(1), &[1]);
        let offline = partition(None, &[]);
        let kept = |filters: &Filters| {
            [&healthy, &degraded, &offline].map(|partition| filters.keeps(partition, Some(2)))
        };
        assert_eq!(kept(&filters()), [true, true, true]);
        let under_replicated = Filters {
            under_replicated: true,
            ..filters()
        };
        assert_eq!(kept(&under_replicated), [false, true, true]);
        let unavailable = Filters {
            unavailable: true,
            ..filters()
        };
        assert_eq!(kept(&unavailable), [false, false, true]);
        let under_min_isr = Filters {
            under_min_isr: true,
            ..filters()
        };
        assert_eq!(kept(&under_min_isr), [false, true, true]);
        assert!(!under_min_isr.keeps(&degraded, None));
    }

    #[test]
    fn a_literal_name_must_exist_but_a_glob_may_match_nothing() {
        let parse = |text: &str| text.parse::<Pattern>().unwrap();
        let missing = filter_topics(Metadata::default(), &[parse("t")], false);
        assert_eq!(missing.unwrap_err().exit, crate::failure::Exit::NotFound);
        assert!(filter_topics(Metadata::default(), &[parse("t*")], false).is_ok());
    }
}

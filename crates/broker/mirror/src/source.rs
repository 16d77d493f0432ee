//! The cluster that is copied: its topics and offsets.

use std::{collections::BTreeMap, time::Duration};

use regex::Regex;

use ottla_client::{
    Admin, BrokerError, ClientConfig, ClientSecurity, ErrorCode, FetchLimits, FetchedLog,
    IsolationLevel, LogPosition, Metadata, OffsetSpec, Properties, Topic, TopicPartition,
};
use ottla_config::RequestedUse;
use ottla_coordinator::{StateTopic, cut::Step};
use ottla_metadata::{Image, MIRROR_TOPIC_PREFIX, MirrorOptions, MirroredTopic};
use ottla_types::{Offset, PartitionId, PartitionIndex};

use crate::{
    client::SourceClient,
    context::{Context, MirrorError},
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// A source that reads from its bucket, or throttles the mirror, can respond without records.
const READ_ATTEMPTS: usize = 10;
const READ_WAIT: Duration = Duration::from_millis(500);
/// Kafka's tiered storage metadata topic. It is never copied, because its records describe the
/// source's own bucket.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";

pub(crate) type Offsets = BTreeMap<PartitionId, Offset>;
/// Maps each local partition to the source partition that it copies.
pub(crate) type Partitions = BTreeMap<PartitionId, TopicPartition>;

pub(crate) struct Source {
    pub(crate) client: Box<dyn SourceClient>,
    pub(crate) options: MirrorOptions,
    pattern: Option<Regex>,
}

/// The source's topics that are selected for copying, including its coordinator topics.
pub(crate) struct Listing {
    pub(crate) cluster_id: Option<String>,
    pub(crate) topics: BTreeMap<String, Topic>,
    /// Whether the source is itself a mirror that has not been promoted.
    pub(crate) is_mirror: bool,
}

impl Listing {
    /// Returns false if the source has deleted or recreated the topic, or it is no longer selected.
    pub(crate) fn has(&self, own: &MirroredTopic) -> bool {
        self.topics
            .get(&own.source_name)
            .is_some_and(|topic| topic.id == own.source_id)
    }

    /// Returns the `partitions` that have a leader on the source. A request for a partition without
    /// a leader would time out.
    pub(crate) fn led<K: Clone + Ord>(
        &self,
        partitions: &BTreeMap<K, TopicPartition>,
    ) -> BTreeMap<K, TopicPartition> {
        let leader = |partition: &TopicPartition| {
            self.topics
                .get(&*partition.topic)?
                .partitions
                .get(&partition.partition)?
                .leader
        };
        let mut led = partitions.clone();
        led.retain(|_, partition| leader(partition).is_some());
        led
    }

    pub(crate) fn notices(&self) -> impl Iterator<Item = String> {
        let mut notices = Vec::new();
        if self.is_mirror {
            notices.push("the source has a mirror: its read-only topics lose their transactions in a forced promotion");
        }
        if !self.topics.keys().any(|name| is_data(name)) {
            notices.push("no topic is selected, or none may be described");
        }
        notices.into_iter().map(str::to_owned)
    }
}

impl Source {
    /// Creates a client for the source, which connects on first use. Fails if the options name a
    /// file, such as a key store, that this broker's configuration does not allow.
    pub(crate) fn open(cx: &Context, options: &MirrorOptions) -> Result<Source, MirrorError> {
        let allowed = cx
            .server
            .check_requested(&properties(options).collect(), RequestedUse::Client);
        allowed.map_err(refused)?;
        Source::new(cx.host.connect(options)?, options)
    }

    pub(crate) fn new(
        client: Box<dyn SourceClient>,
        options: &MirrorOptions,
    ) -> Result<Source, MirrorError> {
        let compile = |pattern: &String| {
            Regex::new(pattern)
                .and_then(|_| Regex::new(&format!("^(?:{pattern})$")))
                .map_err(|error| {
                    MirrorError::Refused(format!("the topic pattern is invalid: {error}"))
                })
        };
        Ok(Source {
            client,
            pattern: options.topics.as_ref().map(compile).transpose()?,
            options: options.clone(),
        })
    }

    pub(crate) fn selects(&self, name: &str) -> bool {
        let is_excluded = name == REMOTE_LOG_METADATA || name.starts_with(MIRROR_TOPIC_PREFIX);
        StateTopic::named(name).is_some()
            || (!is_excluded
                && self
                    .pattern
                    .as_ref()
                    .is_none_or(|pattern| pattern.is_match(name)))
    }

    /// Fails if `metadata` comes from a different cluster than the mirror's original source.
    pub(crate) fn check_identity(&self, metadata: &Metadata) -> Result<(), MirrorError> {
        match (&self.options.cluster_id, &metadata.cluster_id) {
            (Some(known), Some(found)) if known != found => Err(MirrorError::Refused(format!(
                "the source is now the cluster {found}, and not {known}"
            ))),
            _ => Ok(()),
        }
    }

    /// Lists the source's selected topics. Fails if a topic in `expected` exists but may not be
    /// described, so that a missing permission is not mistaken for a deletion.
    pub(crate) async fn list(&self, expected: &[&str]) -> Result<Listing, MirrorError> {
        let describe = async |names| {
            let described = self.client.describe_topics(names).await;
            described.map_err(|error| MirrorError::of_source("list the topics", &error))
        };
        let mut all = describe(None).await?;
        self.check_identity(&all)?;
        let expected = expected
            .iter()
            .copied()
            .chain(StateTopic::ALL.map(StateTopic::name));
        let absent = Vec::from_iter(expected.filter(|name| !all.topics.contains_key(*name)));
        if !absent.is_empty() {
            all.topics.extend(describe(Some(&absent)).await?.topics);
        }
        let mut listing = Listing {
            cluster_id: all.cluster_id,
            topics: BTreeMap::new(),
            is_mirror: all
                .topics
                .keys()
                .any(|name| name.starts_with(MIRROR_TOPIC_PREFIX)),
        };
        for (name, topic) in all
            .topics
            .into_iter()
            .filter(|(name, _)| self.selects(name))
        {
            let describe = |code| format!("cannot describe the topic {name} on the source: {code}");
            match topic.error {
                None => drop(listing.topics.insert(name.to_string(), topic)),
                Some(ErrorCode::UnknownTopicOrPartition) => {}
                Some(code) if code.is_retriable() => {
                    return Err(MirrorError::Interrupted(describe(code)));
                }
                Some(code) => return Err(MirrorError::Refused(describe(code))),
            }
        }
        Ok(listing)
    }

    /// Returns the id and the leaders of a topic.
    pub(crate) async fn topic(&self, name: &str) -> Result<Topic, MirrorError> {
        let described = self.client.describe_topics(Some(&[name])).await;
        let described =
            described.map_err(|error| MirrorError::of_source("find the leaders", &error))?;
        self.check_identity(&described)?;
        described
            .topic(name)
            .cloned()
            .ok_or_else(|| MirrorError::Interrupted(format!("the source has no topic {name}")))
    }

    /// Fetches about `bytes` of batches from `offset` on. The result is empty only if `offset` has
    /// reached the high watermark.
    pub(crate) async fn read(
        &self,
        topic: &Topic,
        partition: &TopicPartition,
        offset: Offset,
        bytes: i32,
    ) -> Result<FetchedLog, MirrorError> {
        let action = format!("read {partition}");
        let interrupted = || MirrorError::Interrupted(format!("cannot {action} on the source"));
        let leader = topic
            .partitions
            .get(&partition.partition)
            .and_then(|listed| listed.leader)
            .ok_or_else(interrupted)?;
        let positions = [LogPosition {
            partition: partition.clone(),
            topic_id: topic.id,
            offset: offset.get(),
            last_epoch: None,
        }];
        let limits = FetchLimits {
            bytes,
            partition_bytes: bytes,
            wait: READ_WAIT,
        };
        for _ in 0..READ_ATTEMPTS {
            let fetched = self.client.fetch_logs(leader, &positions, limits).await;
            match fetched
                .map_err(|error| MirrorError::of_source(&action, &error))?
                .pop()
            {
                Some(Ok(log)) if !log.batches.is_empty() || log.high_watermark <= offset.get() => {
                    return Ok(log);
                }
                Some(Ok(_) | Err(ErrorCode::ThrottlingQuotaExceeded)) | None => {}
                Some(Err(ErrorCode::OffsetOutOfRange)) => break,
                Some(Err(code)) => {
                    return Err(MirrorError::of_source(
                        &action,
                        &BrokerError {
                            code,
                            message: None,
                        }
                        .into(),
                    ));
                }
            }
        }
        Err(interrupted())
    }

    /// Lists the requested kind of offset for each of `partitions`. Fails if any offset is
    /// unavailable.
    pub(crate) async fn offsets<K: Copy + Ord>(
        &self,
        partitions: &BTreeMap<K, TopicPartition>,
        kind: OffsetKind,
    ) -> Result<BTreeMap<K, Offset>, MirrorError> {
        let (spec, isolation) = match kind {
            OffsetKind::Start => (OffsetSpec::Earliest, IsolationLevel::ReadUncommitted),
            OffsetKind::Stable => (OffsetSpec::Latest, IsolationLevel::ReadCommitted),
            OffsetKind::End => (OffsetSpec::Latest, IsolationLevel::ReadUncommitted),
        };
        let wanted = partitions
            .values()
            .map(|partition| (partition.clone(), spec));
        let found = self.client.list_offsets(wanted.collect(), isolation).await;
        let offset = |(key, partition): (&K, &TopicPartition)| {
            let action = || format!("list the offsets of {partition}");
            let listed = found.get(partition).map(Result::as_ref).transpose();
            let listed = listed.map_err(|error| MirrorError::of_source(&action(), error))?;
            let offset = listed.and_then(|listed| Offset::new(listed.offset?));
            Ok((
                *key,
                offset.ok_or_else(|| MirrorError::Interrupted(format!("cannot {}", action())))?,
            ))
        };
        partitions.iter().map(offset).collect()
    }
}

/// Which offset of a partition to list: the log start offset, the last stable offset or the high
/// watermark.
#[derive(Clone, Copy)]
pub(crate) enum OffsetKind {
    Start,
    Stable,
    End,
}

/// Returns a Kafka client for the brokers of a source, which connects on first use.
///
/// # Errors
/// Fails if the client properties are invalid, or name a file that cannot be read.
pub fn connect_to_source(options: &MirrorOptions) -> Result<Admin, MirrorError> {
    connect(&options.bootstrap, options, "")
}

/// Creates a client. Properties that start with `prefix` override the others.
pub(crate) fn connect(
    addresses: &[String],
    options: &MirrorOptions,
    prefix: &str,
) -> Result<Admin, MirrorError> {
    let own =
        properties(options).filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value)));
    let properties = Properties::from_iter(properties(options).chain(own));
    let mut config = ClientConfig::new(addresses);
    config.client_id = "ottla-mirror".to_owned();
    config.security = ClientSecurity::from_properties(&properties).map_err(refused)?;
    config.retry_backoff_max = Duration::from_millis(500);
    Ok(Admin::new(config).map_err(refused)?.timeout(TIMEOUT))
}

fn properties(options: &MirrorOptions) -> impl Iterator<Item = (&str, String)> {
    let stored = options.properties.iter();
    stored.map(|(key, value)| (key.as_str(), String::from_utf8_lossy(&value.0).into_owned()))
}

fn refused(error: impl std::fmt::Display) -> MirrorError {
    MirrorError::Refused(format!("source config: {error}"))
}

/// Returns the partitions of the mirror's topics whose name on the source `selects` accepts.
pub(crate) fn partitions(
    image: &Image,
    mirror: &str,
    selects: impl Fn(&str) -> bool,
) -> Partitions {
    let mut all = Partitions::new();
    for (topic_id, topic) in image
        .topics_of_mirror(mirror)
        .filter(|(_, topic)| selects(&topic.source_name))
    {
        let name = TopicPartition::new(topic.source_name.as_str(), 0).topic;
        for index in (0..).take(topic.bounds.len()) {
            let partition = PartitionIndex(index);
            all.insert(
                PartitionId {
                    topic_id,
                    partition,
                },
                TopicPartition::new(name.clone(), index),
            );
        }
    }
    all
}

pub(crate) fn is_data(source_name: &str) -> bool {
    StateTopic::named(source_name).is_none()
}

/// Returns the step of a reading in which the end offsets of this source topic are listed.
pub(crate) fn step_of(image: &Image, source_name: &str) -> Step {
    Step::of(source_name, image.internal_topics.contains_key(source_name))
}

//! Reads a source without changing it, and reports what a mirror would do.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};

use ottla_client::{ConfigResource, ErrorCode, FetchLimits, LogPosition, Topic, TopicPartition};
use ottla_config::{Effect, broker_key};
use ottla_metadata::{MirrorOptions, Setting};
use ottla_records::{BatchError, BatchHeader};
use ottla_types::Offset;

use crate::{
    context::MirrorError,
    enforcement,
    settings::{self, BY_DEFAULT, Target},
    source::{Listing, OffsetKind, Source, connect_to_source, is_data},
    users,
};

const PROBES_AT_A_TIME: usize = 16;

/// What a mirror would find on a source cluster, and what would keep it from copying that.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub cluster_id: Option<String>,
    pub topics: Vec<SurveyedTopic>,
    /// The groups and transactional ids that the principal may describe.
    pub groups: usize,
    pub transactional_ids: usize,
    pub acls: usize,
    pub quotas: usize,
    /// The SCRAM users whose credentials can be read.
    pub users: usize,
    /// Messages about what would keep a mirror from working.
    pub problems: Vec<String>,
    /// Messages about what would not be copied, or would behave differently on this cluster.
    pub notices: Vec<String>,
}

/// The size of a source topic that a mirror would copy.
#[derive(Clone, Debug)]
pub struct SurveyedTopic {
    pub name: String,
    pub partitions: usize,
    /// The number of offsets between the log start and the log end, including offsets that
    /// compaction has removed.
    pub records: u64,
    /// The size of one replica on the source's disks. `None` without the Describe permission on the
    /// cluster.
    pub bytes: Option<u64>,
}

/// Reads a source cluster without changing it, and reports what a mirror would copy.
///
/// # Errors
/// Fails if the options are invalid, or the source's topics and offsets cannot be listed.
pub async fn survey(options: &MirrorOptions) -> Result<Survey, MirrorError> {
    let admin = connect_to_source(options)?;
    let source = Source::new(Box::new(admin.clone()), options)?;
    let (listing, mut survey) = inspect(&source, &Target::default()).await?;
    // The target is unknown, so this is no problem yet. `inspect` has reported unreadable ACLs.
    if let Ok(Some(_)) = enforcement::check(&source, None).await {
        survey.notices.push(
            "the source enforces ACLs: without --skip-access, a mirror is refused unless its \
             cluster has an authorizer that is as strict"
                .to_owned(),
        );
    }

    survey.groups = admin.list_groups().await.map_or(0, |groups| groups.len());
    survey.transactional_ids = admin
        .list_transactions()
        .await
        .map_or(0, |transactions| transactions.len());
    let brokers = admin.broker_ids().await.unwrap_or_default();
    let mut sizes = BTreeMap::new();
    for &broker in &brokers {
        let dirs = admin.describe_log_dirs(broker).await.unwrap_or_default();
        let replicas = dirs.into_iter().flat_map(|dir| dir.replicas);
        let is_led = |partition: &TopicPartition| {
            let topic = listing.topics.get(&*partition.topic);
            topic.and_then(|topic| topic.partitions.get(&partition.partition)?.leader)
                == Some(broker)
        };
        for (partition, replica) in replicas.filter(|(partition, _)| is_led(partition)) {
            *sizes.entry(partition.topic).or_default() += replica.size_bytes.unsigned_abs();
        }
    }
    for topic in &mut survey.topics {
        topic.bytes = sizes.get(topic.name.as_str()).copied();
    }
    if let Some(&broker) = brokers.first() {
        match admin
            .describe_configs(&ConfigResource::Broker(broker))
            .await
        {
            Ok(entries) => {
                let changed = entries
                    .iter()
                    .filter(|(_, entry)| entry.source != BY_DEFAULT);
                let notices =
                    changed.filter_map(|(key, entry)| broker_notice(key, entry.value.as_deref()?));
                survey.notices.extend(notices);
            }
            Err(error) => survey
                .notices
                .push(format!("the brokers' configs are not checked: {error}")),
        }
    }
    Ok(survey)
}

/// Returns a notice if a broker config of the source does not work in Ottla, and clients could see
/// the difference.
fn broker_notice(name: &str, value: &str) -> Option<String> {
    let is_plugin =
        name.contains(".class") && !value.is_empty() && !value.starts_with("org.apache.kafka.");
    let reason = match broker_key(name).map(|key| (key.effect, key.check(value))) {
        Some((_, Err(error))) => error.to_string(),
        Some((Effect::None, _)) | None if is_plugin => {
            format!("{name}={value}: Java classes cannot be loaded")
        }
        _ if name == "sasl.enabled.mechanisms" && value.contains("GSSAPI") => {
            format!("{name}={value}: Kerberos is not supported")
        }
        _ => return None,
    };
    Some(format!("a broker config does not work here: {reason}"))
}

/// Finds what would keep a mirror from working, such as a missing permission.
pub(crate) async fn inspect(
    source: &Source,
    target: &Target,
) -> Result<(Listing, Survey), MirrorError> {
    let listing = source.list(&[]).await?;
    let mut survey = Survey {
        cluster_id: listing.cluster_id.clone(),
        ..Survey::default()
    };
    let all = listing.topics.iter().flat_map(|(name, topic)| {
        topic.partitions.keys().map(|&index| {
            (
                (name.as_str(), index),
                TopicPartition::new(name.as_str(), index),
            )
        })
    });
    let all = BTreeMap::from_iter(all);
    let starts = source.offsets(&all, OffsetKind::Start).await?;
    let ends = source.offsets(&all, OffsetKind::End).await?;
    let mut probes = Vec::new();
    for (name, topic) in &listing.topics {
        let keys = topic.partitions.keys().map(|index| (name.as_str(), *index));
        let counts = keys.map(|key| (ends[&key].since(starts[&key]).max(0).unsigned_abs(), key));
        probes.extend(
            counts
                .clone()
                .max()
                .map(|(_, key)| probe(source, topic, &all[&key], starts[&key])),
        );
        survey.topics.extend(is_data(name).then(|| SurveyedTopic {
            name: name.clone(),
            partitions: topic.partitions.len(),
            records: counts.map(|(count, _)| count).sum(),
            bytes: None,
        }));
    }
    let problems: Vec<_> = stream::iter(probes)
        .buffered(PROBES_AT_A_TIME)
        .collect()
        .await;
    survey.problems.extend(problems.into_iter().flatten());
    survey.notices.extend(listing.notices());
    if let Err(error) = count_settings(source, target, &listing, &mut survey).await {
        survey.problems.push(error.to_string());
    }
    Ok((listing, survey))
}

/// Fetches the oldest batch of a partition as a test. Returns a problem message if the batch cannot
/// be read.
async fn probe(
    source: &Source,
    topic: &Topic,
    partition: &TopicPartition,
    start: Offset,
) -> Option<String> {
    let leader = topic.partitions.get(&partition.partition)?.leader?;
    let position = LogPosition {
        partition: partition.clone(),
        topic_id: topic.id,
        offset: start.get(),
        last_epoch: None,
    };
    let limits = FetchLimits {
        bytes: 1,
        partition_bytes: 1,
        wait: Default::default(),
    };
    let reason = match source
        .client
        .fetch_logs(leader, &[position], limits)
        .await
        .map(|mut results| results.pop())
    {
        Ok(Some(Ok(log))) => match BatchHeader::parse(&log.batches) {
            Ok(_) | Err(BatchError::Short { .. }) => return None,
            Err(error) => error.to_string(),
        },
        Ok(Some(Err(code))) if !code.is_retriable() && code != ErrorCode::OffsetOutOfRange => {
            code.to_string()
        }
        Ok(_) => return None,
        Err(error) => error.to_string(),
    };
    Some(format!("cannot read {partition} on the source: {reason}"))
}

async fn count_settings(
    source: &Source,
    target: &Target,
    listing: &Listing,
    survey: &mut Survey,
) -> Result<(), MirrorError> {
    let names = Vec::from_iter(listing.topics.keys().map(String::as_str));
    let states = Vec::from_iter(names.iter().copied().filter(|name| !is_data(name)));
    settings::topic_configs(source, target, &states).await?;
    let (settings, notices) = settings::read(source, target, &names, &names).await?;
    survey.notices.extend(notices);
    survey.notices.extend(target.replication_notices(listing));
    survey.acls = settings
        .keys()
        .filter(|setting| matches!(setting, Setting::Acl(_)))
        .count();
    survey.quotas = settings
        .keys()
        .filter(|setting| matches!(setting, Setting::Quota(..)))
        .count();
    if !source.options.skips_access {
        let readable = BTreeSet::from_iter(users::read(&source.options).await?.into_keys());
        survey.users = readable.len();
        let missing = &users::names(source).await? - &readable;
        survey.notices.extend(missing.iter().map(|user| {
            format!("the SCRAM user {user} is copied only with --all-access, from a Kafka's --source-controllers")
        }));
    }
    Ok(())
}

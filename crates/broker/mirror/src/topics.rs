//! Follows the source's topics: creates their copies, adds partitions to them, and reports the
//! topics that cannot be copied.

use std::collections::{BTreeMap, BTreeSet};

use tracing::{info, warn};

use ottla_client::{Topic, TopicPartition};
use ottla_coordinator::{StateTopic, cut::Reach};
use ottla_metadata::{
    CreateTopic, Image, MIRROR_TOPIC_PREFIX, Mirror, MirrorChange, Outcome, Setting, SettingValue,
    SourceTopic,
};
use ottla_types::{LeaderEpoch, PartitionId, TopicId};

use crate::{
    context::{Context, MirrorError, fitting},
    protocol::{Fault, MirrorStatus, Progress},
    settings::{Target, copied_acls, topic_configs},
    source::{Listing, OffsetKind, Partitions, Source, is_data},
    sync::send_changes,
};

/// The most partitions that one round adds, unless a single topic has more.
const ADDED_MAX: usize = 2_000;
/// A copy's leader epoch must stay above the source's. It is raised once the source's epoch comes
/// within this distance.
const EPOCH_MARGIN: i32 = 10_000;
/// The prefix of a copied topic's owner, the tenant that is charged for it. The mirror's name
/// follows, as in `mirror:old-cluster`.
pub const OWNER_PREFIX: &str = "mirror:";
pub(crate) const COPY_AGAIN: &str = "delete the topic here to copy it again";

/// The source topics that have partitions without a copy, by their name on the source.
pub(crate) type Uncopied = BTreeMap<String, Reach>;

/// Returns the name of a source topic's copy.
pub(crate) fn local_name(mirror: &str, source_name: &str) -> String {
    if is_data(source_name) {
        source_name.to_owned()
    } else {
        format!(
            "{MIRROR_TOPIC_PREFIX}{mirror}.{}",
            source_name.trim_start_matches('_')
        )
    }
}

/// Creates the topics and partitions that are new on the source. Returns the topics that still lack
/// a copy, which hold back the consistent cut.
pub(crate) async fn follow(
    cx: &Context,
    name: &str,
    mirror: &Mirror,
    source: &Source,
    listing: &Listing,
    status: &mut MirrorStatus,
) -> Result<Uncopied, MirrorError> {
    let image = cx.broker.image();
    let mut missing = Vec::new();
    let mut count = 0;
    let mut uncopied = Uncopied::new();
    status.notices.extend(listing.notices());
    report_deleted(&image, name, listing, status)?;
    for (source_name, topic) in &listing.topics {
        let local = local_name(name, source_name);
        let id = image.topic_ids.get(&local);
        match id.map(|id| image.mirrored.get(id).filter(|own| own.mirror == name)) {
            Some(None) => {
                status.problems.push(format!(
                    "the topic {local} is not copied, because this cluster has one of that name"
                ));
                uncopied
                    .extend((!is_data(source_name)).then(|| (source_name.clone(), Reach::Stuck)));
            }
            Some(Some(own)) if own.source_id != topic.id => {
                status.problems.push(format!("the source has recreated the topic {source_name}: delete {local} here to copy the new one"));
                uncopied.insert(source_name.clone(), Reach::Stuck);
            }
            Some(Some(own)) if own.bounds.len() >= topic.partitions.len() => {}
            // Wait with creating the copy, because the offsets of a partition without a leader
            // cannot be read.
            _ if topic
                .partitions
                .values()
                .any(|partition| partition.leader.is_none()) =>
            {
                status.waiting_for = Some(format!(
                    "a leader for each partition of {source_name} on the source"
                ));
                uncopied.insert(source_name.clone(), Reach::Behind);
            }
            _ => {
                uncopied.insert(source_name.clone(), Reach::Behind);
                if count < ADDED_MAX {
                    count += topic.partitions.len();
                    missing.push((source_name.as_str(), topic));
                }
            }
        }
    }
    if missing.is_empty() {
        return Ok(uncopied);
    }
    let mut topics = describe(cx, name, source, &missing).await?;
    topics.truncate(fitting(&topics));
    // Copy the ACLs before creating the topics, because a topic without its ACLs could be open to
    // everyone.
    if cx.server.authorizer.is_some() {
        let changes = new_acls(&image, name, source, &topics).await?;
        send_changes(cx, name, mirror, changes).await?;
    }

    let Outcome::CreatedPartitions(results) = cx
        .change(name, mirror, MirrorChange::AddTopics(topics))
        .await?
    else {
        return Ok(uncopied);
    };
    for ((topic, _), result) in missing.into_iter().zip(results) {
        if result.is_ok() || is_data(topic) {
            uncopied.remove(topic);
        }
        match result {
            Ok(()) => info!(mirror = name, topic, "copying a topic"),
            Err(error) => {
                status
                    .problems
                    .push(format!("the topic {topic} is not copied: {error}"));
            }
        }
    }
    Ok(uncopied)
}

/// Adds a notice for each copied topic that the source has deleted.
///
/// Fails if the source has lost a coordinator topic. Its disks may have been wiped, and following
/// it would also remove the copied ACLs and users.
fn report_deleted(
    image: &Image,
    name: &str,
    listing: &Listing,
    status: &mut MirrorStatus,
) -> Result<(), MirrorError> {
    let copies = image.topics_of_mirror(name);
    for (_, own) in copies.filter(|(_, topic)| !listing.has(topic)) {
        let topic = &own.source_name;
        if !is_data(topic) {
            let local = local_name(name, topic);
            return Err(MirrorError::Refused(format!(
                "the source has lost {topic}, and perhaps its disks: promote with force, or delete {local} here to go on"
            )));
        }
        if !listing.topics.contains_key(topic) {
            status.notices.push(format!(
                "the topic {topic} is deleted on the source, or no longer selected; its copy stays until you delete it"
            ));
        }
    }
    Ok(())
}

/// Returns the source's ACLs for `topics` that the mirror has not seen yet, as changes to send.
async fn new_acls(
    image: &Image,
    name: &str,
    source: &Source,
    topics: &[SourceTopic],
) -> Result<Vec<(Setting, Option<SettingValue>)>, MirrorError> {
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.as_str()));
    let mut acls = copied_acls(source, &names, &mut Vec::new()).await?;
    if let Some(stored) = image.mirrors.get(name) {
        acls.retain(|key, _| !stored.copied.contains_key(key) && !stored.found.contains(key));
    }
    Ok(acls
        .into_iter()
        .map(|(key, value)| (key, Some(value)))
        .collect())
}

async fn describe(
    cx: &Context,
    mirror: &str,
    source: &Source,
    topics: &[(&str, &Topic)],
) -> Result<Vec<SourceTopic>, MirrorError> {
    let names = Vec::from_iter(topics.iter().map(|&(name, _)| name));
    let target = Target::of(cx);
    let (mut configs, _) = topic_configs(source, &target, &names).await?;
    let indexes = |topic: &Topic| (0..).take(topic.partitions.len());
    let all = topics.iter().flat_map(|&(name, topic)| {
        indexes(topic).map(move |index| ((name, index), TopicPartition::new(name, index)))
    });
    let all = BTreeMap::from_iter(all);
    let starts = source.offsets(&all, OffsetKind::Start).await?;
    let stables = source.offsets(&all, OffsetKind::Stable).await?;
    let describe = |&(name, topic): &(&str, &Topic)| {
        let unique = cx.host.new_id();
        let mut configs = configs.remove(name).unwrap_or_default();
        if let Some(state) = StateTopic::named(name) {
            configs.retain(|key, _| key == "delete.retention.ms");
            let policy = if state == StateTopic::Shares {
                "delete"
            } else {
                "compact"
            };
            let own = [("cleanup.policy", policy), ("segment.bytes", "16777216")];
            configs.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        let partitions = indexes(topic).map(|index| {
            let epoch = topic
                .partitions
                .get(&index)
                .and_then(|partition| partition.leader_epoch);
            (
                starts[&(name, index)],
                stables[&(name, index)],
                LeaderEpoch::saturating(epoch.unwrap_or(0)),
            )
        });
        Some(SourceTopic {
            topic: CreateTopic {
                name: local_name(mirror, name),
                topic_id: TopicId::new(unique)?,
                partitions: None,
                replication_factor: target.replication_factor(),
                assignments: BTreeMap::new(),
                configs,
                seed: unique.as_u64_pair().0,
                // The copies of the source's coordinator topics have no owner: like this cluster's
                // internal topics, they are charged to no tenant.
                owner: if is_data(name) {
                    format!("{OWNER_PREFIX}{mirror}")
                } else {
                    String::new()
                },
            },
            source_name: name.to_owned(),
            source_id: topic.id,
            partitions: partitions.collect(),
        })
    };
    let described: Option<_> = topics.iter().map(describe).collect();
    described.ok_or_else(|| MirrorError::Interrupted("no topic id".to_owned()))
}

/// The source as one round sees it.
#[derive(Clone, Copy)]
pub(crate) struct SourceView<'a> {
    /// The client for further requests.
    pub(crate) source: &'a Source,
    /// The selected topics, as listed at the start of the round.
    pub(crate) listing: &'a Listing,
    /// The mirrored partitions whose topic the source still has.
    pub(crate) partitions: &'a Partitions,
}

/// Reports the partitions that cannot be fetched. Also advances a copy's start offset if the source
/// has deleted records before they were copied, and its leader epoch if the source's comes close.
pub(crate) async fn advance(
    cx: &Context,
    name: &str,
    mirror: &Mirror,
    view: SourceView<'_>,
    progress: &BTreeMap<PartitionId, Progress>,
    status: &mut MirrorStatus,
) -> Result<(), MirrorError> {
    let SourceView {
        source,
        listing,
        partitions,
    } = view;
    let mut outside = listing.led(partitions);
    outside.retain(|id, _| {
        progress
            .get(id)
            .is_some_and(|own| own.fault == Some(Fault::OutOfRange))
    });
    let starts = source.offsets(&outside, OffsetKind::Start).await?;
    let ends = source.offsets(&outside, OffsetKind::End).await?;
    let mut advanced = Vec::new();
    let mut reported = BTreeSet::new();
    for (id, partition) in partitions {
        let Some(own) = progress.get(id) else {
            continue;
        };
        let theirs = listing
            .topics
            .get(&*partition.topic)
            .and_then(|topic| topic.partitions.get(&partition.partition));
        let epoch =
            LeaderEpoch::saturating(theirs.and_then(|theirs| theirs.leader_epoch).unwrap_or(0));
        let start = starts
            .get(id)
            .copied()
            .filter(|start| *start > own.log_end_offset);
        if let Some(start) = start {
            warn!(mirror = name, %partition, from = %own.log_end_offset, to = %start, "the source has deleted records before they were copied");
        }
        if start.is_some() || epoch.get().saturating_add(EPOCH_MARGIN) > own.leader_epoch.get() {
            advanced.push((*id, start, epoch));
            continue;
        }
        let problem = match &own.fault {
            // Confirm the fault with the source's end offset: it may date from before the copy was
            // advanced, or come from a former leader of the source.
            Some(Fault::OutOfRange)
                if ends.get(id).is_some_and(|end| *end < own.log_end_offset) =>
            {
                format!("the source has fewer records than the copy: {COPY_AGAIN}")
            }
            Some(Fault::Broken(reason)) => format!("{reason}: {COPY_AGAIN}"),
            Some(Fault::Failing(reason)) => reason.clone(),
            _ => continue,
        };
        if reported.insert((id.topic_id, problem.clone())) {
            let local = local_name(name, &partition.topic);
            status
                .problems
                .push(format!("{local}-{}: {problem}", partition.partition));
        }
    }
    if !advanced.is_empty() {
        cx.change(name, mirror, MirrorChange::Advance(advanced))
            .await?;
    }
    Ok(())
}

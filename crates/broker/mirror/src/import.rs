//! Stores the source's groups and transactional ids in the coordinators of this broker.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use ottla_coordinator::{
    CommitKind, CommittedTopic, GroupType, OffsetsRecord,
    share::{SyncItem, SyncResult, SyncShareState},
    transaction::{ImportProducer, TxnError},
};
use ottla_coordinator_runtime::groups::{
    AlterShareOffsets, CommitPartition, CommitRequest, CommitTopic, DeleteOffsets,
    DescribeShareOffsets, FetchOffsetsRequest, GroupError, HighestShareOffsets, MirroredCommit,
    MirroredShares,
};
use ottla_metadata::{Image, MirrorState, PromotionMode};
use ottla_types::{LeaderEpoch, PartitionId, PartitionIndex, ProducerId};

use crate::{
    context::Context,
    protocol::{GroupImport, Skipped},
};

const GROUPS_AT_A_TIME: usize = 64;
const OFFSETS_PER_COMMIT: usize = 200;

/// Why a coordinator did not store the state that a mirror has copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    #[error("cannot store a transactional id ({error}): {id}")]
    Producer { id: String, error: TxnError },
    #[error("cannot move a group back to the cut ({error}), so reset or delete it: {id}")]
    Rewind { id: String, error: GroupError },
    #[error(
        "the open transaction of producer {producer} would move a group beyond the cut, so end or abort it: {id}"
    )]
    PendingOffset { producer: ProducerId, id: String },
    #[error("some offsets of groups are not replicated yet")]
    Uncommitted,
    #[error(transparent)]
    Group(GroupError),
}

/// Stores groups and transactional ids in this broker's coordinators, and returns those that were
/// skipped. Fails only if a retry may succeed, so that one rejected group does not block the rest.
pub(crate) async fn store(
    cx: &Context,
    groups: Vec<GroupImport>,
    producers: Vec<ImportProducer>,
) -> Result<Vec<(String, Skipped)>, ImportError> {
    let ids = Vec::from_iter(
        producers
            .iter()
            .map(|producer| producer.transactional_id.clone()),
    );
    let results = cx.transactions.call_all(producers).await;
    let mut skipped = Vec::new();
    for (id, result) in ids.into_iter().zip(results) {
        let Err(error) = result else { continue };
        let failure = ImportError::Producer {
            id: id.clone(),
            error,
        };
        if error.is_retriable() {
            return Err(failure);
        }
        skipped.push((id, Skipped::Refused(failure.to_string())));
    }
    let imports = stream::iter(Vec::from_iter(
        groups.into_iter().map(|group| import_group(cx, group)),
    ));
    let groups: Vec<_> = imports.buffered(GROUPS_AT_A_TIME).try_collect().await?;
    skipped.extend(groups.into_iter().flatten());
    Ok(skipped)
}

async fn import_group(
    cx: &Context,
    group: GroupImport,
) -> Result<Option<(String, Skipped)>, ImportError> {
    let mut is_behind = false;
    let both = async {
        let offsets = import_offsets(cx, &group, &mut is_behind).await?;
        Ok(offsets & import_shares(cx, &group, &mut is_behind).await?)
    };
    let result = both.await;
    let id = group.group_id;
    let skipped = match result {
        Ok(true) => return Ok(None),
        Err(GroupError::UnknownMemberId | GroupError::NonEmptyGroup) if is_behind => {
            Skipped::Refused(format!(
                "a group cannot get its offsets while it has members here: {id}"
            ))
        }
        // The group is in use on this cluster: it has members or offsets of its own, or another
        // type.
        Ok(false)
        | Err(
            GroupError::UnknownMemberId
            | GroupError::NonEmptyGroup
            | GroupError::GroupSubscribedToTopic
            | GroupError::GroupIdNotFound
            | GroupError::InvalidGroupId,
        ) => Skipped::InUse,
        Err(error) if is_retriable(&error) => return Err(ImportError::Group(error)),
        Err(error) => Skipped::Refused(format!(
            "cannot store the offsets of a group ({error}): {id}"
        )),
    };
    Ok(Some((id, skipped)))
}

fn is_retriable(error: &GroupError) -> bool {
    use GroupError::{
        CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, UnknownTopicOrPartition,
    };
    matches!(
        error,
        CoordinatorNotAvailable
            | CoordinatorLoadInProgress
            | NotCoordinator
            | UnknownTopicOrPartition
    )
}

fn commit(group_id: &str, topics: Vec<CommitTopic>) -> CommitRequest {
    CommitRequest {
        group_id: group_id.to_owned(),
        generation: None,
        member_id: None,
        group_instance_id: None,
        member_epoch_supported: false,
        retention_ms: None,
        topics,
    }
}

/// Stores a group's offsets from the source. Returns false if an offset was kept because a client
/// of this cluster committed it. Sets `is_behind` if an offset to store is missing here, or was
/// mirrored with another value.
async fn import_offsets(
    cx: &Context,
    group: &GroupImport,
    is_behind: &mut bool,
) -> Result<bool, GroupError> {
    let group_id = &group.group_id;
    let mut is_whole = true;
    for part in group.offsets.chunks(OFFSETS_PER_COMMIT) {
        let fetch = FetchOffsetsRequest {
            group_id: group_id.clone(),
            member: None,
            topics: Some(
                part.iter()
                    .map(|(topic, partition, _)| (topic.clone(), vec![*partition]))
                    .collect(),
            ),
            require_stable: false,
        };
        let mut topics = Vec::new();
        let mut deleted = Vec::new();
        for ((name, partition, theirs), mut own) in part.iter().zip(cx.groups.call(fetch).await?) {
            match (
                theirs,
                own.partitions.pop().and_then(|fetched| fetched.committed),
            ) {
                (Some(_), Some(own)) if !own.is_mirrored => is_whole = false,
                (Some(theirs), own) => {
                    *is_behind |=
                        own.is_none_or(|own| own.is_mirrored && own.offset != theirs.offset);
                    topics.push(CommitTopic {
                        name: name.clone(),
                        partitions: vec![CommitPartition {
                            partition: *partition,
                            offset: theirs.offset,
                            leader_epoch: theirs.leader_epoch,
                            metadata: theirs.metadata.clone(),
                        }],
                    });
                }
                (None, Some(own)) if own.is_mirrored => {
                    deleted.push((name.clone(), vec![*partition]))
                }
                (None, _) => {}
            }
        }
        if !deleted.is_empty() {
            let group_id = group_id.clone();
            let topics = deleted;
            cx.groups.call(DeleteOffsets { group_id, topics }).await?;
        }
        if topics.is_empty() {
            continue;
        }
        let commit = MirroredCommit(commit(group_id, topics), CommitKind::Mirrored);
        require_committed(cx.groups.call(commit).await?)?;
    }
    Ok(is_whole)
}

/// Stores a share group's state from the source. Returns false if a partition's state was kept
/// because a consumer of this cluster has read that partition.
async fn import_shares(
    cx: &Context,
    group: &GroupImport,
    is_behind: &mut bool,
) -> Result<bool, GroupError> {
    if group.shares.is_empty() {
        return Ok(true);
    }
    let group_id = group.group_id.clone();
    let own = cx
        .groups
        .call(DescribeShareOffsets(group_id.clone()))
        .await?;
    let mut offsets = BTreeMap::new();
    let mut runs = BTreeMap::new();
    let mut is_whole = true;
    for (id, share) in &group.shares {
        // A nonzero leader epoch shows local use, because a partition leader stores its epoch when
        // it loads the share state for a consumer.
        if own
            .get(id)
            .is_some_and(|state| state.leader_epoch > LeaderEpoch::ZERO)
        {
            is_whole = false;
        } else if share.is_some() || own.contains_key(id) {
            *is_behind |= share.is_some();
            offsets.insert(*id, share.as_ref().map(|&(start, _)| start));
            runs.extend(share.as_ref().map(|(_, state)| (*id, state.clone())));
        }
    }
    if !offsets.is_empty() {
        let shares = MirroredShares(AlterShareOffsets { group_id, offsets }, runs);
        cx.groups.call(shares).await?;
    }
    Ok(is_whole)
}

/// Lowers committed offsets that are beyond the consistent cut. A forced promotion truncates the
/// logs there, so such a group would skip the new records. Active members of a group detect the
/// truncation themselves (KIP-320).
///
/// Each partition's offset is written separately, so that no write is larger than the group's own
/// commits.
pub(crate) async fn rewind(cx: &Context, mirror: &str) -> Result<(), ImportError> {
    let image = cx.broker.image();
    let forced = MirrorState::Promoting(PromotionMode::Forced);
    if image
        .mirrors
        .get(mirror)
        .is_some_and(|own| own.state == forced)
    {
        check_pending_offsets(cx, mirror).await?;
    }
    let groups = cx.groups.list(|_| true).await.map_err(ImportError::Group)?;
    let all = Vec::from_iter(groups.iter().map(|group| async {
        let id = group.group_id.clone();
        let result = match group.group_type {
            GroupType::Share => load_shares(cx, mirror, &image, &id).await,
            _ => rewind_group(cx, mirror, &image, &id).await,
        };
        match result {
            Err(error) if !is_retriable(&error) => Err(ImportError::Rewind { id, error }),
            result => result.map_err(ImportError::Group),
        }
    }));
    let results = stream::iter(all).buffer_unordered(GROUPS_AT_A_TIME);
    results.try_collect().await
}

/// Returns a partition's end offset in the consistent cut, or `None` if the partition does not
/// belong to this mirror.
fn cut_of(image: &Image, mirror: &str, topic: &str, partition: PartitionIndex) -> Option<i64> {
    let topic_id = *image.topic_ids.get(topic)?;
    let bounds = image.mirror_bounds(PartitionId {
        topic_id,
        partition,
    })?;
    (image.mirrored.get(&topic_id)?.mirror == mirror).then_some(bounds.end.get())
}

/// Fails while an open transaction could still commit a group offset beyond the consistent cut. The
/// coordinators accept no new offsets of that kind, so the failure ends at the latest when the
/// transaction times out.
async fn check_pending_offsets(cx: &Context, mirror: &str) -> Result<(), ImportError> {
    let image = cx.broker.image();
    let mirror = mirror.to_owned();
    let group_beyond = move |record: &OffsetsRecord| {
        let OffsetsRecord::Offset {
            group_id,
            topic,
            partition,
            value,
        } = record
        else {
            return None;
        };
        let cut = cut_of(&image, &mirror, topic, *partition)?;
        (value.as_ref()?.offset > cut).then(|| group_id.clone())
    };
    let found = cx.groups.scan(move |groups| {
        let mut pending = groups.committed().open_records();
        Vec::from_iter(
            pending.find_map(|(producer, record)| Some((producer, group_beyond(record)?))),
        )
    });
    let group = found.await.map_err(ImportError::Group)?.pop();
    group.map_or(Ok(()), |(producer, id)| {
        Err(ImportError::PendingOffset { producer, id })
    })
}

/// Loads the share partitions that were reset to an offset beyond the consistent cut and never
/// read. Loading stores the copy's leader epoch in their state, from which the first leader after
/// the promotion knows that it must move them back.
async fn load_shares(
    cx: &Context,
    mirror: &str,
    image: &Image,
    group_id: &str,
) -> Result<(), GroupError> {
    let offsets = cx
        .groups
        .call(HighestShareOffsets(group_id.to_owned()))
        .await?;
    let items = Vec::from_iter(offsets.into_iter().filter_map(|(id, offset)| {
        let is_beyond = image.mirrored.get(&id.topic_id)?.mirror == mirror
            && offset > image.mirror_bounds(id)?.end;
        is_beyond.then_some((
            id,
            SyncItem::Load(image.partition(id)?.leader_epoch(), offset),
        ))
    }));
    let loads = Vec::from_iter(items.into_iter().map(|item| SyncShareState {
        group_id: group_id.to_owned(),
        items: vec![item],
    }));
    for result in cx.groups.call_all(loads).await {
        if matches!(result?[..], [SyncResult::Fenced]) {
            return Err(GroupError::IllegalGeneration);
        }
    }
    Ok(())
}

async fn rewind_group(
    cx: &Context,
    mirror: &str,
    image: &Image,
    group_id: &str,
) -> Result<(), GroupError> {
    let fetch = FetchOffsetsRequest {
        group_id: group_id.to_owned(),
        member: None,
        topics: None,
        require_stable: false,
    };
    for topic in cx.groups.call(fetch).await? {
        let beyond = topic.partitions.into_iter().filter_map(|fetched| {
            let partition = fetched.partition;
            let own = fetched.committed?;
            let offset = cut_of(image, mirror, &topic.name, partition)?;
            let leader_epoch = None;
            let metadata = String::new();
            (own.offset > offset).then_some(CommitPartition {
                partition,
                offset,
                leader_epoch,
                metadata,
            })
        });
        let commits = Vec::from_iter(beyond.map(|partition| {
            let name = topic.name.clone();
            let partitions = vec![partition];
            let request = commit(group_id, vec![CommitTopic { name, partitions }]);
            MirroredCommit(request, CommitKind::Rewind)
        }));
        for result in cx.groups.call_all(commits).await {
            require_committed(result?)?;
        }
    }
    Ok(())
}

fn require_committed(topics: Vec<CommittedTopic>) -> Result<(), GroupError> {
    let mut partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.try_for_each(|(_, result)| result)
}

//! Makes and serves the calls between brokers.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::join_all, stream};
use tokio::time::timeout;

use ottla_coordinator_runtime::groups::{
    AlterShareOffsets, CommitPartition, CommitRequest, CommitTopic, DeleteOffsets,
    DescribeShareOffsets, FetchOffsetsRequest, GroupError, MirroredCommit, MirroredShares,
};
use ottla_metadata::{MirrorState, codec};
use ottla_records::{BatchHeader, batches};
use ottla_rpc::peer::call::Body;
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::{
    context::{CALL_TIMEOUT, Context, MirrorError},
    protocol::{Call, Fault, GroupImport, Progress, Reply},
    source::partitions,
};

const READ_BYTES: usize = 1 << 20;
/// A failed fetch is reported only if it lasts longer than a failover.
const FAILING_MIN: Duration = Duration::from_secs(10);
const GROUPS_AT_A_TIME: usize = 64;
const OFFSETS_PER_COMMIT: usize = 200;

pub(crate) async fn call(cx: &Context, broker: BrokerId, call: Call) -> Result<Reply, MirrorError> {
    let reply = async {
        if broker == cx.broker.broker_id() {
            return Some(serve(cx, call).await);
        }
        let body = Body::Mirror(codec::encode(&call).into());
        codec::decode(&cx.peers.call_encoded(broker, body).await?).ok()
    };
    let reply = timeout(CALL_TIMEOUT, reply).await.ok().flatten();
    (reply.unwrap_or_else(|| Err("it does not respond".to_owned())))
        .map_err(|reason| MirrorError::Interrupted(format!("broker {broker}: {reason}")))
}

/// Returns the progress of the partitions whose leader responds in its current epoch.
pub(crate) async fn progress(cx: &Context, mirror: &str) -> BTreeMap<PartitionId, Progress> {
    let image = cx.broker.image();
    let ask = |broker| call(cx, broker, Call::Progress(mirror.to_owned()));
    let mut all = BTreeMap::new();
    for reply in join_all(Vec::from_iter(
        image.live_brokers().map(|it| ask(it.broker_id)),
    ))
    .await
    {
        if let Ok(Reply::Progress(own)) = reply {
            let is_current = |it: &Progress| {
                image
                    .partition(it.id)
                    .is_some_and(|record| record.leader_epoch == it.leader_epoch)
            };
            all.extend(own.into_iter().filter(is_current).map(|it| (it.id, it)));
        }
    }
    all
}

/// Visits the batches of a copy that end within `offsets`, which must be committed.
pub(crate) async fn scan(
    cx: &Context,
    id: PartitionId,
    mut offsets: Range<Offset>,
    mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<(), MirrorError> + Send,
) -> Result<(), MirrorError> {
    while !offsets.is_empty() {
        let leader = cx.broker.image().partition(id).and_then(|it| it.leader);
        let leader =
            leader.ok_or_else(|| MirrorError::Interrupted("a copy has no leader".to_owned()))?;
        let read = call(cx, leader, Call::Read(id, offsets.start, offsets.end)).await?;
        let before = offsets.start;
        if let Reply::Batches(bytes) = read {
            for (header, batch) in batches(&bytes).map_while(Result::ok) {
                visit(&header, batch)?;
                offsets.start = header.next_offset();
            }
        }
        if offsets.start <= before {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

pub(crate) async fn serve(cx: &Context, call: Call) -> Result<Reply, String> {
    match call {
        Call::Progress(mirror) => Ok(Reply::Progress(own_progress(cx, &mirror))),
        Call::Read(id, start, end) => read(cx, id, start..end).await.map(Reply::Batches),
        Call::Import {
            mirror,
            version,
            groups,
            producers,
        } => {
            let image = cx.broker.image();
            let is_open = image
                .mirrors
                .get(&mirror)
                .is_some_and(|it| it.state != MirrorState::Promoted);
            if !is_open || image.mirror_cut(&mirror).version > version {
                return Err("the mirror has changed".to_owned());
            }
            for result in cx.transactions.coordinator().call_all(producers).await {
                result.map_err(|error| format!("cannot store a transactional id: {error}"))?;
            }
            let imports = Vec::from_iter(groups.into_iter().map(|it| import_group(cx, it)));
            let kept: Vec<_> = stream::iter(imports)
                .buffered(GROUPS_AT_A_TIME)
                .try_collect()
                .await?;
            Ok(Reply::Imported(kept.into_iter().flatten().collect()))
        }
        Call::Status => Ok(Reply::Status(
            cx.statuses.lock().clone().into_iter().collect(),
        )),
    }
}

fn own_progress(cx: &Context, mirror: &str) -> Vec<Progress> {
    let ids = partitions(&cx.broker.image(), mirror, |_| true).into_keys();
    let logs = Vec::from_iter(ids.filter_map(|id| cx.broker.led_log(id)));
    let mut fetches = cx.fetches.lock();
    fetches.retain(|id, _| cx.broker.leads(*id));
    let progress = logs.into_iter().map(|log| {
        let last = fetches
            .get(&log.id)
            .map(|(at, fault)| (at.elapsed(), fault.clone()));
        let (age, fault) = last.unwrap_or((Duration::MAX, None));
        Progress {
            id: log.id,
            leader_epoch: log.leader_epoch,
            high_watermark: log.high_watermark,
            log_end_offset: log.log_end_offset,
            touched: log.reader.cleaner_marks().touched,
            matched_ago: fault.is_none().then_some(age),
            fault: fault.filter(|it| !matches!(it, Fault::Failing(_)) || age > FAILING_MIN),
        }
    });
    progress.collect()
}

async fn read(cx: &Context, id: PartitionId, offsets: Range<Offset>) -> Result<Bytes, String> {
    let log = cx
        .broker
        .led_log(id)
        .filter(|it| it.is_mirrored && offsets.end <= it.high_watermark);
    let log = log.ok_or("it does not lead a copy that has these records")?;
    let start = offsets.start.max(log.local_start);
    if start >= offsets.end {
        return Ok(Bytes::new());
    }
    let read = move || log.reader.read(start, offsets.end, READ_BYTES, true);
    let read = cx.broker.on_io_pool(read).await.ok_or("it is stopping")?;
    read.map(|it| it.0).map_err(|error| error.to_string())
}

/// Returns the group's id if it keeps state of its own.
async fn import_group(cx: &Context, group: GroupImport) -> Result<Option<String>, String> {
    let both = async { Ok(import_offsets(cx, &group).await? & import_shares(cx, &group).await?) };
    match both.await {
        Ok(is_whole) => Ok((!is_whole).then_some(group.group_id)),
        // It has members, or is of another type.
        Err(
            GroupError::UnknownMemberId
            | GroupError::NonEmptyGroup
            | GroupError::GroupSubscribedToTopic
            | GroupError::GroupIdNotFound
            | GroupError::InvalidGroupId,
        ) => Ok(Some(group.group_id)),
        Err(error) => Err(format!(
            "cannot store the offsets of group {}: {error}",
            group.group_id
        )),
    }
}

/// Returns false if a client of this cluster has committed one of the offsets later than the source's.
async fn import_offsets(cx: &Context, group: &GroupImport) -> Result<bool, GroupError> {
    let (group_id, mut is_whole) = (&group.group_id, true);
    for part in group.offsets.chunks(OFFSETS_PER_COMMIT) {
        let fetch = FetchOffsetsRequest {
            group_id: group_id.clone(),
            member: None,
            topics: Some(part.iter().map(|it| (it.0.clone(), vec![it.1])).collect()),
            require_stable: false,
        };
        let (mut topics, mut deleted) = (Vec::new(), Vec::new());
        for ((name, partition, theirs), mut own) in part.iter().zip(cx.groups.call(fetch).await?) {
            match (theirs, own.partitions.pop().and_then(|it| it.committed)) {
                (Some(theirs), Some(own))
                    if !own.is_mirrored && own.commit_timestamp >= theirs.committed_at =>
                {
                    is_whole = false;
                }
                (Some(theirs), _) => topics.push(CommitTopic {
                    name: name.clone(),
                    partitions: vec![CommitPartition {
                        partition: *partition,
                        offset: theirs.offset,
                        leader_epoch: theirs.leader_epoch,
                        metadata: theirs.metadata.clone(),
                    }],
                }),
                (None, Some(own)) if own.is_mirrored => {
                    deleted.push((name.clone(), vec![*partition]))
                }
                (None, _) => {}
            }
        }
        if !deleted.is_empty() {
            let (group_id, topics) = (group_id.clone(), deleted);
            cx.groups.call(DeleteOffsets { group_id, topics }).await?;
        }
        if topics.is_empty() {
            continue;
        }
        let commit = MirroredCommit(CommitRequest {
            group_id: group_id.clone(),
            generation: None,
            member_id: None,
            group_instance_id: None,
            member_epoch_supported: false,
            retention_ms: None,
            topics,
        });
        let results = cx.groups.call(commit).await?.into_iter();
        results
            .flat_map(|it| it.partitions)
            .try_for_each(|it| it.1)?;
    }
    Ok(is_whole)
}

/// Returns false if a consumer of this cluster has read one of the partitions.
async fn import_shares(cx: &Context, group: &GroupImport) -> Result<bool, GroupError> {
    if group.shares.is_empty() {
        return Ok(true);
    }
    let group_id = group.group_id.clone();
    let own = cx
        .groups
        .call(DescribeShareOffsets(group_id.clone()))
        .await?;
    let (mut offsets, mut runs, mut is_whole) = (BTreeMap::new(), BTreeMap::new(), true);
    for (id, share) in &group.shares {
        // A leader stores its epoch when it loads the state.
        if own
            .get(id)
            .is_some_and(|it| it.leader_epoch > LeaderEpoch::ZERO)
        {
            is_whole = false;
        } else if share.is_some() || own.contains_key(id) {
            offsets.insert(*id, share.as_ref().map(|it| it.0));
            runs.extend(share.as_ref().map(|it| (*id, it.1.clone())));
        }
    }
    if !offsets.is_empty() {
        let shares = MirroredShares(AlterShareOffsets { group_id, offsets }, runs);
        cx.groups.call(shares).await?;
    }
    Ok(is_whole)
}

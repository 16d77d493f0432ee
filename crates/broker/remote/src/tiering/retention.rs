//! Advances the log start offset of uploaded partitions. This needs a metadata change, but no write
//! to the bucket.

use ottla_broker::{LedLog, TopicSettings};
use ottla_metadata::RemoteCommand;
use ottla_types::Offset;

use crate::{
    context::{Context, RemoteError, owner_of},
    source::{bytes_in, remote_log},
};

/// Returns a higher log start offset if the leader's local retention has expired records, or if
/// tiering was turned off and the remote records are to be dropped.
pub(super) fn local_start(log: &LedLog, settings: &TopicSettings) -> Option<Offset> {
    let remote = log.remote?;
    let start = if settings.drops_history(&remote.log) {
        remote.expired.max(log.local_start)
    } else {
        remote.expired
    };
    (start > remote_log(log).start).then_some(start)
}

/// Applies `retention.ms` and `retention.bytes` to the segments that begin below the local log.
pub(super) async fn expire(
    cx: &Context,
    log: &LedLog,
    settings: &TopicSettings,
) -> Result<(), RemoteError> {
    let remote = remote_log(log);
    let limits = &settings.log;
    if !limits.cleanup_delete || log.is_mirrored || remote.start >= log.local_start {
        return Ok(());
    }
    let local = remote.end.max(log.local_start)..log.log_end_offset;
    let mut size = remote.size_bytes + bytes_in(cx, log, local).await?;
    let now = cx.broker.time().bounds.earliest;
    let tenant = owner_of(&cx.broker.image(), log.id.topic_id);
    let mut start = Offset::ZERO;
    while start < log.local_start
        && let Some(segment) = cx
            .bucket
            .find_segment(log.id, &remote, start, i64::MIN, &tenant)
            .await?
    {
        size = size.saturating_sub(segment.data.batch_bytes);
        let age_ms = u64::try_from(now.0.saturating_sub(segment.newest_time())).unwrap_or(0);
        let has_expired = segment.end <= remote.start
            || limits.retention_ms.is_some_and(|limit| age_ms > limit)
            || limits.retention_bytes.is_some_and(|limit| size >= limit);
        if !has_expired {
            break;
        }
        start = segment.end;
    }
    if start > remote.start {
        cx.change(RemoteCommand::Trim(vec![(log.id, log.leader_epoch, start)]))
            .await?;
    }
    Ok(())
}

//! Finds the remote logs of topics that the metadata does not show as tiered, because the
//! controllers were restored from a copy made before tiering was enabled.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{LeaderEpoch, PartitionId};

use super::edit::adopt_newer;
use crate::context::{Context, RemoteError};

/// The leader epoch in which each partition was last looked up in the bucket.
type Checked = BTreeMap<PartitionId, LeaderEpoch>;

pub(crate) async fn run(cx: &Context) {
    let mut checked = Checked::new();
    loop {
        cx.sleep_ms(cx.config.task_interval_ms).await;
        if cx.owner_epoch().is_some() {
            cx.record_result("history", check_new_leaders(cx, &mut checked).await);
        }
    }
}

/// Looks in the bucket for forgotten manifests of the partitions that this broker has begun to
/// lead. Continues after an error in one partition, and returns the first error.
async fn check_new_leaders(cx: &Context, checked: &mut Checked) -> Result<(), RemoteError> {
    checked.retain(|id, _| cx.broker.leads(*id));
    let image = cx.broker.image();
    let mut logs = cx.broker.led_logs(|_| true);
    let pointer = |id| image.remote_log(id).unwrap_or_default();
    logs.retain(|log| {
        log.remote.is_none()
            && pointer(log.id).start < log.local_start
            && checked.get(&log.id) != Some(&log.leader_epoch)
    });
    if logs.is_empty() {
        return Ok(());
    }
    let topics = BTreeSet::from_iter(cx.bucket.topics().await?);
    let mut result = Ok(());
    for log in logs {
        if topics.contains(&log.id.topic_id)
            && let Err(error) = adopt_newer(cx, &log, &pointer(log.id)).await
        {
            result = result.and(Err(error));
        } else {
            checked.insert(log.id, log.leader_epoch);
        }
    }
    result
}

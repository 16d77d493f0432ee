//! Queries and permission checks that several pages share.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use ottla_access::{Operation, Resource};
use ottla_client::{Admin, BrokerId, Health, LogDir, TopicPartition};
use ottla_metadata::{Image, TopicImage};

use super::health::nodes_are;
use crate::{context::Context, error::PageError};

/// The timeout for optional data, without which a page can still be shown.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the user's admin client with a short timeout.
pub(super) fn reader(cx: &Context) -> Admin {
    cx.admin().timeout(OPTIONAL_TIMEOUT)
}

pub(super) fn sees_topic(cx: &Context, name: &str) -> bool {
    cx.allows(Operation::Describe, Resource::topic(name))
}

/// Returns whether the page should show the controls for a change. The brokers still authorize the
/// change itself.
pub(super) fn may(cx: &Context, operation: Operation, resource: Resource<'_>) -> bool {
    cx.full_access && cx.allows(operation, resource)
}

/// Looks up a topic. The permission is checked first, so that a user cannot find out which hidden
/// topics exist.
pub(super) fn topic(cx: &Context, name: &str) -> Result<Arc<TopicImage>, PageError> {
    cx.require(Operation::Describe, Resource::topic(name))?;
    let found = cx.image().topic(name).cloned();
    found.ok_or_else(|| PageError::not_found(format!("There is no topic {name}.")))
}

/// Returns whether a topic is internal by convention, such as `__consumer_offsets` and `_schemas`.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.starts_with('_')
}

/// Returns for each broker that responds its log directories merged into one, with the sizes of
/// `partitions`. Records in `cx` which brokers have a failed log directory.
pub(super) async fn log_dirs(
    cx: &Context,
    partitions: &[TopicPartition],
) -> Vec<(BrokerId, LogDir)> {
    if !cx.allows(Operation::Describe, Resource::CLUSTER) {
        return Vec::new();
    }
    let admin = &reader(cx);
    let brokers: Vec<BrokerId> = cx
        .image()
        .live_brokers()
        .map(|broker| broker.broker_id)
        .collect();
    let calls = brokers.into_iter().map(|broker| async move {
        let dirs = admin.describe_log_dirs_of(broker, Some(partitions)).await;
        Some((broker, dirs.ok()?.into_iter().reduce(merge)?))
    });
    let all = Vec::from_iter(join_all(calls).await.into_iter().flatten());
    let failed = all.iter().filter(|(_, dir)| dir.error.is_some());
    cx.failed_disks
        .get_or_init(|| failed.map(|(id, _)| *id).collect());
    all
}

/// Returns the health that the live brokers report about themselves, and stores it in `cx`.
pub(super) async fn self_reports(cx: &Context) -> &Health {
    let mut brokers = Vec::new();
    if cx.allows(Operation::Describe, Resource::CLUSTER) {
        brokers.extend(cx.image().live_brokers().map(|broker| broker.broker_id));
    }
    let reports = reader(cx).self_reports(brokers).await;
    cx.self_reports.get_or_init(|| reports)
}

fn merge(mut sum: LogDir, dir: LogDir) -> LogDir {
    let add = |a: Option<i64>, b| a.into_iter().chain(b).reduce(i64::saturating_add);
    sum.usable_bytes = add(sum.usable_bytes, dir.usable_bytes);
    sum.total_bytes = add(sum.total_bytes, dir.total_bytes);
    sum.error = sum.error.or(dir.error);
    sum.replicas.extend(dir.replicas);
    sum
}

/// Returns a note that names the brokers whose data is missing from a page. Fenced brokers are
/// named only if some partition has no leader.
pub(super) fn outage(image: &Image, unreachable: &[i32]) -> Option<String> {
    let mut ids: Vec<i32> = image
        .fenced_brokers()
        .map(|broker| broker.broker_id.get())
        .collect();
    if !ids.is_empty() && image.offline_partitions() == 0 {
        ids.clear();
    }
    ids.extend(unreachable);
    ids.sort_unstable();
    ids.dedup();
    nodes_are("Broker", &ids, "unavailable.")
}

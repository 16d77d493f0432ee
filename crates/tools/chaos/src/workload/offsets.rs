//! Polls end offsets and committed offsets: for the verifier, which checks that they never go back
//! (guarantees `monotonic-offsets`, `committed-offsets-survive`), and to learn when the consumers
//! have caught up.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_client::{Admin, IsolationLevel, OffsetSpec, TopicPartition};
use ottla_verifier::format::{Line, Op, Place, Spec};
use tokio::time::sleep;

use super::{
    Load, Names,
    history::{place, places},
    partitions,
};
use crate::error::{Context, Result};

const PAUSE: Duration = Duration::from_millis(100);

/// Records the end offsets of the `records` topic and the committed offsets of its group, until the
/// workload stops.
pub(super) async fn watch(load: Arc<Load>) -> Result {
    let process = "watcher";
    let history = &load.history;
    let group = load.names.group.as_str();
    let admin = Admin::new(load.client(process)).context("create a client")?;
    let admin = admin.timeout(Duration::from_secs(5));
    let partitions = partitions(&[&load.names.records]);
    while load.keeps_reading(250).await {
        let request = Line {
            spec: Some(Spec::Latest),
            ..places(partitions.iter().map(place))
        };
        let list = history.invoke(process, Op::ListOffsets, request)?;
        let ends = ends(&admin, &partitions, IsolationLevel::ReadUncommitted).await;
        if ends.is_empty() {
            list.unknown("no leader responded")?;
        } else {
            let ends = ends.iter();
            list.ok(places(
                ends.map(|(at, end)| place(at).at(end.unsigned_abs())),
            ))?;
        }
        let request = Line {
            group: Some(group.into()),
            ..places(partitions.iter().map(place))
        };
        let fetch = history.invoke(process, Op::CommittedOffset, request)?;
        match admin.group_offsets(group, Some(&partitions)).await {
            Ok(committed) => fetch.ok(places(partitions.iter().map(|at| {
                Place {
                    offset: committed
                        .get(at)
                        .and_then(|next| next.offset.try_into().ok()),
                    ..place(at)
                }
            })))?,
            Err(error) => fetch.unknown(error)?,
        }
    }
    Ok(())
}

/// Returns the end offsets of those partitions whose leader responded.
pub(super) async fn ends(
    admin: &Admin,
    partitions: &[TopicPartition],
    isolation: IsolationLevel,
) -> BTreeMap<TopicPartition, i64> {
    let wanted = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest));
    let listed = admin.list_offsets(wanted.collect(), isolation).await;
    let listed = listed.into_iter();
    let known = listed.filter_map(|(at, end)| Some((at, end.ok()?.offset?)));
    known.collect()
}

/// Waits until the consumer group and the copy job have committed every record.
pub(super) async fn wait_for_groups(names: &Names, admin: &Admin) {
    let partitions = partitions(&[&names.records]);
    for group in [&names.group, &names.copies] {
        loop {
            let ends = ends(admin, &partitions, IsolationLevel::ReadUncommitted).await;
            let committed = admin.group_offsets(group, Some(&partitions)).await;
            let committed = committed.unwrap_or_default();
            let is_done = |at| {
                let next = committed.get(at).map_or(0, |next| next.offset);
                ends.get(at).is_some_and(|end| next >= *end)
            };
            if partitions.iter().all(is_done) {
                break;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Waits until no transaction is open in the output of the copy job.
pub(super) async fn wait_for_markers(names: &Names, admin: &Admin) {
    let partitions = partitions(&[&names.copies]);
    loop {
        let stable = ends(admin, &partitions, IsolationLevel::ReadCommitted).await;
        let all = ends(admin, &partitions, IsolationLevel::ReadUncommitted).await;
        if stable.len() == partitions.len() && stable == all {
            return;
        }
        sleep(PAUSE).await;
    }
}

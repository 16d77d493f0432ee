//! DiagnoseGroups: says why groups do or do not consume
//! (docs/internals/coordinators.md#diagnosis-of-groups).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

use ottla_access::Resource;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, reject},
};
use ottla_monitor::Monitor;
use ottla_stats::{ClusterStats as _, Gathered, GroupLag};
use ottla_wire::{
    ErrorCode,
    messages::{
        DiagnoseGroupsRequest, DiagnoseGroupsResponse,
        diagnose_groups_response::{DiagnosedGroup, DiagnosedRecord},
    },
};

use crate::Admin;

const GROUPS_MAX: usize = 100;
/// A request holds its slot for at least this long. That limits the work that a client can cause on
/// the threads that also answer the brokers' health checks.
const DURATION_MIN: Duration = Duration::from_millis(100);

pub(crate) async fn diagnose(
    cx: &RequestContext,
    request: DiagnoseGroupsRequest,
) -> Result<DiagnoseGroupsResponse, Rejection> {
    let end = Instant::now() + DURATION_MIN;
    let Some(monitor) = &Admin::of(cx).monitor else {
        return reject(ErrorCode::InvalidRequest, "this node is not a broker");
    };
    let gathered = match request.group_ids {
        Some(ids) if ids.len() > GROUPS_MAX => {
            let message = format!("a request may name at most {GROUPS_MAX} groups");
            return reject(ErrorCode::InvalidRequest, message);
        }
        Some(ids) => {
            for id in &ids {
                cx.authorize_item(Resource::group(id)).map_err(denial)?;
            }
            measure(monitor, ids.iter().map(ToString::to_string).collect()).await
        }
        None => {
            let Gathered { value, unreachable } = monitor.groups().await;
            let visible = value
                .into_iter()
                .filter(|(id, _)| cx.allows_item(Resource::group(id)));
            let value = visible.collect();
            Gathered { value, unreachable }
        }
    };
    sleep_until(end).await;
    let rows = gathered
        .value
        .into_iter()
        .map(|(id, group)| row(cx, id, group));
    Ok(DiagnoseGroupsResponse::default()
        .with_groups(rows.collect())
        .with_unreachable_brokers(gathered.unreachable))
}

async fn measure(
    monitor: &Monitor,
    mut ids: BTreeSet<String>,
) -> Gathered<BTreeMap<String, GroupLag>> {
    let mut gathered = monitor.group_details(ids.iter().cloned().collect()).await;
    ids.retain(|id| !gathered.value.contains_key(id));
    // A broker that has not responded may have the group.
    if !ids.is_empty() && gathered.unreachable.is_empty() {
        for (id, diagnosis) in monitor.diagnose_absent(ids).await {
            let group = GroupLag {
                diagnosis,
                ..GroupLag::default()
            };
            gathered.value.insert(id, group);
        }
    }
    gathered
}

fn row(cx: &RequestContext, id: String, mut group: GroupLag) -> DiagnosedGroup {
    group.restrict(cx.peer.principal.as_str(), |topic| {
        cx.allows_item(Resource::topic(topic))
    });
    let diagnosis = group.diagnosis;
    let records = diagnosis.records.into_iter().map(|record| {
        DiagnosedRecord::default()
            .with_topic(record.topic.to_string().into())
            .with_partition(record.partition)
            .with_offset(record.offset)
    });
    DiagnosedGroup::default()
        .with_group_id(id.into())
        .with_state(group.state.to_string().into())
        .with_members(group.members.try_into().unwrap_or(i32::MAX))
        .with_lag(group.lag.records.try_into().unwrap_or(i64::MAX))
        .with_is_lag_complete(group.unknown_partitions == 0)
        .with_status(diagnosis.status.to_string().into())
        .with_cause(diagnosis.cause.map(|cause| cause.to_string().into()))
        .with_summary(diagnosis.summary.into())
        .with_advice(diagnosis.advice.into())
        .with_records(records.collect())
}

//! DescribeHealth: whether this broker's metadata is current, and what no Kafka API reports.

use std::time::Duration;

use ottla_access::{Operation, Resource};
use ottla_broker::{BrokerState, LogDirInfo};
use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_wire::messages::{
    DescribeHealthRequest, DescribeHealthResponse,
    describe_health_response::{BrokerFlag, ImpairedDirectory},
};

use crate::Admin;

const NO_BUCKET: &str =
    "the cluster has records in a bucket, but ottla.remote.storage.url is not set";

pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeHealthRequest,
) -> Result<DescribeHealthResponse, Rejection> {
    let broker = cx.broker();
    // Every client may learn that it is served stale metadata, but not write to the metadata log.
    let sees_cluster = cx.allows(Operation::Describe, Resource::CLUSTER);
    let timeout = Duration::from_millis(request.confirm_timeout_ms.try_into().unwrap_or(0));
    let reason = match broker.staleness() {
        // A short gap may be an election, which the barrier waits for.
        known
            if sees_cluster
                && known.map_or(Duration::ZERO, |staleness| staleness.age) < timeout =>
        {
            let deadline = cx.controller_deadline(request.confirm_timeout_ms);
            let confirmed = cx.call_controller(deadline, broker.barrier(deadline)).await;
            confirmed.err().map(|_| match broker.staleness() {
                Some(staleness) => staleness.to_string(),
                None => "the controller quorum did not confirm it in time".to_owned(),
            })
        }
        known => known.map(|staleness| staleness.to_string()),
    };
    let id = broker.broker_id();
    let stale =
        reason.map(|reason| format!("the metadata of broker {id} is stale: {reason}").into());
    let response = DescribeHealthResponse::default().with_stale(stale);
    if !sees_cluster {
        return Ok(response);
    }
    let image = cx.image();
    let has_full_disk =
        (broker.log_dirs().iter()).any(|dir| !dir.failed && (dir.full || dir.stalled));
    let flags = image.brokers.values().flat_map(|record| {
        record.flag_names().map(move |name| {
            BrokerFlag::default()
                .with_broker(record.broker_id.get())
                .with_name(name.to_owned().into())
        })
    });
    let bucket_problems = match &Admin::of(cx).remote {
        Some(remote) => remote.brief_status().problems,
        None if image.has_uploads() => vec![NO_BUCKET.to_owned()],
        None => Vec::new(),
    };
    let strays = |count: fn(&LogDirInfo) -> usize| {
        i32::try_from(broker.log_dirs().iter().map(count).sum::<usize>()).unwrap_or(i32::MAX)
    };
    Ok(response
        .with_strays(strays(|dir| dir.strays))
        .with_possible_losses(strays(|dir| dir.possible_losses))
        .with_bucket_problems(bucket_problems.into_iter().map(Into::into).collect())
        .with_mirror_problems(super::mirrors::problems(cx))
        .with_flags(flags.collect())
        .with_directories(broker.log_dirs().iter().filter_map(impaired).collect())
        .with_no_space(image.broker(id).is_some_and(|own| own.no_space) || has_full_disk)
        .with_shutting_down(matches!(
            broker.state(),
            BrokerState::PendingControlledShutdown | BrokerState::ShuttingDown
        ))
        .with_removed_voters(image.quorum.removed.iter().map(|id| id.get()).collect()))
}

fn impaired(dir: &LogDirInfo) -> Option<ImpairedDirectory> {
    let conditions = [
        (dir.failed, "failed"),
        (dir.stalled, "stalled"),
        (dir.full, "full"),
    ];
    let (_, condition) = conditions.into_iter().find(|(applies, _)| *applies)?;
    let row = ImpairedDirectory::default()
        .with_path(dir.path.display().to_string().into())
        .with_condition(condition.to_owned().into());
    Some(row)
}

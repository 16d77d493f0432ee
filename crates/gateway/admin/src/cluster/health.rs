//! DescribeHealth: reports whether this broker's metadata is current, and the problems that no
//! Kafka API reports.

use std::time::Duration;

use ottla_access::{Operation, Resource};
use ottla_broker::{BrokerState, JournalVolumeProblem, LogDirInfo, brokers_without_authorizer};
use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_metadata::{Degradation, Image, RollbackCause, detector::Reading};
use ottla_types::{BrokerId, Level};
use ottla_wire::messages::{
    DescribeHealthRequest, DescribeHealthResponse,
    describe_health_response::{
        BrokerDegradation, BrokerFlag, DegradedDirectory, MeasuredLink, UncheckedLogin,
    },
};

use crate::Admin;

/// How long to wait for the active controller to describe the voters. After a timeout, the state of
/// the network links between voters is reported as unknown.
const VOTERS_TIMEOUT_MS: i32 = 1_000;
const NO_BUCKET: &str =
    "the cluster has records in a bucket, but ottla.remote.storage.url is not set";

pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeHealthRequest,
) -> Result<DescribeHealthResponse, Rejection> {
    // Any client may learn that this broker's metadata is stale. Confirming that it is current
    // writes to the metadata log, and so requires DESCRIBE on the cluster.
    let sees_cluster = cx.allows(Operation::Describe, Resource::CLUSTER);
    let state = describe_state(cx, &request, sees_cluster);
    if !sees_cluster || request.confirm_timeout_ms <= 0 {
        return Ok(state.await);
    }
    let logins = Admin::of(cx)
        .login_report
        .get_or_check(super::logins::check(cx));
    let (response, logins) = tokio::join!(state, logins);
    let unchecked = logins.unchecked.into_iter().map(|login| {
        UncheckedLogin::default()
            .with_from(login.from_node_id)
            .with_to(login.to_node_id)
            .with_is_to_controller(login.is_to_controller)
            .with_what(login.what.into())
    });
    Ok(response
        .with_login_problems(logins.failures.into_iter().map(Into::into).collect())
        .with_unchecked_logins(unchecked.collect()))
}

/// Returns why this broker's metadata is stale, or `None` if it is not known to be. For a client
/// that may describe the cluster, the controller quorum is asked to confirm the metadata.
async fn staleness_reason(
    cx: &RequestContext,
    request: &DescribeHealthRequest,
    sees_cluster: bool,
) -> Option<String> {
    let broker = cx.broker();
    let timeout = Duration::from_millis(request.confirm_timeout_ms.try_into().unwrap_or(0));
    match broker.staleness() {
        // Metadata that has been stale only briefly may be due to a controller election. The
        // barrier waits for the election to end.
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
    }
}

async fn describe_state(
    cx: &RequestContext,
    request: &DescribeHealthRequest,
    sees_cluster: bool,
) -> DescribeHealthResponse {
    let broker = cx.broker();
    let reason = staleness_reason(cx, request, sees_cluster).await;
    let id = broker.broker_id();
    let stale =
        reason.map(|reason| format!("the metadata of broker {id} is stale: {reason}").into());
    let response = DescribeHealthResponse::default().with_stale(stale);
    if !sees_cluster {
        return response;
    }
    let mut response = response.with_links(broker_links(cx));
    if request.include_voters {
        add_voters(cx, &mut response).await;
    }
    let image = cx.image();
    let dirs = broker.log_dirs();
    // The metadata also marks a broker as full if a disk is degraded. Report that case as a
    // degraded disk only, not as lack of space.
    let is_marked_full = image.broker(id).is_some_and(|own| own.is_full());
    let no_space = dirs.iter().any(|dir| !dir.failed && dir.full)
        || (is_marked_full && !dirs.iter().any(LogDirInfo::is_degraded));
    let degradation = |Degradation { kind, evidence }| {
        let row = BrokerDegradation::default().with_kind(kind.name().into());
        row.with_evidence(evidence.into())
    };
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
        i32::try_from(dirs.iter().map(count).sum::<usize>()).unwrap_or(i32::MAX)
    };
    if response.stale.is_none() {
        response.obstacles = super::obstacles::list(cx, &image);
        let open = brokers_without_authorizer(&image).into_iter();
        response.open_brokers = open.map(BrokerId::get).collect();
    }
    if let Some(reason) = broker
        .retention_hold()
        .and_then(|hold| hold_reason(hold.cause, &image))
    {
        let working = dirs.iter().filter(|dir| !dir.failed);
        let free_bytes = working.filter_map(|dir| dir.usable_bytes).min();
        response.retention_hold = Some(reason.to_owned().into());
        response.free_bytes = free_bytes.map_or(-1, |bytes| bytes.try_into().unwrap_or(i64::MAX));
    }
    response
        .with_strays(strays(|dir| dir.strays))
        .with_possible_losses(strays(|dir| dir.possible_losses))
        .with_bucket_problems(bucket_problems.into_iter().map(Into::into).collect())
        .with_mirror_problems(super::mirrors::problems(cx))
        .with_flags(flags.collect())
        .with_directories(dirs.iter().filter_map(degraded).collect())
        .with_journal_volume_problem(journal_volume_problem(cx, &dirs).map(Into::into))
        .with_no_space(no_space)
        .with_degradations(broker.degradations().into_iter().map(degradation).collect())
        .with_saturations(
            broker
                .saturations()
                .into_iter()
                .map(|found| found.evidence.into())
                .collect(),
        )
        .with_shutting_down(matches!(
            broker.state(),
            BrokerState::PendingControlledShutdown | BrokerState::ShuttingDown
        ))
        .with_removed_voters(image.quorum.removed.iter().map(|id| id.get()).collect())
}

/// Returns why retention is on hold, unless that is no problem.
fn hold_reason(cause: RollbackCause, image: &Image) -> Option<&'static str> {
    Some(match cause {
        // A read-only restore is temporary, and need never delete anything.
        RollbackCause::Restore if image.only_reads_bucket() => return None,
        RollbackCause::Restore => "the cluster was restored from its backup",
        RollbackCause::Clone => "the cluster is a clone",
        RollbackCause::QuorumRecovery => "the controller quorum was recovered",
        RollbackCause::RestoredControllers if image.level() < Level::V5 => {
            "the controllers have lost metadata (repeat `ottla cluster upgrade` before the release)"
        }
        RollbackCause::RestoredControllers => "the controllers have lost metadata",
    })
}

fn broker_links(cx: &RequestContext) -> Vec<MeasuredLink> {
    let broker = cx.broker();
    let image = cx.image();
    let links = broker.links().into_iter().filter_map(|(to, reading)| {
        let address = image.broker(to)?.replication_address.clone();
        Some(link(cx, broker.broker_id(), to, reading).with_address(address.into()))
    });
    links.collect()
}

/// Adds the network link between each pair of voters to the response. A link without a current
/// measurement is reported as unknown.
async fn add_voters(cx: &RequestContext, response: &mut DescribeHealthResponse) {
    let quorum = cx
        .describe_quorum(cx.deadline(VOTERS_TIMEOUT_MS))
        .await
        .ok();
    let described = quorum.as_ref().map_or(&[][..], |quorum| &quorum.voters);
    let voters = match described {
        [] => Vec::from_iter(cx.image().quorum.voters.keys().copied()),
        _ => Vec::from_iter(described.iter().map(|voter| voter.node_id)),
    };
    let addresses = super::describe_quorum::controllers(cx, quorum.as_ref());
    for &from in &voters {
        let caller = described.iter().find(|voter| voter.node_id == from);
        for &to in voters.iter().filter(|to| **to != from) {
            let reading = caller.and_then(|caller| caller.links.as_ref()?.get(&to).copied());
            let address = addresses.get(&to).map(ToString::to_string);
            let row = link(cx, from, to, reading.unwrap_or_default()).with_is_quorum(true);
            response
                .links
                .push(row.with_address(address.unwrap_or_default().into()));
        }
    }
    let combined = described.iter().filter(|voter| voter.has_broker);
    response.combined_voters = combined.map(|voter| voter.node_id.get()).collect();
}

fn link(cx: &RequestContext, from: BrokerId, to: BrokerId, reading: Reading) -> MeasuredLink {
    let state = reading.link_state(cx.config().server.cluster.broker_session_timeout_ms);
    let round_trip_ms = reading.recent.map(|recent| recent.median_ms.cast_signed());
    MeasuredLink::default()
        .with_from(from.get())
        .with_to(to.get())
        .with_state(state.name().into())
        .with_round_trip_ms(round_trip_ms.unwrap_or(-1))
        .with_waiting_ms(reading.waiting_ms.cast_signed())
}

fn journal_volume_problem(cx: &RequestContext, dirs: &[LogDirInfo]) -> Option<String> {
    let path = cx.config().server.journal_dir.as_ref()?.display();
    Some(
        match dirs.iter().find_map(|dir| dir.journal_volume_problem)? {
            JournalVolumeProblem::Failed => {
                format!("{path} has failed, so writes are slower: repair it and restart the broker")
            }
            JournalVolumeProblem::Full => {
                format!(
                    "{path} is too full or too small, so writes may be slower: give it more space"
                )
            }
        },
    )
}

fn degraded(dir: &LogDirInfo) -> Option<DegradedDirectory> {
    let conditions = [
        (dir.failed, "failed"),
        (dir.stalled, "stalled"),
        (dir.full, "full"),
        (dir.demoted, "demoted"),
    ];
    let (_, condition) = conditions.into_iter().find(|(applies, _)| *applies)?;
    let row = DegradedDirectory::default()
        .with_path(dir.path.display().to_string().into())
        .with_condition(condition.to_owned().into());
    Some(row)
}

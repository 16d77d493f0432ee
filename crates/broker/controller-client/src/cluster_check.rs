//! Checks the controllers' cluster id and feature level before the log directory is opened
//! (guarantee `no-unrequested-deletion`).
//!
//! Registration makes the same checks, but by then recovery has written to the directory.

use std::time::Duration;

use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};
use tracing::{debug, warn};
use uuid::Uuid;

use ottla_metadata::CommandError;
use ottla_rpc::{
    Connector,
    controller::{DescribeQuorumReply, DescribeQuorumRequest, controller_client::ControllerClient},
    convert,
    waiting::identity_in,
};
use ottla_types::{BrokerId, Levels, UnsupportedLevel};

const RETRY: Duration = Duration::from_millis(25);
/// The minimum timeout for a controller's response.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const WARN_INTERVAL: Duration = Duration::from_secs(15);

/// Why the controllers would reject a broker.
#[derive(Debug, thiserror::Error)]
pub enum ClusterMismatch {
    /// The cluster id or the formation id differs.
    #[error(transparent)]
    Identity(#[from] CommandError),
    #[error(transparent)]
    Level(#[from] UnsupportedLevel),
}

/// Waits until one controller confirms the cluster id, a `supported` level and, if given, the
/// quorum's formation id. This needs no quorum leader. A cluster below the `supported` levels is waited
/// for until its controllers have migrated it.
///
/// # Errors
/// The responding controllers would reject this broker.
pub async fn check_cluster(
    connector: &Connector,
    controllers: &[(Option<BrokerId>, String)],
    cluster_id: &str,
    formation_id: Option<Uuid>,
    supported: Levels,
) -> Result<(), ClusterMismatch> {
    let mut replies = JoinSet::new();
    for (_, address) in controllers {
        let connector = connector.clone();
        let cluster_id = cluster_id.to_owned();
        replies.spawn(describe_once_running(
            connector,
            address.clone(),
            cluster_id,
            supported,
        ));
    }
    let formation_id = formation_id.map(convert::uuid_bytes);
    // After a mismatch, wait briefly for the other controllers: one wrong address must not stop the
    // broker.
    let mut verdict = Ok(());
    let mut limit = Duration::MAX;
    while let Ok(Some(Ok(reply))) = timeout(limit, replies.join_next()).await {
        if reply.cluster_id != cluster_id {
            let expected = reply.cluster_id;
            verdict = Err(CommandError::InconsistentClusterId { expected }.into());
        } else if formation_id
            .as_ref()
            .is_some_and(|ours| *ours != reply.formation_id)
        {
            verdict = Err(CommandError::ForgottenByControllers.into());
        } else {
            let level = convert::level(reply.finalized_level);
            return Ok(supported.check(level)?);
        }
        limit = ATTEMPT_TIMEOUT;
    }
    verdict
}

/// Polls a controller until it reports another cluster than `cluster_id`, or a level that needs no
/// migration.
async fn describe_once_running(
    connector: Connector,
    address: String,
    cluster_id: String,
    supported: Levels,
) -> DescribeQuorumReply {
    // Controllers that are started together have migrated before the first warning.
    let mut warn_at = Instant::now() + ATTEMPT_TIMEOUT;
    loop {
        let outcome = describe(&connector, &address).await;
        let level = match outcome {
            Ok(reply) if !reply.cluster_id.is_empty() => {
                let level = reply.finalized_level;
                if reply.cluster_id != cluster_id || convert::level(level) >= supported.min {
                    return reply;
                }
                Some(level)
            }
            Ok(_) => None,
            Err(status) => {
                debug!(%address, %status, "controller has not named its cluster");
                // A controller with a damaged store knows no level.
                let level = identity_in(&status).map(|waiting| waiting.finalized_level);
                level.filter(|level| *level != 0)
            }
        };
        if let Some(level) = level.filter(|_| Instant::now() >= warn_at) {
            warn!(controller = %address, level,
                "this cluster's data must be migrated, which waits until every controller runs this version and they \
                 have a quorum: see their logs. This start has changed nothing \
                 (\"From an older release\" in docs/operations/maintenance.md)");
            warn_at = Instant::now() + WARN_INTERVAL;
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn describe(
    connector: &Connector,
    address: &str,
) -> Result<DescribeQuorumReply, tonic::Status> {
    let unavailable =
        |error: tonic::transport::Error| tonic::Status::unavailable(error.to_string());
    let channel = connector.connect(address, |endpoint| endpoint).await;
    let mut client = ControllerClient::new(channel.map_err(unavailable)?);
    let call = client.describe_quorum(DescribeQuorumRequest::default());
    let reply = connector.response(address, ATTEMPT_TIMEOUT, call).await;
    let reply = reply.map_err(|_| tonic::Status::deadline_exceeded("it does not respond"))?;
    Ok(reply?.into_inner())
}

//! Checks the controllers' cluster id and feature level before the log directory is opened
//! (guarantee `no-unrequested-deletion`).
//!
//! Registration makes the same checks, but by then recovery has written to the directory.

use std::time::Duration;

use tokio::{task::JoinSet, time::timeout};
use tracing::debug;
use uuid::Uuid;

use ottla_metadata::CommandError;
use ottla_rpc::{
    Connector,
    controller::{DescribeQuorumReply, DescribeQuorumRequest, controller_client::ControllerClient},
    convert,
};
use ottla_types::{BrokerId, Levels, UnsupportedLevel};

const RETRY: Duration = Duration::from_millis(25);
/// The minimum timeout for a controller's response.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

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
/// quorum's formation id. This needs no quorum leader.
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
        replies.spawn(describe_once_formed(connector.clone(), address.clone()));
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
            verdict = supported.check(level).map_err(ClusterMismatch::from);
            // A feature level below the supported range may come from a controller that is still
            // catching up, so wait for the other controllers in that case.
            if level >= supported.min {
                break;
            }
        }
        limit = ATTEMPT_TIMEOUT;
    }
    verdict
}

/// Polls a controller until it reports a cluster id.
async fn describe_once_formed(connector: Connector, address: String) -> DescribeQuorumReply {
    loop {
        match describe(&connector, &address).await {
            Ok(reply) if !reply.cluster_id.is_empty() => return reply,
            outcome => debug!(%address, ?outcome, "controller has not named its cluster"),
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

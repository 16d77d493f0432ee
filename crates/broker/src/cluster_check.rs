//! Asking the controllers which cluster they are, before the log directory is opened (S-21).
//!
//! Registration makes the same checks, but by then recovery has written to the directory.

use std::time::Duration;

use tokio::{task::JoinSet, time::timeout};
use tracing::debug;
use uuid::Uuid;

use ottla_metadata::CommandError;
use ottla_rpc::{
    controller::{DescribeQuorumReply, DescribeQuorumRequest, controller_client::ControllerClient},
    convert,
};

use crate::config::BrokerConfig;

const RETRY: Duration = Duration::from_millis(25);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until one controller confirms the cluster and, if given, its formation. No quorum leader
/// is needed for that.
///
/// # Errors
/// The controllers that respond would reject this broker's registration, with this error.
pub async fn check_cluster(
    config: &BrokerConfig,
    cluster_id: &str,
    formation_id: Option<Uuid>,
) -> Result<(), CommandError> {
    let mut replies = JoinSet::new();
    for (_, address) in &config.controllers {
        replies.spawn(describe_once_formed(address.clone()));
    }
    let formation_id = formation_id.map(convert::uuid_bytes);
    // After a mismatch the others get a moment: one wrong address must not stop the broker.
    let (mut verdict, mut limit) = (Ok(()), Duration::MAX);
    while let Ok(Some(Ok(reply))) = timeout(limit, replies.join_next()).await {
        verdict = Err(match reply.cluster_id {
            Some(expected) if expected != cluster_id => {
                CommandError::InconsistentClusterId { expected }
            }
            Some(_)
                if formation_id
                    .as_ref()
                    .is_some_and(|ours| *ours != reply.formation_id) =>
            {
                CommandError::ForgottenByControllers
            }
            Some(_) | None => return Ok(()),
        });
        limit = ATTEMPT_TIMEOUT;
    }
    verdict
}

async fn describe_once_formed(address: String) -> DescribeQuorumReply {
    loop {
        match timeout(ATTEMPT_TIMEOUT, describe(&address)).await {
            Ok(Ok(reply)) if reply.cluster_id.as_deref() != Some("") => return reply,
            outcome => debug!(%address, ?outcome, "controller has not named its cluster"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn describe(
    address: &str,
) -> Result<DescribeQuorumReply, Box<dyn std::error::Error + Send + Sync>> {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"))?;
    let mut client = ControllerClient::new(endpoint.connect().await?);
    let reply = client.describe_quorum(DescribeQuorumRequest::default());
    match reply.await {
        // Another protocol version: the metadata link reports that.
        Err(status) if status.code() == tonic::Code::Unimplemented => {
            Ok(DescribeQuorumReply::default())
        }
        reply => Ok(reply?.into_inner()),
    }
}

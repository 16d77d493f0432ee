//! Replaces a damaged store with an empty one, which the other controllers then fill (guarantee
//! `corruption-detected`).
//!
//! # Invariants
//! * The store is emptied only once the other voters have shown a quorum without it, and a copy of it
//!   is durable.
//! * The empty store has a new Raft identity, so it never votes for its predecessor (guarantee
//!   `unique-node-identity`).

use std::{
    io,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use ottla_rpc::waiting::refusal;

use crate::{
    config::ControllerConfig,
    listener::Incoming,
    peers::Peers,
    raft::{ReplicaKey, Salvage, StoreError},
    store_files::{copy_store, empty_store},
    waiting::{identity, refuse_while},
};

/// With fewer voters, the others are no majority.
const VOTERS_MIN: usize = 3;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const WARN_INTERVAL: Duration = Duration::from_secs(15);

/// Empties the store at `path`, on which the controller could not start, if it has damage that the other
/// voters can repair. Waits until they have an active controller. Returns whether it is empty now.
///
/// # Errors
/// Fails if the store cannot be copied or emptied.
pub(crate) async fn replace(
    config: &ControllerConfig,
    path: &Path,
    incoming: &mut Incoming,
) -> Result<bool, StoreError> {
    let has_others = config.voters.len() >= VOTERS_MIN;
    let Some(cluster_id) = config.cluster_id.clone().filter(|_| has_others) else {
        return Ok(false);
    };
    let Err(error @ (StoreError::LostWrites(_) | StoreError::Missing(_))) =
        Salvage::read(path, config.supported_levels).map(drop)
    else {
        return Ok(false);
    };
    // The others may wait with a migration until they know this controller's version.
    let identity = identity(config, cluster_id.clone());
    let refusal = refusal(&identity, "for a quorum that can replace its damaged store");
    let waited = refuse_while(
        incoming,
        refusal,
        wait_for_quorum(config, cluster_id, &error),
    )
    .await;
    waited.map_err(|error| StoreError::Failed(error.to_string()))?;
    let store = path.to_owned();
    let set_aside = move || copy_store(&store).and_then(|copy| empty_store(&store).map(|()| copy));
    let copy = tokio::task::spawn_blocking(set_aside).await;
    let copy = copy.map_err(io::Error::other).flatten().map_err(|error| {
        StoreError::Failed(format!("it is damaged, and cannot be set aside: {error}"))
    })?;
    tracing::warn!(copy = %copy.display(),
        "set the damaged store aside, and joining the quorum again: remove the copy once the cluster is healthy");
    Ok(true)
}

/// Waits until a majority of the voters respond without this one, and one of them leads. A leader alone
/// proves nothing: it may not have noticed yet that its followers are down.
async fn wait_for_quorum(config: &ControllerConfig, cluster_id: String, error: &StoreError) {
    let me = ReplicaKey {
        node_id: config.node_id,
        directory_id: Uuid::nil(),
    };
    let known_id = Arc::new(OnceLock::from(cluster_id));
    let peers = Peers::new(me, &config.voters, known_id, config.connector.clone());
    let others = config
        .voters
        .iter()
        .filter(|voter| voter.node_id != me.node_id);
    let addresses = Vec::from_iter(others.map(|voter| voter.address()));
    let mut warn_at = Instant::now();
    loop {
        if Instant::now() >= warn_at {
            tracing::error!(%error,
                "the controller's store is damaged: waiting for a quorum of the other controllers, to copy the metadata from them");
            warn_at = Instant::now() + WARN_INTERVAL;
        }
        let calls = addresses
            .iter()
            .map(|address| peers.identify(address, CALL_TIMEOUT));
        let replies = join_all(calls).await;
        let mut intact = Vec::from_iter(replies.into_iter().flatten());
        intact.retain(|reply| !reply.blank && reply.cluster_id == peers.cluster_id());
        if intact.len() > config.voters.len() / 2 && intact.iter().any(|reply| reply.leads) {
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

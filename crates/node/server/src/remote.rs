//! Connects a node to its bucket: the checks at startup, the restore of a new cluster, and the
//! broker's backup calls.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{sync::SetOnce, time::Instant};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use ottla_bucket::{Bucket, BucketError, runtime};
use ottla_config::{RemoteConfig, ServerConfig};
use ottla_controller::Origin;
use ottla_coordinator_runtime::{PeerStreams, Serve, transactions::TransactionsHandle};
use ottla_metadata::{Restoration, Restored};
use ottla_remote::{Peers, Remote, RemoteError, prepare_restoration};
use ottla_rpc::peer::{BackupCall, BackupReply, call::Body, reply};
use ottla_types::BrokerId;

use crate::exit::ExitReason;

/// How long a starting node waits for an object store that does not respond.
const START_WAIT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_secs(1);

/// The bucket of a node.
#[derive(Debug)]
pub(crate) struct NodeBucket {
    pub(crate) bucket: Bucket,
    config: RemoteConfig,
    /// Why the cluster must not form, which stops the node.
    pub(crate) refusal: SetOnce<String>,
}

fn unusable(config: &RemoteConfig, reason: &str) -> ExitReason {
    ExitReason::Start(format!("cannot use the bucket {}: {reason}", config.url))
}

impl NodeBucket {
    /// Creates the client of the node's bucket without any I/O, or returns `None` if none is configured.
    pub(crate) fn new(server: &ServerConfig) -> Result<Option<NodeBucket>, ExitReason> {
        let Some(config) = server.remote.clone() else {
            return Ok(None);
        };
        let store = ottla_bucket::open(&config.url, &config.options)
            .map_err(|error| unusable(&config, &error.to_string()))?;
        Ok(Some(NodeBucket {
            bucket: Bucket::new(store, config.cache_bytes),
            config,
            refusal: SetOnce::new(),
        }))
    }

    /// Opens the node's bucket, or returns `None` if none is configured. An object store that is
    /// down does not keep the node from starting.
    pub(crate) async fn open(server: &ServerConfig) -> Result<Option<Arc<NodeBucket>>, ExitReason> {
        let Some(opened) = NodeBucket::new(server)? else {
            return Ok(None);
        };
        let NodeBucket { bucket, config, .. } = &opened;
        // Test conditional writes only if the broker may become the bucket's owner. A read-only
        // restore must not write anything.
        let may_be_read_only_restore = config
            .restore
            .as_ref()
            .is_some_and(|restore| !restore.is_takeover);
        if server.roles.broker && !may_be_read_only_restore {
            let bucket = bucket.clone();
            if let Some(Ok(false)) = briefly(async move { bucket.honors_conditions().await }).await
            {
                return Err(unusable(
                    config,
                    "the store ignores conditional writes, so two clusters could both own it",
                ));
            }
        }
        Ok(Some(Arc::new(opened)))
    }

    async fn choose(&self, begun: Option<Restored>) -> Result<Option<Restoration>, RemoteError> {
        let bucket = self.bucket.clone();
        if let Some(config) = self.config.restore.clone() {
            let preparing =
                runtime().spawn(async move { prepare_restoration(&bucket, &config, begun).await });
            let prepared = AbortOnDropHandle::new(preparing).await;
            return prepared
                .map_err(|error| RemoteError::Refused(error.to_string()))?
                .map(Some);
        }
        if begun.is_some() {
            return Err(RemoteError::Refused(
                "a restore has begun: set ottla.restore.url again".to_owned(),
            ));
        }
        match briefly(async move { bucket.owner().await }).await {
            Some(Ok(Some(owner))) => Err(RemoteError::Refused(format!(
                "it belongs to another cluster, {}: set ottla.restore.url to restore that, or choose another URL",
                owner.cluster_id
            ))),
            _ => Ok(None),
        }
    }
}

async fn briefly<T: Send + 'static>(
    request: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    tokio::time::timeout(START_WAIT, runtime().spawn(request))
        .await
        .ok()?
        .ok()
}

impl Origin for NodeBucket {
    fn load(&self, begun: Option<Restored>) -> BoxFuture<'_, Option<Arc<Restoration>>> {
        Box::pin(async move {
            loop {
                match self.choose(begun).await {
                    Ok(restoration) => return restoration.map(Arc::new),
                    Err(RemoteError::Bucket(error @ BucketError::Unavailable { .. })) => {
                        warn!(%error, "waiting for the bucket to restore from");
                        tokio::time::sleep(RETRY).await;
                    }
                    Err(error) => {
                        drop(self.refusal.set(format!(
                            "cannot form a cluster on the bucket {}: {error}",
                            self.config.url
                        )));
                        return std::future::pending().await;
                    }
                }
            }
        })
    }
}

/// The backup's access to other brokers. It has its own streams, so that a large report delays no
/// transaction markers.
pub(crate) struct RemotePeers {
    pub(crate) streams: Arc<PeerStreams>,
    pub(crate) transactions: TransactionsHandle,
}

impl Peers for RemotePeers {
    fn call(&self, broker: BrokerId, call: BackupCall) -> BoxFuture<'static, Option<BackupReply>> {
        let reply = self.streams.call_message(broker, Body::Backup(call));
        async {
            let reply::Body::Backup(reply) = reply.await? else {
                return None;
            };
            Some(reply)
        }
        .boxed()
    }

    fn pause_transactions(&self, deadline: Instant) -> BoxFuture<'_, Box<dyn Send>> {
        let pause = self.transactions.coordinator().pause(deadline);
        pause.map(|guard| Box::new(guard) as Box<dyn Send>).boxed()
    }
}

/// Returns the handler of other brokers' backup calls, which runs on the bucket's threads and not
/// on those that serve clients.
pub(crate) fn server(remote: Remote) -> Serve<BackupCall, BackupReply> {
    Arc::new(move |call| {
        let task = AbortOnDropHandle::new(runtime().spawn(remote.clone().serve(call)));
        task.map(|reply| reply.ok().flatten()).boxed()
    })
}

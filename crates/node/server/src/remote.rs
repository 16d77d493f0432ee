//! Connects a node to its bucket: the checks at startup, the origin of a new cluster, and the broker's tasks.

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

/// How long a start waits for a store that does not respond.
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

impl NodeBucket {
    /// Returns `None` without a bucket. A store that is down does not keep the node from starting.
    pub(crate) async fn open(server: &ServerConfig) -> Result<Option<Arc<NodeBucket>>, ExitReason> {
        let Some(config) = server.remote.clone() else {
            return Ok(None);
        };
        let refused = |reason: &str| {
            ExitReason::Start(format!("cannot use the bucket {}: {reason}", config.url))
        };
        let store = ottla_bucket::open(&config.url, &config.options)
            .map_err(|error| refused(&error.to_string()))?;
        let bucket = Bucket::new(store, config.cache_bytes);
        // A read-only restore must not write, so its brokers never take over the bucket. All other
        // brokers test the bucket first.
        let may_be_read_only_restore = config
            .restore
            .as_ref()
            .is_some_and(|restore| !restore.is_takeover);
        if server.roles.broker && !may_be_read_only_restore {
            let bucket = bucket.clone();
            if let Some(Ok(false)) = briefly(async move { bucket.honors_conditions().await }).await
            {
                return Err(refused(
                    "the store ignores conditional writes, so two clusters could both own it",
                ));
            }
        }
        Ok(Some(Arc::new(NodeBucket {
            bucket,
            config,
            refusal: SetOnce::new(),
        })))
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

/// Streams of their own, so that a large report delays no transaction.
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

/// Serves the calls of other brokers away from client traffic.
pub(crate) fn server(remote: Remote) -> Serve<BackupCall, BackupReply> {
    Arc::new(move |call| {
        let task = AbortOnDropHandle::new(runtime().spawn(remote.clone().serve(call)));
        task.map(|reply| reply.ok().flatten()).boxed()
    })
}

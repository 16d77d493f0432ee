//! Determines whether this controller is the active one.
//!
//! # Invariants
//! * The active controller is the raft leader, has not resigned, has recently been acknowledged by
//!   a majority, and has applied all entries of earlier leaders. Its decisions still take effect
//!   only when committed (guarantee `durable-metadata`).
//! * When a controller stops being active it closes all broker streams, so that brokers look for
//!   the new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, Outcome, RemoteCommand, Restoration,
};
use ottla_tasks::{Supervisor, TaskGroup};
use ottla_types::{Level, Levels, TopicId};
use uuid::Uuid;

use crate::{
    cluster::Cluster,
    config::Origin,
    contact::{Contact, STALL_MAX},
    formation::Formation,
    raft::{ProposeError, Quorum, Role},
};

/// The timeout for committing a new leader's first entries, after which activation is retried.
const ACTIVATION_LIMIT: Duration = Duration::from_secs(10);
/// The timeout for activating a controller that may have to restore the metadata from a bucket
/// first.
const RESTORE_LIMIT: Duration = Duration::from_secs(120);
/// The number of records in each command of a restore. Even records with the largest configs then
/// stay below the command size limit.
const RESTORED_RECORDS_MAX: usize = 200;
/// The pause between two attempts to migrate, each of which logs what prevents it.
const MIGRATION_BACKOFF: Duration = Duration::from_secs(2);
/// How often a Raft leader checks whether it still has a majority, while the majority's response is
/// late.
const CHECK: Duration = Duration::from_millis(50);

/// One continuous period in which this node is the active controller.
#[derive(Debug)]
pub(crate) struct Active {
    pub(crate) term: u64,
    pub(crate) since: Instant,
    pub(crate) ended: CancellationToken,
}

/// A receiver that holds a value while this controller is active.
pub(crate) type ActiveWatch = watch::Receiver<Option<Arc<Active>>>;

/// The task that activates and deactivates this controller as the raft leadership changes.
pub(crate) struct Leadership {
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) formation: Arc<Formation>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) cluster_id: Option<String>,
    pub(crate) initial_cluster_configs: BTreeMap<String, String>,
    pub(crate) file_configs: BTreeMap<String, String>,
    pub(crate) origin: Option<Arc<dyn Origin>>,
    pub(crate) activations: Arc<AtomicU64>,
    pub(crate) supervisor: Supervisor,
    pub(crate) shutdown: CancellationToken,
}

impl Leadership {
    /// Runs until shutdown. Calls `begin` on each activation to start the active controller's
    /// tasks.
    pub(crate) async fn run(
        self,
        publish: watch::Sender<Option<Arc<Active>>>,
        begin: impl Fn(Arc<Active>, &TaskGroup),
    ) {
        let mut changes = self.quorum.changes();
        let mut resignations = self.quorum.resignations();
        let mut period: Option<(Arc<Active>, TaskGroup)> = None;
        loop {
            let state = changes.borrow_and_update().clone();
            let limit = self.quorum.step_down_limit();
            let is_pinged = self.contact.has_pinged_majority(limit);
            let leads = state.leads_within(if is_pinged { limit + STALL_MAX } else { limit })
                && !self.quorum.has_resigned(state.term);
            let is_over = period
                .as_ref()
                .is_some_and(|(active, _)| !leads || active.term != state.term);
            if is_over {
                tracing::info!(term = state.term, "no longer the active controller");
                end(&publish, period.take()).await;
            }
            if leads && period.is_none() && self.activate().await {
                let active = Arc::new(Active {
                    term: state.term,
                    since: Instant::now(),
                    ended: CancellationToken::new(),
                });
                tracing::info!(term = state.term, "this is the active controller");
                self.activations.fetch_add(1, Ordering::Relaxed);
                let tasks = TaskGroup::new(&self.supervisor, active.ended.clone());
                begin(active.clone(), &tasks);
                publish.send_replace(Some(active.clone()));
                period = Some((active, tasks));
                continue;
            }
            let is_secure = period.is_some() && state.leads_within(limit / 2);
            let pause = if is_secure { limit / 2 } else { CHECK };
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                changed = changes.changed() => if changed.is_err() { break },
                Ok(()) = resignations.changed() => {}
                () = tokio::time::sleep(pause), if state.role == Role::Leader => {}
            }
        }
        end(&publish, period.take()).await;
    }

    /// Applies all earlier log entries, and bootstraps the cluster if it is new. Returns whether
    /// that succeeded.
    async fn activate(&self) -> bool {
        let is_formed = self.cluster.read(|image, _| image.cluster_id.is_some());
        let limit = match self.origin {
            Some(_) if !is_formed => RESTORE_LIMIT,
            _ => ACTIVATION_LIMIT,
        };
        let steps = async {
            self.bootstrap().await?;
            self.migrate().await?;
            let activation = Command::Activate { id: Uuid::new_v4() };
            self.quorum.propose(activation, BTreeSet::new()).await?;
            self.publish_static_config().await
        };
        tokio::select! {
            () = self.shutdown.cancelled() => false,
            done = tokio::time::timeout(limit, steps) => match done {
                Ok(Ok(())) => true,
                Ok(Err(error)) => {
                    tracing::info!(%error, "could not become the active controller");
                    tokio::time::sleep(CHECK).await;
                    false
                }
                Err(_) => false,
            },
        }
    }

    /// Raises a cluster that is below the supported levels to the newest level, once every controller
    /// has answered that it supports it (docs/internals/metadata.md#old-releases).
    async fn migrate(&self) -> Result<(), ProposeError> {
        let own = &self.cluster.level;
        let is_old = || own.get() < own.supported.min;
        if is_old() {
            // Apply all committed entries first, because one of them may raise the level.
            self.quorum.barrier().await?;
        }
        let level = Levels::STABLE.max;
        while is_old() {
            let obstacles = self.formation.obstacles_to(level).await;
            if obstacles.is_empty() {
                tracing::info!(from = %own.get(), to = %level, "migrating the cluster");
                let migration = Command::Migrate { level };
                self.quorum.propose(migration, BTreeSet::new()).await?;
            } else {
                tracing::warn!(
                    obstacles = obstacles.join("; "),
                    "the migration waits until every controller runs this version"
                );
                tokio::time::sleep(MIGRATION_BACKOFF).await;
            }
        }
        Ok(())
    }

    /// Forms the cluster if it is new.
    async fn bootstrap(&self) -> Result<(), ProposeError> {
        let is_formed = || self.cluster.read(|image, _| image.cluster_id.is_some());
        if !is_formed() {
            // Apply all committed entries first, because one of them may form the cluster.
            self.quorum.barrier().await?;
        }
        if is_formed() {
            return Ok(());
        }
        let begun = self.cluster.read(|image, _| image.restored);
        if let Some(origin) = &self.origin
            && let Some(restoration) = origin.load(begun).await
        {
            return self.restore(&restoration).await;
        }
        let level = self.formation.founding_level().await;
        let features = BTreeMap::from([
            (Level::FEATURE.to_owned(), level.0),
            ("metadata.version".to_owned(), 33), // Kafka's 4.4-IV2.
            ("eligible.leader.replicas.version".to_owned(), 1),
            ("kraft.version".to_owned(), 1),
            ("transaction.version".to_owned(), 2),
            ("group.version".to_owned(), 1),
            ("share.version".to_owned(), 2),
            ("streams.version".to_owned(), 1),
        ]);
        let cluster_id = self.cluster_id.clone().unwrap_or_else(random_cluster_id);
        tracing::info!(%cluster_id, %level, "bootstrapping a new cluster");
        // Write the initial configs first, because the cluster id marks the bootstrap as complete.
        if !self.initial_cluster_configs.is_empty() {
            let ops = self.initial_cluster_configs.iter();
            let ops = ops.map(|(key, value)| (key.clone(), AlterConfigOp::Set(value.clone())));
            self.alter(vec![ConfigAlteration {
                resource: ConfigResource::ClusterDefault,
                ops: ops.collect(),
            }])
            .await?;
        }
        let begins = Command::Bootstrap {
            cluster_id,
            features,
            formation_id: Uuid::new_v4(),
        };
        self.quorum
            .propose(begins, BTreeSet::new())
            .await
            .map(|_| ())
    }

    /// Forms the cluster from a restore point. Repeating an interrupted call gives the same state.
    async fn restore(&self, restoration: &Restoration) -> Result<(), ProposeError> {
        let Restoration {
            restored,
            cluster_id,
            features,
            records,
        } = restoration;
        tracing::info!(%cluster_id, time = restored.point.time.0, "restoring the cluster");
        let levels = Command::UpdateFeatures {
            levels: features.clone(),
            validate_only: false,
        };
        self.quorum.propose(levels, BTreeSet::new()).await?;
        for part in records.chunks(RESTORED_RECORDS_MAX) {
            let command = Command::Remote(RemoteCommand::Restore(*restored, part.to_vec()));
            let (_, outcome) = self.quorum.propose(command, BTreeSet::new()).await?;
            if outcome != Some(Outcome::Done) {
                tracing::error!(?outcome, "cannot restore the metadata");
                std::future::pending::<()>().await;
            }
        }
        let begins = Command::Bootstrap {
            cluster_id: cluster_id.clone(),
            features: features.clone(),
            formation_id: Uuid::new_v4(),
        };
        self.quorum.propose(begins, BTreeSet::new()).await.map(drop)
    }

    /// Copies this controller's static config into the metadata, because applying a command may
    /// read only the metadata.
    async fn publish_static_config(&self) -> Result<(), ProposeError> {
        let resource = ConfigResource::ControllerFile;
        let alterations = self
            .cluster
            .read(|image, _| image.declaration(&resource, &self.file_configs));
        if alterations.is_empty() {
            return Ok(());
        }
        tracing::info!(
            ?alterations,
            "the configuration file of the active controller differs"
        );
        self.alter(alterations).await
    }

    async fn alter(&self, alterations: Vec<ConfigAlteration>) -> Result<(), ProposeError> {
        let command = Command::AlterConfigs {
            alterations,
            validate_only: false,
        };
        self.quorum
            .propose(command, BTreeSet::new())
            .await
            .map(|_| ())
    }
}

async fn end(
    publish: &watch::Sender<Option<Arc<Active>>>,
    period: Option<(Arc<Active>, TaskGroup)>,
) {
    publish.send_replace(None);
    if let Some((_, tasks)) = period {
        // Stopping the tasks also cancels the token `Active::ended`.
        tasks.stop().await;
    }
}

/// Generates a cluster id as Kafka does: 22 URL-safe base64 characters, not starting with a dash.
fn random_cluster_id() -> String {
    loop {
        let drawn = TopicId::new(Uuid::new_v4())
            .map(|id| id.to_string())
            .unwrap_or_default();
        if !drawn.is_empty() && !drawn.starts_with('-') {
            return drawn;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_id_is_22_characters() {
        assert_eq!(random_cluster_id().len(), 22);
        assert_ne!(random_cluster_id(), random_cluster_id());
    }
}

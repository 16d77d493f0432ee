//! From registered to running: logs are recovered, metadata is current, the controller unfences.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use ottla_metadata::{DirectoryEpoch, Image, Registration};
use ottla_storage::{LogDir, OpenedDir};

use crate::{
    api::BrokerState,
    clock::Clock,
    config::BrokerConfig,
    handle::Shared,
    recovery::{self, Recovered},
};

use super::state_number;

/// Between two attempts to recover the logs.
const RETRY: Duration = Duration::from_secs(5);

/// What this life of the broker tells the controller.
pub(crate) fn registration(config: &BrokerConfig, opened: &OpenedDir) -> Registration {
    let default_mode = (config.topic_settings)(&Image::default(), "").flush_mode;
    let power_cut = !opened.clean_shutdown && opened.boot_id_changed && !opened.new_directory;
    Registration {
        broker_id: config.broker_id,
        cluster_id: config.cluster_id.clone(),
        formation_id: opened.formation_id,
        incarnation: Uuid::new_v4(),
        replaces: opened.previous_broker_epoch,
        directory_ids: vec![opened.directory_id],
        endpoints: config.endpoints.clone(),
        replication_address: config.replication_address.clone(),
        rack: config.rack.clone(),
        unclean: opened.new_directory,
        damaged: std::collections::BTreeSet::new(),
        power_cut: power_cut.then_some(default_mode),
        default_flush_mode: default_mode,
        directory_epoch: DirectoryEpoch {
            recorded: opened.recorded_broker_epoch,
            will_record: true,
            stale: false,
        },
        // Filled in with each attempt.
        offline_directories: Vec::new(),
        live: std::collections::BTreeSet::new(),
    }
}

/// From registered to running.
pub(super) struct Joining {
    pub(super) shared: Arc<Shared>,
    pub(super) log_dir: Arc<LogDir>,
    pub(super) clock: Clock,
    pub(super) stop: CancellationToken,
}

impl Joining {
    pub(super) async fn run(self) {
        let state = |state| {
            self.shared
                .state
                .store(state_number(state), Ordering::SeqCst)
        };
        state(BrokerState::Recovering);
        let Some(recovered) = self.recover().await else {
            return;
        };
        self.shared.link.reregister_with_damage(&recovered.damaged);
        self.shared.link.open_feed();
        self.shared.link.fed().await;
        self.report_stale_directory();
        self.keep_cluster_id().await;
        recovered.counters.report(&self.shared).await;
        self.shared.link.set_ready();
        let mut session = self.shared.link.session();
        if session.wait_for(|session| session.unfenced).await.is_ok() {
            let starting = state_number(BrokerState::Recovering);
            let running = state_number(BrokerState::Running);
            let moved = self.shared.state.compare_exchange(
                starting,
                running,
                Ordering::SeqCst,
                Ordering::SeqCst,
            );
            if moved.is_ok() {
                info!("running");
            }
        }
    }

    /// Recovers the logs, and again where that fails as a whole: nothing was opened then, and what was
    /// in the way may pass (P-11). `None` where it is over for this process.
    async fn recover(&self) -> Option<Recovered> {
        loop {
            let (config, log_dir) = (Arc::clone(&self.shared.config), Arc::clone(&self.log_dir));
            let (router, clock) = (Arc::clone(&self.shared.router), self.clock.clone());
            let stop = self.stop.clone();
            let recovering = tokio::task::spawn_blocking(move || {
                recovery::recover(&config, &log_dir, &router, &clock, &stop)
            });
            match recovering.await {
                // Given up, not found damaged.
                Ok(_) if self.stop.is_cancelled() => return None,
                Ok(Ok(recovered)) => return Some(recovered),
                Ok(Err(error)) => error!(%error, "logs are not recovered"),
                Err(error) => {
                    error!(%error, "recovery");
                    return None;
                }
            }
            if self.log_dir.failed() {
                return None; // The controllers are told of that, and nothing is served from here (S-6).
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Alerts the operator if the controller found the directory to be an older copy.
    fn report_stale_directory(&self) {
        let image = self.shared.image.load();
        let broker = image.broker(self.shared.config.broker_id);
        if broker.is_some_and(|broker| broker.directory_epoch.stale) {
            self.shared.metrics.stale_directories.one();
            error!(path = %self.log_dir.path().display(),
                "log directory is an older copy: its replicas cannot lead until they have caught up");
        }
    }

    /// The directory remembers which cluster it belongs to (S-10).
    async fn keep_cluster_id(&self) {
        let image = self.shared.image.load_full();
        let Some(cluster_id) = image.cluster_id.clone() else {
            return;
        };
        let log_dir = Arc::clone(&self.log_dir);
        let kept = self.shared.io_pool.run(move || {
            log_dir.set_cluster(&cluster_id, image.formation_id)?;
            // The registration that told how the last life ended has been taken.
            log_dir.confirm_boot()
        });
        if let Some(Err(error)) = kept.await {
            warn!(%error, "remember the cluster and the boot");
        }
    }
}

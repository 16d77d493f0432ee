//! Connects the controller link to the shards and the log directory.

use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use futures::future::BoxFuture;

use ottla_link::{Host, Link, LinkConfig};
use ottla_metadata::{Changed, Image};
use ottla_replication::{IsrProposal, IsrResponse};
use ottla_storage::LogDir;
use ottla_types::{BrokerEpoch, MonotonicMs, PartitionId, WallClockMs};

use crate::{
    clock::Clock,
    config::BrokerConfig,
    mailbox::{Input, Router},
    settings::Settings,
    worker_pool::WorkerPool,
};

/// Creates the broker's controller link without starting it.
pub(crate) fn new_link(
    config: &Arc<BrokerConfig>,
    settings: &Arc<ArcSwap<Settings>>,
    clock: &Clock,
    router: &Arc<Router>,
    log_dir: &Arc<LogDir>,
    io_pool: &Arc<WorkerPool>,
) -> Link {
    let link_config = LinkConfig {
        broker_id: config.broker_id,
        cluster_id: config.server.cluster_id.clone(),
        controllers: config.controllers.clone(),
        heartbeat_interval_ms: config.server.cluster.broker_heartbeat_interval_ms,
        session_timeout_ms: config.server.cluster.broker_session_timeout_ms,
        connectors: config.connectors.clone(),
    };
    let host = LinkHost {
        config: Arc::clone(config),
        settings: Arc::clone(settings),
        clock: clock.clone(),
        router: Arc::clone(router),
        log_dir: Arc::downgrade(log_dir),
        io_pool: Arc::downgrade(io_pool),
    };
    Link::new(link_config, host)
}

/// The link's view of the broker. Disk references are weak, so that a link that outlives the broker
/// does not keep the log directory locked.
struct LinkHost {
    config: Arc<BrokerConfig>,
    settings: Arc<ArcSwap<Settings>>,
    clock: Clock,
    router: Arc<Router>,
    log_dir: Weak<LogDir>,
    io_pool: Weak<WorkerPool>,
}

impl Host for LinkHost {
    fn on_image(&self, image: Arc<Image>, changed: Changed) {
        let settings = Arc::new(self.settings.load().next(&self.config, image, &changed));
        self.settings.store(Arc::clone(&settings));
        let changed = Arc::new(changed);
        self.router.post_all(|| Input::Image {
            settings: Arc::clone(&settings),
            changed: Arc::clone(&changed),
        });
    }

    fn on_isr_result(&self, id: PartitionId, proposal: IsrProposal, response: IsrResponse) {
        self.router.of(id).post(Input::IsrResponse {
            id,
            proposal,
            response,
        });
    }

    fn clocks(&self) -> (MonotonicMs, WallClockMs) {
        (self.clock.now(), self.clock.wall())
    }

    fn persist_epoch(&self, epoch: BrokerEpoch) -> BoxFuture<'_, Option<Result<(), String>>> {
        let log_dir = self.log_dir.clone();
        let write = move || Some(log_dir.upgrade()?.record_registration(epoch));
        Box::pin(async move {
            let written = self.io_pool.upgrade()?.run(write).await??;
            Some(written.map_err(|error| error.to_string()))
        })
    }
}

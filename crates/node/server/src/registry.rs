//! Connects the schema registry to the node's metadata, HTTP logins and gateway.

mod auth;
mod validation;

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use ottla_broker::BrokerHandle;
use ottla_config::ServerConfig;
use ottla_registry::{Host, MetadataUnavailable};
use ottla_types::TopicId;
use tokio::time::Instant;

use crate::wiring;
pub(crate) use auth::router;
pub(crate) use validation::Validation;

const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long after the start the creation of the registry's topic waits for the other brokers of
/// a new cluster.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct BrokerHost {
    pub(crate) broker: BrokerHandle,
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) started: Instant,
}

impl Host for BrokerHost {
    fn topic<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<TopicId>, MetadataUnavailable>> {
        Box::pin(async move {
            let find = || self.broker.image().topic(name).map(|topic| topic.topic_id);
            if find().is_none() {
                let caught_up = self.broker.barrier(Instant::now() + BARRIER_TIMEOUT).await;
                caught_up.map_err(|error| MetadataUnavailable {
                    reason: error.to_string(),
                })?;
            }
            Ok(find())
        })
    }

    fn is_suitable(&self, name: &str) -> bool {
        let image = self.broker.image();
        !self
            .broker
            .topic_settings(&image, name)
            .config
            .cleanup_policy
            .delete
            && image
                .topic(name)
                .is_some_and(|topic| topic.partitions.len() == 1)
    }

    fn replication_factor(&self) -> Option<Option<i16>> {
        let groups = wiring::groups_config(&self.config);
        let brokers = self.broker.image().brokers.len();
        let is_complete =
            brokers >= groups.brokers_expected || self.started.elapsed() > BROKERS_TIMEOUT;
        let configured = groups.offsets_topic_replication_factor;
        (is_complete || configured.is_some()).then_some(configured)
    }

    fn restore_id(&self) -> Option<i64> {
        Some(self.broker.image().restored?.first_producer_id.get())
    }

    fn cluster_id(&self) -> Option<String> {
        self.broker.image().cluster_id.clone()
    }
}

//! Applies the broker's dynamic TLS configs, and warns of dynamic configs without effect.
//!
//! All other dynamic configs are resolved from the metadata image where they are used.

use std::{collections::BTreeMap, sync::Arc};

use ottla_broker::BrokerHandle;
use ottla_config::{ServerConfig, Update};
use ottla_metadata::ConfigResource;
use tracing::warn;

use crate::security::NodeSecurity;

/// Applies each change of the broker's dynamic configs, until this future is dropped.
pub(crate) async fn follow(
    config: Arc<ServerConfig>,
    security: Arc<NodeSecurity>,
    broker: BrokerHandle,
) {
    let mut changes = broker.image_changes();
    let mut own = BTreeMap::new();
    let mut cluster = BTreeMap::new();
    let resource = ConfigResource::Broker(config.node_id);
    let none = BTreeMap::new();
    loop {
        let image = broker.image();
        let current = image.configs_of(&resource).unwrap_or(&none);
        if *current != own {
            security
                .reconfigure_tls(&config.tls_properties(current))
                .await;
            warn_of_ignored(&own, current, |name| config.update_of(name));
            own.clone_from(current);
        }
        let current = image
            .configs_of(&ConfigResource::ClusterDefault)
            .unwrap_or(&none);
        if *current != cluster {
            warn_of_ignored(&cluster, current, |name| config.update_of_default(name));
            cluster.clone_from(current);
        }
        drop(image);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Logs a warning for each changed dynamic config that has no effect. After a restart, every stored
/// key counts as changed.
fn warn_of_ignored(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
    update_of: impl Fn(&str) -> Update,
) {
    for (key, value) in after {
        if before.get(key) != Some(value)
            && matches!(update_of(key), Update::Ignored | Update::Restart)
        {
            warn!(key, "accepted a dynamic config without effect");
        }
    }
}

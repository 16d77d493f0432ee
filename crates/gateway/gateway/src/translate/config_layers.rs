//! Resolves configs from the dynamic topic, broker and cluster overrides in the metadata image.

use std::collections::BTreeMap;

use ottla_config::{GroupSettings, INHERITED_KEYS, ServerConfig};
use ottla_metadata::{ConfigResource, Image};
use ottla_types::BrokerId;

/// The dynamic per-broker configs and dynamic cluster-wide defaults.
#[derive(Clone, Copy)]
pub struct DynamicLayers<'a> {
    pub broker: Option<&'a BTreeMap<String, String>>,
    pub cluster: Option<&'a BTreeMap<String, String>>,
}

impl<'a> DynamicLayers<'a> {
    pub fn new(image: &'a Image, broker_id: BrokerId) -> DynamicLayers<'a> {
        DynamicLayers {
            broker: image.configs_of(&ConfigResource::Broker(broker_id)),
            cluster: image.configs_of(&ConfigResource::ClusterDefault),
        }
    }
}

/// Returns the active controller's value of a key that this broker does not set, as in Kafka.
pub fn inherited<'a>(image: &'a Image, server: &ServerConfig, key: &str) -> Option<&'a str> {
    let applies = INHERITED_KEYS.contains(&key) && server.statics().explicit(key).is_none();
    let file = image.configs_of(&ConfigResource::ControllerFile)?;
    Some(file.get(key).filter(|_| applies)?.trim())
}

/// Returns `num.partitions` and `default.replication.factor`.
pub fn default_topic_size(image: &Image, server: &ServerConfig) -> (i32, Option<i16>) {
    let [partitions, factor] = INHERITED_KEYS.map(|key| inherited(image, server, key));
    (
        partitions
            .and_then(|text| text.parse().ok())
            .unwrap_or(server.topics.num_partitions),
        factor
            .and_then(|text| text.parse().ok())
            .or(server.topics.default_replication_factor),
    )
}

/// Returns a group's effective configuration.
pub fn group_settings<'a>(
    image: &'a Image,
    server: &'a ServerConfig,
    group_id: &str,
) -> GroupSettings<'a> {
    let layers = DynamicLayers::new(image, server.node_id);
    let overrides = image.configs_of(&ConfigResource::Group(group_id.to_owned()));
    GroupSettings::new(overrides, layers.broker, layers.cluster, server)
}

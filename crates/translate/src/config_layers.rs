//! Resolves configs from the dynamic topic, broker and cluster overrides in the metadata image.

use std::collections::BTreeMap;

use ottla_config::{ConfigEntry, GroupSettings, ServerConfig, describe_topic};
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

/// Returns `num.partitions` and `default.replication.factor`. As in Kafka, a broker that does not set
/// one uses the active controller's.
pub fn default_topic_size(image: &Image, server: &ServerConfig) -> (i32, Option<i16>) {
    let inherited = |key: &str| {
        let file = image.configs_of(&ConfigResource::ControllerFile)?;
        let is_unset = server.statics().explicit(key).is_none();
        Some(file.get(key).filter(|_| is_unset)?.trim())
    };
    let partitions = inherited("num.partitions").and_then(|it| it.parse().ok());
    let factor = inherited("default.replication.factor").and_then(|it| it.parse().ok());
    (
        partitions.unwrap_or(server.topics.num_partitions),
        factor.or(server.topics.default_replication_factor),
    )
}

/// Returns the DescribeConfigs entries of a topic that has the given overrides.
pub fn describe(
    image: &Image,
    broker_id: BrokerId,
    server: &ServerConfig,
    overrides: Option<&BTreeMap<String, String>>,
    replication_factor: usize,
) -> Vec<ConfigEntry> {
    let layers = DynamicLayers::new(image, broker_id);
    describe_topic(
        overrides,
        layers.broker,
        layers.cluster,
        server,
        replication_factor,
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

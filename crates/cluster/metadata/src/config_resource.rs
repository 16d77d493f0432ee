//! The owners of dynamic configs.

use serde::{Deserialize, Serialize};

use ottla_types::BrokerId;

/// What a set of configs in the metadata applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    Topic(String),
    Broker(BrokerId),
    ClusterDefault,
    /// The active controller's static configuration, which every dynamic config overrides.
    ControllerFile,
    /// The defaults in one broker's static configuration that affect durability or deletion
    /// (guarantee `described-config-is-enforced`).
    BrokerFile(BrokerId),
    Group(String),
    /// A subscription to client metrics (KIP-714).
    ClientMetrics(String),
}

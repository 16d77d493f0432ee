//! The nodes that faults act on.

mod compose;
mod layout;
mod node_log;
mod processes;
mod relay;
mod rig;

use async_trait::async_trait;
use ottla_client::BrokerId;
use serde::Deserialize;

pub use self::rig::Rig;
pub(crate) use self::{
    compose::{Compose, ComposeService},
    layout::Setup,
    processes::Processes,
};
use crate::{
    error::{ChaosError, Result},
    fault::{Block, Fault},
};
pub(crate) use crate::{fault::Halt, link::Link};

/// A node of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub id: BrokerId,
    /// `HOST:PORT` of a client listener that this process can reach. `None` without the broker
    /// role.
    pub address: Option<String>,
    pub is_controller: bool,
}

/// What the operating system or the container engine reports of a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    Running,
    Frozen,
    /// The node has exited. The text has its exit status and the last errors of its log.
    Exited(String),
    /// The node is not part of the cluster: an external test rig has not added it yet, or has
    /// removed it.
    Absent,
}

/// Starts, ends and disconnects nodes. Each call returns when it has taken effect.
#[async_trait]
pub(crate) trait Cluster: Send + Sync {
    /// Says what is tested, such as "3 processes".
    fn description(&self) -> String;
    fn nodes(&self) -> &[Node];
    /// Whether faults that a killed earlier run had left were undone just now, so that the cluster
    /// needs time to recover.
    fn was_repaired(&self) -> bool {
        false
    }
    /// Whether nodes can lose power, and their log directories can fail, fill up or hang.
    fn supports_disk_faults(&self) -> bool;
    /// Whether `set_link` can delay the traffic between nodes. If not, `set_link` ignores a delay.
    fn supports_delay(&self) -> bool {
        true
    }
    /// Whether `set_block` works.
    fn supports_blocks(&self) -> bool {
        false
    }
    /// Returns the reason why `set_link` cannot partition a node from the other nodes, or `None` if
    /// it can.
    fn partition_obstacle(&self) -> Option<String> {
        None
    }
    /// Returns the reason why `wipe` cannot empty the disk of some node, or `None` if it can.
    fn wipe_obstacle(&self) -> Option<String> {
        None
    }
    async fn state(&self, node: BrokerId) -> Result<State>;
    /// Ends all of `nodes` at the same moment.
    async fn halt(&self, nodes: &[BrokerId], how: Halt) -> Result;
    /// Starts a node that has exited. Does not wait until it is ready.
    async fn start(&self, node: BrokerId) -> Result;
    async fn set_frozen(&self, node: BrokerId, is_frozen: bool) -> Result;
    /// Empties the disk of a node that has exited.
    async fn wipe(&self, node: BrokerId) -> Result;
    /// Changes the network between `node` and the other nodes. Clients still reach it.
    async fn set_link(&self, node: BrokerId, link: Link) -> Result;
    /// Blocks one class of connections between the node and the other nodes. `None` removes the
    /// block.
    async fn set_block(&self, _: BrokerId, _: Option<Block>) -> Result {
        Err(ChaosError("this cluster cannot block a port".to_owned()))
    }
    /// Returns whether some open connection is currently blocked by `set_block` on this node.
    fn is_blocking(&self, _: BrokerId) -> bool {
        false
    }
    /// Begins a fault that this cluster implements itself, such as a disk fault. Does not wait for
    /// its effect.
    async fn begin_offered(&self, fault: &Fault, _: &[BrokerId]) -> Result {
        let name = fault.kind.name;
        Err(ChaosError(format!("this cluster has no fault {name}")))
    }
    /// Undoes a fault that `begin_offered` began. Returns the evidence that the fault took effect,
    /// if there is any.
    async fn end_offered(&self, _: &str, _: &[BrokerId]) -> Result<Option<String>> {
        Ok(None)
    }
    /// Returns the lines of the nodes' logs that report a panic during this run.
    async fn panics(&self) -> Vec<String>;
    /// Ends the nodes if this run started them, and otherwise undoes every fault.
    async fn close(&self) -> Result;
}

fn index_of(nodes: &[Node], id: BrokerId) -> Result<usize> {
    let index = nodes.iter().position(|node| node.id == id);
    index.ok_or_else(|| ChaosError(format!("the cluster has no node {id}")))
}

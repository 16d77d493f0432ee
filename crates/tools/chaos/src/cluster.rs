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
    /// `HOST:PORT` of a client listener that this process can reach. `None` without the broker role.
    pub address: Option<String>,
    pub is_controller: bool,
}

/// What the operating system or the container engine reports of a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    Running,
    Frozen,
    /// With the exit status and the last errors of its log.
    Exited(String),
    /// Not part of the cluster: a rig has not added it yet, or has removed it.
    Absent,
}

/// Starts, ends and disconnects nodes. Each call returns when it has taken effect.
#[async_trait]
pub(crate) trait Cluster: Send + Sync {
    /// Says what is tested, such as "3 processes".
    fn description(&self) -> String;
    fn nodes(&self) -> &[Node];
    /// Whether the faults of a killed run were undone just now, so that it needs time to recover.
    fn was_repaired(&self) -> bool {
        false
    }
    /// Whether nodes can lose power, and their log directories can fail, fill up or hang.
    fn supports_disk_faults(&self) -> bool;
    /// Whether `set_link` can delay the traffic between nodes. Otherwise it treats a delay as healthy.
    fn supports_delay(&self) -> bool {
        true
    }
    /// Whether `set_block` works.
    fn supports_blocks(&self) -> bool {
        false
    }
    /// Says why `set_link` cannot cut a node off from the others.
    fn cut_obstacle(&self) -> Option<String> {
        None
    }
    /// Says why `wipe` cannot empty the disk of some node.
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
    /// Blocks some connections between `node` and the other nodes, or none.
    async fn set_block(&self, _: BrokerId, _: Option<Block>) -> Result {
        Err(ChaosError("this cluster cannot block a port".to_owned()))
    }
    /// Returns whether the block of `node` holds up a connection.
    fn is_blocking(&self, _: BrokerId) -> bool {
        false
    }
    /// Begins a fault of a kind that this cluster injects itself, and does not wait for its effect.
    async fn begin_offered(&self, fault: &Fault, _: &[BrokerId]) -> Result {
        let name = fault.kind.name;
        Err(ChaosError(format!("this cluster has no fault {name}")))
    }
    /// Undoes that fault once it has run its course. Returns what showed that it took effect.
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

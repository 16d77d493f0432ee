//! A test rig: a cluster that another program runs, with additional faults that the other program
//! implements.
//!
//! Ottla's own tests use a rig for faults that need root (docs/internals/testing.md#chaos). It is
//! not a stable interface. A call is one connection to a Unix socket, with one line of JSON each
//! way: `["halt", [1, 2], "kill"]` gets `{"Ok": null}` or `{"Err": "reason"}`.

use std::{collections::BTreeMap, path::Path, path::PathBuf};

use async_trait::async_trait;
use ottla_client::BrokerId;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
};

use super::{Cluster, Link, Node, State};
use crate::{
    error::{ChaosError, Context, Result},
    fault::{Action, Fault, Halt, KINDS, Kind, Loss, Resource, Scope},
};

/// A cluster that another program runs, and that is controlled through that program's Unix socket.
#[derive(Clone)]
pub struct Rig {
    socket: PathBuf,
    nodes: Vec<Node>,
    pub(crate) kinds: &'static [Kind],
}

#[derive(Deserialize)]
struct Description {
    socket: PathBuf,
    /// The client listener of each node.
    nodes: BTreeMap<i32, String>,
    /// The nodes that are controllers too.
    controllers: Vec<i32>,
    faults: Vec<Offer>,
}

#[derive(Deserialize)]
struct Offer {
    name: String,
    resources: Vec<Resource>,
    scope: Scope,
    seconds: (u64, u64),
    loss: Loss,
    expects_fencing: bool,
    #[serde(default)]
    expects_writes: bool,
}

impl Rig {
    /// Reads the JSON file that describes a rig. The fault kinds in it are leaked, to give them a
    /// static lifetime.
    ///
    /// # Errors
    /// The file cannot be read, or is not a valid description of a rig.
    pub fn read(path: &Path) -> Result<Rig> {
        let step = format!("read {}", path.display());
        let text = ottla_text::read_file(path).context(&step)?;
        let described: Description = serde_json::from_str(&text).context(&step)?;
        let offered = described.faults.into_iter().map(|offer| Kind {
            name: offer.name.leak(),
            help: "",
            resources: offer.resources.leak(),
            scope: offer.scope,
            seconds: offer.seconds,
            loss: offer.loss,
            expects_fencing: offer.expects_fencing,
            expects_writes: offer.expects_writes,
            latency: None,
            action: Action::Offered,
        });
        // Leave out the built-in network and disk faults: a rig has a real network and real disks,
        // and implements those faults itself.
        let is_shared = |kind: &&Kind| !kind.affects_network() && kind.action != Action::Offered;
        let built_in = KINDS.iter().filter(is_shared);
        let nodes = described.nodes.into_iter().map(|(id, address)| Node {
            id: BrokerId(id),
            address: Some(address),
            is_controller: described.controllers.contains(&id),
        });
        Ok(Rig {
            socket: described.socket,
            nodes: nodes.collect(),
            kinds: Vec::from_iter(built_in.cloned().chain(offered)).leak(),
        })
    }

    async fn call<T: DeserializeOwned>(&self, request: Value) -> Result<T> {
        let step = "call the rig";
        let mut stream = UnixStream::connect(&self.socket).await.context(step)?;
        let line = format!("{request}\n");
        let mut response = Vec::new();
        stream.write_all(line.as_bytes()).await.context(step)?;
        stream.read_to_end(&mut response).await.context(step)?;
        let result: std::result::Result<T, String> =
            serde_json::from_slice(&response).context(step)?;
        result.map_err(ChaosError)
    }
}

fn ids(nodes: &[BrokerId]) -> Vec<i32> {
    nodes.iter().map(|node| node.get()).collect()
}

#[async_trait]
impl Cluster for Rig {
    fn description(&self) -> String {
        format!("{} nodes of a rig", self.nodes.len())
    }

    fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    fn supports_disk_faults(&self) -> bool {
        true
    }

    async fn state(&self, node: BrokerId) -> Result<State> {
        self.call(json!(["state", node.get()])).await
    }

    async fn halt(&self, nodes: &[BrokerId], how: Halt) -> Result {
        self.call(json!(["halt", ids(nodes), how])).await
    }

    async fn start(&self, node: BrokerId) -> Result {
        self.call(json!(["start", node.get()])).await
    }

    async fn set_frozen(&self, node: BrokerId, is_frozen: bool) -> Result {
        self.call(json!(["freeze", node.get(), is_frozen])).await
    }

    async fn wipe(&self, node: BrokerId) -> Result {
        self.call(json!(["wipe", node.get()])).await
    }

    async fn set_link(&self, _: BrokerId, _: Link) -> Result {
        Err(ChaosError("a rig has its own network faults".to_owned()))
    }

    async fn begin_offered(&self, fault: &Fault, nodes: &[BrokerId]) -> Result {
        let name = fault.kind.name;
        let seconds = fault.duration.as_secs_f64();
        self.call(json!(["begin", name, ids(nodes), seconds])).await
    }

    async fn end_offered(&self, name: &str, nodes: &[BrokerId]) -> Result<Option<String>> {
        self.call(json!(["end", name, ids(nodes)])).await
    }

    async fn panics(&self) -> Vec<String> {
        let panics = self.call(json!(["panics"])).await;
        panics.unwrap_or_else(|error| vec![error.0])
    }

    async fn close(&self) -> Result {
        Ok(())
    }
}

//! A quorum of controllers on loopback, and clients for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tempfile::TempDir;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use uuid::Uuid;

use ottla_metadata::{Command, CreateTopic, Outcome};
use ottla_rpc::controller::{ExecuteRequest, controller_client::ControllerClient, execute_reply};
use ottla_rpc::raft::raft_client::RaftClient;
use ottla_types::{BrokerId, TopicId};

use crate::{Controller, ControllerConfig, ControllerHandle, StartError, Voter, raft::QuorumState};

/// The timeout for events that a test expects to happen.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(10);

struct Node {
    config: ControllerConfig,
    address: SocketAddr,
    /// A listener that reserves the node's port until it starts.
    reserved: Option<TcpListener>,
    running: Option<Controller>,
}

/// A test quorum of controllers with node ids 1 to n.
pub(crate) struct TestQuorum {
    // Declared first so that running controllers stop before their directory is removed.
    nodes: BTreeMap<i32, Node>,
    directory: TempDir,
}

impl TestQuorum {
    pub(crate) fn new(size: i32) -> TestQuorum {
        let directory = tempfile::tempdir().unwrap();
        let listeners: BTreeMap<i32, TcpListener> = (1..=size)
            .map(|id| (id, TcpListener::bind("127.0.0.1:0").unwrap()))
            .collect();
        let voter = |(id, listener): (&i32, &TcpListener)| Voter {
            node_id: BrokerId(*id),
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        };
        let voters: Vec<Voter> = listeners.iter().map(voter).collect();
        let nodes = listeners.into_iter().map(|(id, listener)| {
            let path = directory.path().join(id.to_string());
            let config = ControllerConfig::new(BrokerId(id), voters.clone(), path);
            let address = listener.local_addr().unwrap();
            (
                id,
                Node {
                    config,
                    address,
                    reserved: Some(listener),
                    running: None,
                },
            )
        });
        TestQuorum {
            nodes: nodes.collect(),
            directory,
        }
    }

    pub(crate) fn configure(&mut self, mut change: impl FnMut(&mut ControllerConfig)) {
        self.nodes
            .values_mut()
            .for_each(|node| change(&mut node.config));
    }

    pub(super) fn config(&self, id: i32) -> ControllerConfig {
        self.nodes[&id].config.clone()
    }

    /// Adds the node `copy`, with the node id and a copy of the store of `id`, on another port.
    pub(super) fn add_copy(&mut self, id: i32, copy: i32, lists_itself: bool) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut config = self.config(id);
        config.data_dir = self.directory.path().join(copy.to_string());
        std::fs::create_dir(&config.data_dir).unwrap();
        let [store, _] = self.store_and_copy(id);
        copy_files(&store, &config.data_dir.join(crate::STORE_DIRECTORY));
        for voter in &mut config.voters {
            if lists_itself && voter.node_id.get() == id {
                voter.port = address.port();
            }
        }
        let node = Node {
            config,
            address,
            reserved: Some(listener),
            running: None,
        };
        self.nodes.insert(copy, node);
    }

    /// Waits until node `id` has applied a membership with exactly these voters.
    pub(super) async fn voters_become(&self, id: i32, voters: &[i32]) {
        let expected = BTreeSet::from_iter(voters.iter().copied());
        self.quorum_becomes(id, |state| {
            let settled = state.settled_voters.iter().map(|key| key.node_id.get());
            settled.eq(expected.iter().copied())
        })
        .await;
    }

    /// Keeps a node's port open after it has stopped, like that of a frozen process. Call it before
    /// the node starts.
    pub(super) fn keep_port_open(&self, id: i32) -> TcpListener {
        let listener = self.nodes[&id].reserved.as_ref().unwrap();
        listener.try_clone().unwrap()
    }

    pub(crate) async fn start_all(&mut self) {
        let ids: Vec<i32> = self.nodes.keys().copied().collect();
        for id in ids {
            self.start(id).await;
        }
    }

    pub(crate) async fn start(&mut self, id: i32) {
        self.try_start(id).await.unwrap();
    }

    pub(super) async fn try_start(&mut self, id: i32) -> Result<(), StartError> {
        let node = self.nodes.get_mut(&id).unwrap();
        let listener = match node.reserved.take() {
            Some(listener) => listener,
            None => rebind(node.address).await,
        };
        let listeners = vec![crate::ControllerListener {
            socket: listener,
            gate: ottla_rpc::Gate::default(),
        }];
        let started = Controller::start(node.config.clone(), listeners, CancellationToken::new());
        node.running = Some(started.await?);
        Ok(())
    }

    pub(super) async fn stop(&mut self, id: i32) {
        let controller = self.nodes.get_mut(&id).unwrap().running.take().unwrap();
        controller.stop().await;
    }

    pub(crate) async fn kill(&mut self, id: i32) {
        let controller = self.nodes.get_mut(&id).unwrap().running.take().unwrap();
        controller.kill().await;
    }

    /// Drops a running controller, as the end of a test or the failed start of another node does.
    pub(super) fn drop_controller(&mut self, id: i32) {
        self.nodes.get_mut(&id).unwrap().running = None;
    }

    pub(crate) async fn stop_all(&mut self) {
        let running: Vec<Controller> = self
            .nodes
            .values_mut()
            .filter_map(|node| node.running.take())
            .collect();
        futures::future::join_all(running.into_iter().map(Controller::kill)).await;
    }

    pub(super) fn wipe(&self, id: i32) {
        let path: PathBuf = self.directory.path().join(id.to_string());
        std::fs::remove_dir_all(path).unwrap();
    }

    /// Returns the paths of a node's store and of its backup.
    fn store_and_copy(&self, id: i32) -> [PathBuf; 2] {
        ["__cluster_metadata", "copy"].map(|name| self.nodes[&id].config.data_dir.join(name))
    }

    pub(super) fn back_up(&self, id: i32) {
        let [store, copy] = self.store_and_copy(id);
        copy_files(&store, &copy);
    }

    pub(super) fn restore(&self, id: i32) {
        let [store, copy] = self.store_and_copy(id);
        std::fs::remove_dir_all(&store).unwrap();
        copy_files(&copy, &store);
    }

    /// Waits until all running nodes have saved the same generation number for node `id`'s store,
    /// greater than `old`.
    pub(super) async fn generation_exceeds(&self, id: i32, old: u64) -> u64 {
        let key = self.handle(id).quorum.me();
        let deadline = Instant::now() + LIMIT;
        loop {
            let mut saved = Vec::new();
            for node in self.running() {
                saved.push(self.handle(node).quorum.saved_generation(key).await);
            }
            if saved[0] > old && saved.iter().all(|generation| *generation == saved[0]) {
                return saved[0];
            }
            assert!(Instant::now() < deadline, "generations: {saved:?}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(crate) fn raft_client(&self, id: i32) -> RaftClient<Channel> {
        let address = self.nodes[&id].address.to_string();
        let channel = ottla_rpc::Connector::default().connect_lazy(&address, |endpoint| endpoint);
        RaftClient::new(channel.unwrap())
    }

    pub(crate) fn handle(&self, id: i32) -> ControllerHandle {
        self.nodes[&id].running.as_ref().unwrap().handle()
    }

    /// Returns the node's raft term if it is the active controller.
    pub(super) fn active_term(&self, id: i32) -> Option<u64> {
        self.handle(id)
            .active
            .borrow()
            .as_ref()
            .map(|active| active.term)
    }

    fn running(&self) -> Vec<i32> {
        let running = self.nodes.iter().filter(|(_, node)| node.running.is_some());
        running.map(|(id, _)| *id).collect()
    }

    pub(super) fn followers(&self, active: i32) -> Vec<i32> {
        self.running()
            .into_iter()
            .filter(|id| *id != active)
            .collect()
    }

    /// Waits until one of the running controllers is active and returns its id.
    pub(crate) async fn active(&self) -> i32 {
        let waits = self.running().into_iter().map(|id| {
            let handle = self.handle(id);
            Box::pin(async move {
                assert!(handle.wait_active().await);
                id
            })
        });
        let first = futures::future::select_all(waits);
        tokio::time::timeout(LIMIT, first)
            .await
            .expect("an active controller")
            .0
    }

    pub(super) async fn quorum_becomes(&self, id: i32, done: impl Fn(&QuorumState) -> bool) {
        let handle = self.handle(id);
        let mut changes = handle.quorum.changes();
        let becomes = changes.wait_for(|state: &Arc<QuorumState>| done(state));
        if tokio::time::timeout(LIMIT, becomes).await.is_err() {
            panic!("the quorum stays {:?}", handle.quorum.state());
        }
    }

    pub(super) fn client(&self, id: i32) -> ControllerClient<Channel> {
        let address = self.nodes[&id].address.to_string();
        let channel = ottla_rpc::Connector::default().connect_lazy(&address, |endpoint| endpoint);
        ControllerClient::new(channel.unwrap()).max_decoding_message_size(256 << 20)
    }

    /// Executes a command on the active controller, retrying as needed.
    pub(super) async fn execute(&self, command: Command) -> (u64, Outcome) {
        let body = bytes::Bytes::from(command.encode());
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            for id in self.running() {
                let request = ExecuteRequest {
                    cluster_id: String::new(),
                    command: body.clone(),
                };
                let Ok(reply) = self.client(id).execute(request).await else {
                    continue;
                };
                if let Some(execute_reply::Result::Applied(applied)) = reply.into_inner().result {
                    return (applied.index, Outcome::decode(&applied.outcome).unwrap());
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        panic!("the command was not decided");
    }

    /// Waits until the nodes have applied the same entries, and asserts that their states match
    /// (guarantee `consistent-metadata`).
    pub(crate) async fn converge(&self, ids: &[i32]) {
        let deadline = Instant::now() + LIMIT;
        loop {
            let hashes: BTreeSet<(u64, u64)> =
                ids.iter().map(|id| self.handle(*id).state_hash()).collect();
            let indices: BTreeSet<u64> = hashes.iter().map(|(index, _)| *index).collect();
            if indices.len() == 1 && !indices.contains(&0) {
                assert_eq!(hashes.len(), 1, "equal index, different state");
                return;
            }
            assert!(Instant::now() < deadline, "applied: {hashes:?}");
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for file in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

pub(super) async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition never held");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Binds an address, retrying while connections of the killed node still hold the port.
async fn rebind(address: SocketAddr) -> TcpListener {
    let deadline = Instant::now() + LIMIT;
    loop {
        match TcpListener::bind(address) {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

pub(super) fn create_topic(name: &str, partitions: i32) -> Command {
    let topic = CreateTopic {
        name: name.replace(' ', "-"),
        topic_id: TopicId::new(Uuid::new_v4()).unwrap(),
        partitions: Some(partitions),
        replication_factor: None,
        assignments: BTreeMap::new(),
        configs: BTreeMap::new(),
        seed: 0,
        owner: String::new(),
    };
    Command::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    }
}

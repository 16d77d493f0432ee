//! The Ottla nodes of a running compose project, controlled through the `docker` command.
//!
//! A run creates one Docker network per node, and partitions a node by moving it to that network.
//! Docker then still publishes the node's ports on the host. Delays between nodes are not
//! supported, because they would need `tc` in the image.
//!
//! # Invariants
//! * Only containers that run `ottla server`, and the containers of the service under test, are
//!   touched.
//! * A node's own network exists for as long as the node may have a fault, and a label of that
//!   network lists the node's original networks. So if a run is killed, the next run can undo its
//!   faults.

mod discovery;
mod docker;
mod restrictions;
mod service;
mod wipe;

use std::{
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use async_trait::async_trait;
use ottla_client::BrokerId;

pub(crate) use self::service::ComposeService;
use self::{
    discovery::Configured,
    docker::{Container, Docker, Networks},
};
use super::{Cluster, Halt, Link, Node, State, node_log};
use crate::error::{ChaosError, Context, Result};

/// A node's network has this name, followed by the id of its container.
const NETWORK_PREFIX: &str = "ottla-chaos-";
const PROJECT_LABEL: &str = "ottla.chaos.project";
const NETWORKS_LABEL: &str = "ottla.chaos.networks";
/// The seconds that `docker stop` waits before it kills a node. Longer than
/// `ottla.shutdown.timeout.ms`; Docker's default is only 10 s.
const STOP_LIMIT_S: &str = "60";

pub(crate) struct Compose {
    docker: Docker,
    project: String,
    nodes: Vec<Node>,
    members: Vec<Member>,
    /// The Docker engine's time when the run began, in the format of `docker logs --since`.
    since: String,
    was_repaired: bool,
    /// A socket that serves as a lock, so that only one run tests the project at a time. The kernel
    /// releases it if this process dies.
    _reservation: UnixDatagram,
}

struct Member {
    /// The container as `docker inspect` showed it before the first fault.
    container: Container,
    configured: Configured,
    wipe_obstacle: Option<String>,
    /// Docker's restart count after this run last started the node. A higher count means that the
    /// node has crashed.
    restarts: AtomicU64,
}

impl Compose {
    /// Finds the nodes of the compose project that was started from `file`. `project` chooses among
    /// several such projects. If a killed run has left faults in the project, first undoes them and
    /// reports that to `progress`.
    pub(crate) async fn attach(
        file: &Path,
        project: Option<&str>,
        progress: fn(&str),
    ) -> Result<Compose> {
        let docker = Docker::default();
        let project = discovery::project_of(&docker.containers().await?, file, project)?;
        let reservation = SocketAddr::from_abstract_name(format!("{NETWORK_PREFIX}{project:.80}"))
            .and_then(|name| UnixDatagram::bind_addr(&name))
            .context(format_args!("another `ottla chaos` is testing {project}"))?;
        let was_repaired = undo_faults(&docker, &project).await?;
        if was_repaired {
            progress("undid the faults that a killed run had left in the project");
        }
        let since = docker.run(&["info", "--format={{.SystemTime}}"]).await?;
        let mut compose = Compose {
            docker,
            project,
            nodes: Vec::new(),
            members: Vec::new(),
            since: since.trim().to_owned(),
            was_repaired,
            _reservation: reservation,
        };
        compose.discover().await?;
        compose.check_engine_is_local().await?;
        if let Err(error) = compose.create_networks().await {
            let _ = compose.close().await;
            return Err(error);
        }
        Ok(compose)
    }

    /// Finds a service of the project, to test it as the application.
    pub(crate) async fn service(&self, name: &str) -> Result<ComposeService> {
        let addresses = self.members.iter().flat_map(|member| {
            let ports = member
                .configured
                .server
                .listeners
                .clients
                .iter()
                .map(|listener| listener.port);
            ports.flat_map(|port| {
                member
                    .container
                    .network_names()
                    .into_iter()
                    .map(move |host| format!("{host}:{port}"))
            })
        });
        ComposeService::find(&self.project, name, addresses.collect()).await
    }

    /// Fails if Docker runs on another host while the nodes advertise localhost. The faults would
    /// then hit the remote cluster, and the health checks some other cluster on this host.
    async fn check_engine_is_local(&self) -> Result {
        let query = ["context", "inspect", "--format={{.Endpoints.docker.Host}}"];
        let engine = self.docker.run(&query).await?;
        let is_local = |address: &str| {
            let hosts = ["localhost:", "127.", "[::1]"];
            hosts.iter().any(|host| address.starts_with(host))
        };
        let mut addresses = self.nodes.iter().filter_map(|node| node.address.as_deref());
        if !engine.starts_with("unix://") && addresses.any(is_local) {
            return Err(ChaosError(format!(
                "the containers run on {}, but advertise this host: run `ottla chaos` there",
                engine.trim()
            )));
        }
        Ok(())
    }

    async fn discover(&mut self) -> Result {
        let all = self.docker.containers().await?;
        let project = &self.project;
        let is_node = |container: &&Container| {
            container.label("project") == project
                && container.label("oneoff") != "True"
                && discovery::server_arguments(container).is_some()
        };
        for container in all.iter().filter(is_node) {
            let name = container.name();
            let status = container.status();
            if status != "running" {
                let verb = if status == "paused" {
                    "unpause"
                } else {
                    "start"
                };
                return Err(ChaosError(format!(
                    "{name} is {status}, and a run begins with all nodes up: `docker {verb} {name}`"
                )));
            }
            let configured = discovery::configuration(&self.docker, container).await?;
            wipe::check_survives_restart(&self.docker, container, &configured).await?;
            let id = configured.server.node_id;
            let roles = configured.server.roles;
            let mut address = None;
            if roles.broker {
                let listeners = &configured.server.listeners.clients;
                address = Some(discovery::client_address(container, listeners).await?);
            }
            let Err(at) = self.nodes.binary_search_by_key(&id, |node| node.id) else {
                return Err(ChaosError(format!(
                    "project {project} has two nodes with id {id}, but a run tests one cluster"
                )));
            };
            let node = Node {
                id,
                address,
                is_controller: roles.controller,
            };
            let member = Member {
                wipe_obstacle: wipe::obstacle(container, &configured, &all),
                restarts: container.restarts().into(),
                container: container.clone(),
                configured,
            };
            self.nodes.insert(at, node);
            self.members.insert(at, member);
        }
        if self.nodes.iter().all(|node| node.address.is_none()) {
            return Err(ChaosError(format!(
                "project {project} has no Ottla broker: no container runs `ottla server` in that role"
            )));
        }
        Ok(())
    }

    async fn create_networks(&self) -> Result {
        let project = format!("--label={PROJECT_LABEL}={}", self.project);
        for Member { container, .. } in &self.members {
            let home = serde_json::to_string(&container.networks()).context("encode networks")?;
            let home = format!("--label={NETWORKS_LABEL}={home}");
            let name = own_network(container);
            self.docker
                .run(&["network", "create", &project, &home, &name])
                .await?;
        }
        Ok(())
    }

    fn member(&self, node: BrokerId) -> Result<&Member> {
        Ok(&self.members[super::index_of(&self.nodes, node)?])
    }

    async fn inspect(&self, node: BrokerId) -> Result<Container> {
        self.docker.inspect(self.member(node)?.container.id()).await
    }

    /// Returns the node's log since the run began, or nothing if its logging driver cannot be read.
    async fn log(&self, container: &Container, tail: &str) -> String {
        let command = [
            "logs",
            "--since",
            &self.since,
            "--tail",
            tail,
            container.id(),
        ];
        let output = self.docker.output(&command).await;
        let bytes = output.map(|output| [output.stdout, output.stderr].concat());
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }
}

fn own_network(container: &Container) -> String {
    format!("{NETWORK_PREFIX}{:.12}", container.id())
}

/// Makes `wanted` the networks of a container, whatever they are now.
async fn move_to(docker: &Docker, container: &Container, wanted: &Networks) -> Result {
    let id = container.id();
    let current = container.networks();
    // Disconnect before connecting, because leaving a network removes the container's own name from
    // its /etc/hosts.
    for name in current
        .0
        .keys()
        .filter(|name| !wanted.0.contains_key(*name))
    {
        docker.run(&["network", "disconnect", name, id]).await?;
    }
    for (name, options) in wanted
        .0
        .iter()
        .filter(|(name, _)| !current.0.contains_key(*name))
    {
        let mut command = vec!["network", "connect", name, id];
        command.extend(options.iter().map(String::as_str));
        docker.run(&command).await?;
    }
    Ok(())
}

/// Reconnects, unpauses and starts each node for which a run has created a network, and removes
/// that network. Returns whether there was such a network. If one node fails, the other nodes are
/// still restored.
async fn undo_faults(docker: &Docker, project: &str) -> Result<bool> {
    let filter = format!("--filter=label={PROJECT_LABEL}={project}");
    let list = ["network", "ls", &filter, "--format={{.Name}}"];
    let names = docker.run(&list).await?;
    let all = docker.containers().await?;
    let mut result = Ok(!names.is_empty());
    for name in names.lines() {
        let container = all.iter().find(|container| own_network(container) == name);
        if let Err(error) = restore(docker, name, container).await {
            result = Err(error).context(format_args!(
                "restore project {project} (`docker compose up -d --force-recreate` does it too)"
            ));
        }
    }
    result
}

async fn restore(docker: &Docker, network: &str, container: Option<&Container>) -> Result {
    if let Some(container) = container {
        let label = format!("--format={{{{index .Labels \"{NETWORKS_LABEL}\"}}}}");
        let home = docker.run(&["network", "inspect", &label, network]).await?;
        let home = serde_json::from_str(&home).context(format_args!("read {network}"))?;
        move_to(docker, container, &home).await?;
        if container.status() == "paused" {
            docker.run(&["unpause", container.id()]).await?;
        } else if !container.has_process() {
            docker.run(&["start", container.id()]).await?;
        }
    }
    docker.run(&["network", "rm", network]).await.map(drop)
}

#[async_trait]
impl Cluster for Compose {
    fn description(&self) -> String {
        match self.nodes.len() {
            1 => format!("1 container of project {}", self.project),
            count => format!("{count} containers of project {}", self.project),
        }
    }

    fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    fn was_repaired(&self) -> bool {
        self.was_repaired
    }

    fn supports_disk_faults(&self) -> bool {
        false
    }

    fn supports_delay(&self) -> bool {
        false
    }

    fn partition_obstacle(&self) -> Option<String> {
        let obstacle = |member: &Member| {
            discovery::partition_obstacle(&member.container, &member.configured.server)
        };
        self.members
            .iter()
            .find_map(obstacle)
            .filter(|_| self.members.len() > 1)
    }

    fn wipe_obstacle(&self) -> Option<String> {
        self.members
            .iter()
            .find_map(|member| member.wipe_obstacle.clone())
    }

    async fn state(&self, node: BrokerId) -> Result<State> {
        let container = self.inspect(node).await?;
        let has_crashed =
            container.restarts() > self.member(node)?.restarts.load(Ordering::Relaxed);
        let status = match container.status() {
            "paused" => return Ok(State::Frozen),
            "running" if !has_crashed => return Ok(State::Running),
            "running" => "exited, and its restart policy started it again".to_owned(),
            _ => format!("exit status: {}", container.0["State"]["ExitCode"]),
        };
        let log = self.log(&container, "1000").await;
        let lines = log.lines().map(str::to_owned);
        Ok(State::Exited(node_log::describe_exit(&status, lines)))
    }

    async fn halt(&self, nodes: &[BrokerId], how: Halt) -> Result {
        // `docker kill` and `docker stop` also suspend the restart policy until the next `docker
        // start`.
        let command: &[&str] = match how {
            Halt::Kill => &["kill"],
            Halt::Stop => &["stop", "-t", STOP_LIMIT_S],
            Halt::PowerLoss => return Err(ChaosError("a container cannot lose power".to_owned())),
        };
        let mut ids = Vec::new();
        for node in nodes {
            if how == Halt::Stop {
                self.set_frozen(*node, false).await?;
            }
            if self.inspect(*node).await?.has_process() {
                ids.push(self.member(*node)?.container.id());
            }
        }
        if !ids.is_empty() {
            self.docker.run(&[command, &ids].concat()).await?;
            self.docker.run(&[&["wait"], &ids[..]].concat()).await?;
        }
        Ok(())
    }

    async fn start(&self, node: BrokerId) -> Result {
        let member = self.member(node)?;
        self.docker.run(&["start", member.container.id()]).await?;
        let restarts = self.inspect(node).await?.restarts();
        member.restarts.store(restarts, Ordering::Relaxed);
        Ok(())
    }

    async fn set_frozen(&self, node: BrokerId, is_frozen: bool) -> Result {
        let container = self.inspect(node).await?;
        let verb = match (container.status(), is_frozen) {
            ("running", true) => "pause",
            ("paused", false) => "unpause",
            _ => return Ok(()),
        };
        self.docker.run(&[verb, container.id()]).await.map(drop)
    }

    async fn wipe(&self, node: BrokerId) -> Result {
        let container = self.inspect(node).await?;
        if container.has_process() {
            return Err(ChaosError(format!("node {node} is still running")));
        }
        wipe::wipe(&self.docker, &container, &self.member(node)?.configured).await
    }

    async fn set_link(&self, node: BrokerId, link: Link) -> Result {
        let original = &self.member(node)?.container;
        let mut wanted = original.networks();
        if link == Link::Partitioned && self.members.len() > 1 {
            if let Some(obstacle) = self.partition_obstacle() {
                return Err(ChaosError(format!("cut off node {node}: {obstacle}")));
            }
            // Keep the node's host names in its own network: a node with both roles reaches its own
            // controller by one of them.
            let options = wanted.0.into_values().flatten();
            let mut aliases: Vec<_> = options
                .filter(|option| option.starts_with("--alias="))
                .collect();
            aliases.push(format!("--alias={}", original.hostname()));
            wanted = Networks([(own_network(original), aliases)].into());
        }
        move_to(&self.docker, &self.inspect(node).await?, &wanted).await
    }

    async fn panics(&self) -> Vec<String> {
        let mut panics = Vec::new();
        for (node, member) in self.nodes.iter().zip(&self.members) {
            let log = self.log(&member.container, "all").await;
            let lines = log.lines().filter(|line| node_log::is_panic(line));
            panics.extend(lines.map(|line| format!("node {}: {line}", node.id)));
        }
        panics
    }

    async fn close(&self) -> Result {
        self.docker.settle().await;
        undo_faults(&self.docker, &self.project).await.map(drop)
    }
}

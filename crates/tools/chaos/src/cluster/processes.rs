//! A cluster of `ottla server` child processes on loopback.
//!
//! Node N keeps its data in `node-N/data-K` and its log in `node-N.log`. The environment variable
//! `OTTLA_CHAOS_NODE` makes a node die with this process and track its unsynced writes
//! (`server/src/chaos_node.rs`). A power loss is a SIGKILL plus an incremented boot number; a node
//! that starts with a new boot number discards its unsynced writes. The file `node-N/fault`
//! requests a fault of one log directory (`server/src/chaos_node/faults.rs`).

use std::{
    fs,
    io::{self, BufRead, BufReader, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use ottla_client::BrokerId;
use ottla_config::dynamic_key;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::Command,
    sync::watch,
    task::{JoinSet, spawn_blocking},
    time::timeout,
};

use super::{
    Cluster, Halt, Link, Node, State,
    layout::{Layout, NODES_MAX, Setup},
    node_log,
    relay::{Gate, Relay},
};
use crate::{
    error::{ChaosError, Context, Result},
    fault::{Block, Fault, IO_ERROR},
};

/// How long a node may take to exit. Well above `ottla.shutdown.timeout.ms`, after which a node
/// exits by itself.
const EXIT_LIMIT: Duration = Duration::from_secs(120);
/// The free disk space that a run needs per log directory of a node. Three new nodes with one log
/// directory each preallocate about 110 MiB.
const FREE_MIB_MIN: u64 = 256;
/// The only environment variables that a node inherits. A node would read the user's `KAFKA_*`
/// variables as configuration.
const INHERITED_VARIABLES: [&str; 3] = ["LD_LIBRARY_PATH", "RUST_BACKTRACE", "TMPDIR"];

pub(crate) struct Processes {
    binary: PathBuf,
    layout: Layout,
    nodes: Vec<Node>,
    children: Vec<Child>,
    relay: Arc<Relay>,
    /// One task per running node. A task waits for its process to exit, and dropping the task kills
    /// the process.
    supervisors: Mutex<JoinSet<()>>,
}

struct Child {
    directory: PathBuf,
    log_dirs: Vec<PathBuf>,
    settings: Vec<String>,
    status: watch::Sender<Status>,
}

#[derive(Clone, Default)]
struct Status {
    /// `None` once the process has exited.
    pid: Option<Pid>,
    is_frozen: bool,
    exit: String,
    /// The number of power losses so far.
    boot: u32,
    /// The byte position in the log file at which the output of the latest process begins.
    log_start: u64,
}

impl Processes {
    /// Starts `count` nodes that are both broker and controller, with ids from 1. Does not wait
    /// until they are ready.
    ///
    /// The kernel kills a node when the thread that started it ends, so this function and
    /// [`Cluster::start`] must not run on the blocking pool, whose threads exit when idle.
    pub(crate) async fn start(
        binary: &Path,
        directory: &Path,
        count: usize,
        setup: &Setup,
    ) -> Result<Processes> {
        let log_dirs = setup.log_dirs;
        let count = u16::try_from(count)
            .ok()
            .filter(|count| (1..=NODES_MAX).contains(count))
            .ok_or_else(|| ChaosError(format!("a run has 1 to {NODES_MAX} nodes, not {count}")))?;
        let layout = Layout::reserve(count)?;
        let mut nodes = Vec::new();
        let mut children = Vec::new();
        let mut forwards = Vec::new();
        for id in 1..=count {
            let addresses = layout.addresses(id);
            nodes.push(Node {
                id: BrokerId(id.into()),
                address: Some(addresses.client.to_string()),
                is_controller: true,
            });
            forwards.push([
                (Gate::Replication, addresses.inter_broker),
                (Gate::Controller, addresses.controller),
            ]);
            let directory = directory.join(format!("node-{id}"));
            if directory.exists() {
                let path = directory.display();
                return Err(ChaosError(format!(
                    "{path} is left from an earlier run: remove it, or use another directory"
                )));
            }
            let paths = Vec::from_iter(
                (1..=log_dirs).map(|number| directory.join(format!("data-{number}"))),
            );
            let names = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
            children.push(Child {
                settings: layout.settings(id, &names.join(","), setup)?,
                log_dirs: paths,
                directory,
                status: watch::Sender::default(),
            });
        }
        fs::create_dir_all(directory).context(format_args!("create {}", directory.display()))?;
        check_space(directory, FREE_MIB_MIN * u64::from(log_dirs))?;
        let processes = Processes {
            binary: binary.to_owned(),
            layout,
            nodes,
            children,
            relay: Relay::new(forwards),
            supervisors: Mutex::default(),
        };
        for node in &processes.nodes {
            Cluster::start(&processes, node.id).await?;
        }
        Ok(processes)
    }

    /// Returns the address of the first node's console.
    pub(crate) fn console_url(&self) -> String {
        format!("http://{}/", self.layout.addresses(1).http)
    }

    /// Returns the nodes with the addresses of their SASL listeners.
    pub(crate) fn sasl_nodes(&self) -> Vec<Node> {
        let with_sasl = |(id, node): (u16, &Node)| Node {
            address: Some(self.layout.addresses(id).sasl.to_string()),
            ..node.clone()
        };
        (1..).zip(&self.nodes).map(with_sasl).collect()
    }

    /// Returns the comma-separated URLs of the nodes' schema registries.
    pub(crate) fn registry_urls(&self) -> String {
        let urls = (1..)
            .take(self.nodes.len())
            .map(|id| format!("http://{}", self.layout.addresses(id).registry));
        Vec::from_iter(urls).join(",")
    }

    fn child(&self, node: BrokerId) -> Result<(usize, &Child)> {
        let index = super::index_of(&self.nodes, node)?;
        Ok((index, &self.children[index]))
    }

    fn exited_child(&self, node: BrokerId) -> Result<(usize, &Child)> {
        let (index, child) = self.child(node)?;
        if child.status.borrow().pid.is_some() {
            return Err(ChaosError(format!("node {node} is still running")));
        }
        Ok((index, child))
    }
}

impl Child {
    fn log_path(&self) -> PathBuf {
        self.directory.with_extension("log")
    }

    /// Starts the node's process. Returns it together with the size that the log file had before
    /// the start.
    fn spawn(&self, binary: &Path) -> io::Result<(tokio::process::Child, u64)> {
        let mut options = fs::File::options();
        let log = options.create(true).append(true).open(self.log_path())?;
        let log_start = log.metadata()?.len();
        let is_inherited = |name| Some((name, std::env::var_os(name)?));
        let switch = format!("{}:{}", std::process::id(), self.status.borrow().boot);
        let mut arguments = vec!["server".to_owned()];
        let mut secrets = Vec::new();
        for setting in &self.settings {
            match setting.split_once('=') {
                // Pass secrets in the environment, because every user of the machine can read a
                // process's arguments.
                Some((key, value)) if dynamic_key(key).is_some_and(|key| key.is_sensitive()) => {
                    let name = key.replace('_', "__").replace('-', "___").replace('.', "_");
                    secrets.push((format!("KAFKA_{}", name.to_ascii_uppercase()), value));
                }
                Some(_) | None => arguments.push(format!("--override={setting}")),
            }
        }
        let process = Command::new(binary)
            .args(arguments)
            .env_clear()
            .envs(secrets)
            .envs(INHERITED_VARIABLES.into_iter().filter_map(is_inherited))
            .env("OTTLA_CHAOS_NODE", switch)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // A node gets its own process group, so that Ctrl-C in the terminal does not reach it.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        Ok((process, log_start))
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.status.borrow().pid {
            // Fails only if the process has just exited.
            let _ = kill_process(pid, signal);
        }
    }

    async fn exited(&self) {
        let mut status = self.status.subscribe();
        let _ = status.wait_for(|status| status.pid.is_none()).await;
    }
}

/// Fails if the disk is too full. The nodes would never become healthy, or would make the run fail.
fn check_space(directory: &Path, needed_mib: u64) -> Result {
    let shown = directory.display();
    let space = rustix::fs::statvfs(directory).context(format_args!("examine {shown}"))?;
    let free = space.f_bavail.saturating_mul(space.f_frsize) >> 20;
    if free < needed_mib {
        return Err(ChaosError(format!(
            "{shown} has {free} MiB free, but the nodes need {needed_mib} MiB: set TMPDIR to another directory"
        )));
    }
    Ok(())
}

fn log_lines(path: &Path, start: u64) -> impl Iterator<Item = String> + use<> {
    let file = fs::File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(start))?;
        Ok(BufReader::new(file).split(b'\n'))
    });
    let lines = file.into_iter().flatten().map_while(io::Result::ok);
    lines.map(|line| String::from_utf8_lossy(&line).into_owned())
}

#[async_trait]
impl Cluster for Processes {
    fn description(&self) -> String {
        match self.nodes.len() {
            1 => "1 process".to_owned(),
            count => format!("{count} processes"),
        }
    }

    fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    fn supports_disk_faults(&self) -> bool {
        true
    }

    fn supports_blocks(&self) -> bool {
        true
    }

    async fn state(&self, node: BrokerId) -> Result<State> {
        let (_, child) = self.child(node)?;
        let status = child.status.borrow().clone();
        let log = child.log_path();
        Ok(match status.pid {
            Some(_) if status.is_frozen => State::Frozen,
            Some(_) => State::Running,
            None => {
                let read = move || {
                    node_log::describe_exit(&status.exit, log_lines(&log, status.log_start))
                };
                State::Exited(spawn_blocking(read).await.context("read a node's log")?)
            }
        })
    }

    async fn halt(&self, nodes: &[BrokerId], how: Halt) -> Result {
        let children = nodes.iter().map(|node| self.child(*node));
        let children = children.collect::<Result<Vec<_>>>()?;
        if how == Halt::PowerLoss {
            for (index, child) in &children {
                self.relay.power_off(*index);
                child.status.send_modify(|status| status.boot += 1);
            }
        }
        let signals: &[Signal] = match how {
            Halt::Kill | Halt::PowerLoss => &[Signal::KILL],
            Halt::Stop => &[Signal::TERM, Signal::CONT],
        };
        for signal in signals {
            children.iter().for_each(|(_, child)| child.signal(*signal));
        }
        for (node, (_, child)) in nodes.iter().zip(children) {
            let exited = timeout(EXIT_LIMIT, child.exited()).await;
            exited.context(format_args!("wait for node {node} to exit"))?;
        }
        Ok(())
    }

    async fn start(&self, node: BrokerId) -> Result {
        let (index, child) = self.exited_child(node)?;
        let spawned = child.spawn(&self.binary);
        let (mut process, log_start) = spawned.context(format_args!("start node {node}"))?;
        let pid = process.id();
        self.relay.set_process(index, pid).await?;
        child.status.send_modify(|status| {
            status.pid = pid.and_then(|pid| Pid::from_raw(pid.cast_signed()));
            status.is_frozen = false;
            status.log_start = log_start;
        });
        let relay = Arc::clone(&self.relay);
        let status = child.status.clone();
        let mut supervisors = self.supervisors.lock();
        while supervisors.try_join_next().is_some() {}
        supervisors.spawn(async move {
            let exit = process.wait().await;
            // The result can be ignored: after an exit the relay only closes ports, which cannot
            // fail.
            let _ = relay.set_process(index, None).await;
            status.send_modify(|status| {
                status.pid = None;
                status.exit = exit.map_or_else(|error| error.to_string(), |exit| exit.to_string());
            });
        });
        Ok(())
    }

    async fn set_frozen(&self, node: BrokerId, is_frozen: bool) -> Result {
        let (_, child) = self.child(node)?;
        child.signal(if is_frozen {
            Signal::STOP
        } else {
            Signal::CONT
        });
        child
            .status
            .send_modify(|status| status.is_frozen = is_frozen);
        Ok(())
    }

    async fn wipe(&self, node: BrokerId) -> Result {
        let (_, child) = self.exited_child(node)?;
        match tokio::fs::remove_dir_all(&child.directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.context(format_args!("wipe node {node}")),
        }
    }

    async fn set_link(&self, node: BrokerId, link: Link) -> Result {
        self.relay.set_link(self.child(node)?.0, link).await
    }

    async fn set_block(&self, node: BrokerId, block: Option<Block>) -> Result {
        self.relay.set_block(self.child(node)?.0, block).await
    }

    fn is_blocking(&self, node: BrokerId) -> bool {
        self.child(node)
            .is_ok_and(|(index, _)| self.relay.is_blocking(index))
    }

    async fn begin_offered(&self, fault: &Fault, nodes: &[BrokerId]) -> Result {
        let text = format!("{} {}", fault.kind.name, fault.latency.as_millis());
        let request = self.child(nodes[0])?.1.directory.join("fault");
        let complete = request.with_extension("new");
        let step = "request a disk fault";
        tokio::fs::write(&complete, text).await.context(step)?;
        tokio::fs::rename(complete, request).await.context(step)
    }

    async fn end_offered(&self, name: &str, nodes: &[BrokerId]) -> Result<Option<String>> {
        let (_, child) = self.child(nodes[0])?;
        // The request file no longer exists if one of the node's log directories has taken the
        // fault.
        let _ = tokio::fs::remove_file(child.directory.join("fault")).await;
        let mut evidence = None;
        for (number, log_dir) in (1_u32..).zip(&child.log_dirs) {
            let claimed = tokio::fs::remove_file(log_dir.with_extension("fault"));
            if claimed.await.is_ok() {
                evidence = Some(format!("it hit log directory {number}"));
            }
        }
        // A node that has exited by itself is left for the health check to report.
        let is_running = child.status.borrow().pid.is_some();
        if name == IO_ERROR.name && is_running {
            self.halt(nodes, Halt::Kill).await?;
            Cluster::start(self, nodes[0]).await?;
        }
        Ok(evidence)
    }

    async fn panics(&self) -> Vec<String> {
        let logs = self.nodes.iter().zip(&self.children);
        let logs: Vec<_> = logs
            .map(|(node, child)| (node.id, child.log_path()))
            .collect();
        let search = move || {
            let panics = logs.into_iter().flat_map(|(id, log)| {
                let lines = log_lines(&log, 0).filter(|line| node_log::is_panic(line));
                lines.map(move |line| format!("node {id}: {line}"))
            });
            panics.collect()
        };
        spawn_blocking(search).await.unwrap_or_default()
    }

    async fn close(&self) -> Result {
        let all: Vec<BrokerId> = self.nodes.iter().map(|node| node.id).collect();
        let halted = self.halt(&all, Halt::Kill).await;
        self.relay.close().await;
        halted
    }
}

//! Runs a server process: loads the configuration, starts the nodes and shuts them down.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use ottla_admin::Loggers;
use ottla_config::{ConfigFile, ServerConfig, Site, Sources};

use crate::{
    chaos_node,
    dev::{DevOptions, dev_sources, with_port_option},
    exit::{ExitReason, exit_now},
    hostname, image, implied_listeners,
    listen::BoundListeners,
    node::{Node, shutdown_timeout},
    open_controller,
    preflight::{Locks, Preflight},
    quorum,
    signals::Signals,
    threads::{self, Runtimes},
    zookeeper::ZooKeeperLock,
};

/// Runs one node (`ottla server`) until a signal or a fatal error stops it.
#[must_use]
pub fn run_server(
    file: Option<PathBuf>,
    overrides: Vec<String>,
    loggers: Arc<dyn Loggers>,
) -> ExitReason {
    let sources = read_sources(file, overrides);
    match sources.and_then(|sources| load(&sources)) {
        Ok(config) => run_nodes(vec![config], loggers, &|_| {}),
        Err(reason) => reason,
    }
}

/// Runs several nodes in this process (`ottla dev`) until a signal or a fatal error stops them.
/// Calls `ready` with the bootstrap servers once all nodes are ready.
#[must_use]
pub fn run_dev(
    options: &DevOptions,
    loggers: Arc<dyn Loggers>,
    ready: &dyn Fn(&str),
) -> ExitReason {
    let configs = dev_sources(options)
        .and_then(|nodes| nodes.iter().map(load).collect::<Result<Vec<_>, _>>());
    match configs {
        Ok(configs) => with_port_option(run_nodes(configs, loggers, ready)),
        Err(reason) => reason,
    }
}

/// Reads a node's config file and environment, and in the container image finds its mounted file
/// and chooses its volume.
///
/// # Errors
/// The file cannot be read, or no volume can be used without hiding data.
pub fn read_sources(file: Option<PathBuf>, overrides: Vec<String>) -> Result<Sources, ExitReason> {
    let mounted = match file {
        None => image::mounted_config_files()?,
        Some(_) => Vec::new(),
    };
    // Skip environment variables that are not valid UTF-8.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let environment = environment.collect();
    let mut sources = Sources {
        file: file.map(read_config_file).transpose()?,
        mounted_files: Result::from_iter(mounted.into_iter().map(read_config_file))?,
        environment,
        overrides,
        hostname: hostname::hostname(),
        memory_bytes: ottla_budget::memory_limit(),
        site: site(),
    };
    image::use_volume(&mut sources)?;
    Ok(sources)
}

fn site() -> Site {
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    match home {
        _ if image::is_image() => Site::Image,
        Some(home) if !rustix::process::geteuid().is_root() => Site::User(home),
        Some(_) | None => Site::System,
    }
}

fn read_config_file(path: PathBuf) -> Result<ConfigFile, ExitReason> {
    let name = path.display().to_string();
    let text = ottla_config::read_properties_file(&path)
        .map_err(|error| ExitReason::Config(format!("read {name}: {error}")))?;
    Ok(ConfigFile { name, text })
}

pub(crate) fn load(sources: &Sources) -> Result<Arc<ServerConfig>, ExitReason> {
    let mut loaded = ServerConfig::load(sources)
        .map_err(|errors| ExitReason::Config(format!("invalid configuration:\n{errors}")))?;
    for warning in &loaded.warnings {
        warn!("{warning}");
    }
    for note in &loaded.notes {
        info!("{note}");
    }
    crate::default_dir::check(&loaded.config)?;
    crate::log_dirs::locate_node_files(&mut loaded.config)?;
    Ok(Arc::new(loaded.config))
}

/// Checks that the node's directories suit its identity, its quorum and its listeners. Blocks.
pub(crate) fn check_directories(
    config: &ServerConfig,
    locks: Locks,
) -> Result<Preflight, ExitReason> {
    let preflight = Preflight::check_with(config, locks)?;
    quorum::check(config)?;
    implied_listeners::check_own_store(config)?;
    open_controller::check(config)?;
    Ok(preflight)
}

fn run_nodes(
    configs: Vec<Arc<ServerConfig>>,
    loggers: Arc<dyn Loggers>,
    ready: &dyn Fn(&str),
) -> ExitReason {
    let Some(first) = configs.first() else {
        return ExitReason::Config("no node to run".to_owned());
    };
    threads::raise_open_files_limit();
    let runtimes = match Runtimes::start(first.threads) {
        Ok(runtimes) => runtimes,
        Err(reason) => return reason,
    };
    let lock = match ZooKeeperLock::start(first) {
        Ok(lock) => lock,
        Err(reason) => return reason,
    };
    let control = runtimes.control.handle().clone();
    let reason = runtimes.data.block_on(async {
        let (Ok(reason) | Err(reason)) =
            serve(configs, lock.as_ref(), loggers, &control, ready).await;
        if let Some(lock) = lock {
            lock.release().await;
        }
        reason
    });
    // Any remaining tasks belong to closed connections and must not delay the exit.
    runtimes.data.shutdown_timeout(Duration::from_millis(200));
    runtimes
        .control
        .shutdown_timeout(Duration::from_millis(200));
    reason
}

async fn serve(
    configs: Vec<Arc<ServerConfig>>,
    lock: Option<&ZooKeeperLock>,
    loggers: Arc<dyn Loggers>,
    control: &tokio::runtime::Handle,
    ready: &dyn Fn(&str),
) -> Result<ExitReason, ExitReason> {
    let mut signals = Signals::listen()?;
    let limits = configs.iter().map(|config| shutdown_timeout(config));
    let limit = limits.max().unwrap_or_default();
    let bound: Vec<BoundListeners> = configs
        .iter()
        .map(|config| BoundListeners::bind(config))
        .collect::<Result<_, _>>()?;
    let bootstrap = bootstrap_servers(&bound);
    for config in &configs {
        log_startup(config);
    }
    let checks = configs.iter().map(|config| {
        let files = chaos_node::log_dir_files(&config.log_dirs)?;
        Ok((check_directories(config, Locks::Refused)?, files))
    });
    let preflights = checks.collect::<Result<Vec<_>, ExitReason>>()?;
    if let Some(lock) = lock {
        tokio::select! {
            granted = lock.granted() => granted?,
            _ = signals.next() => return Ok(ExitReason::Stopped),
        }
    }
    let node_id = configs.first().map(|config| config.node_id);
    let stopping = CancellationToken::new();
    // Start the nodes concurrently, because the quorum forms only when all voters are running.
    let starts = configs.into_iter().zip(bound).zip(preflights).map(
        |((config, bound), (preflight, files))| {
            Node::start(
                config,
                bound,
                Arc::clone(&loggers),
                control,
                preflight,
                files,
                &stopping,
            )
        },
    );
    let mut starting = std::pin::pin!(futures::future::try_join_all(starts));
    let mut nodes = tokio::select! {
        nodes = &mut starting => nodes?,
        signal = signals.next() => {
            info!(signal, "stopping during startup");
            stopping.cancel();
            // Let startup finish, so that the nodes stop cleanly.
            if let Ok(mut nodes) = finish_or_exit(starting, &mut signals, limit).await {
                stop(&mut nodes, &mut signals, limit).await;
            }
            return Ok(ExitReason::Stopped);
        }
    };
    info!(nodes = nodes.len(), "started");
    let announce = || {
        node_id.into_iter().for_each(image::announce_ready);
        ready(&bootstrap);
    };
    let failed = wait_for_signal_or_failure(&nodes, lock, &mut signals, announce).await;
    stop(&mut nodes, &mut signals, limit).await;
    Ok(match failed {
        Some(failure) => ExitReason::Fatal(failure),
        None => ExitReason::Stopped,
    })
}

/// Returns the advertised client addresses as a `bootstrap.servers` value.
fn bootstrap_servers(bound: &[BoundListeners]) -> String {
    let listeners = bound.iter().flat_map(|bound| &bound.clients);
    let advertised = listeners.filter_map(|listener| listener.advertised.as_ref());
    let servers: Vec<String> = advertised
        .map(|(host, port)| format!("{host}:{port}"))
        .collect();
    servers.join(",")
}

/// Waits for a shutdown signal (returns `None`) or for a role to fail permanently (returns the
/// reason).
async fn wait_for_signal_or_failure(
    nodes: &[Node],
    lock: Option<&ZooKeeperLock>,
    signals: &mut Signals,
    ready: impl FnOnce(),
) -> Option<String> {
    let when_ready = async {
        futures::future::join_all(nodes.iter().map(Node::wait_ready)).await;
        info!(nodes = nodes.len(), "ready");
        ready();
        std::future::pending::<Option<String>>().await
    };
    let failures = nodes.iter().map(|node| Box::pin(node.failure()));
    let lost = futures::future::OptionFuture::from(lock.map(ZooKeeperLock::lost));
    tokio::select! {
        never = when_ready => never,
        Some(reason) = lost => Some(reason),
        (failure, _, _) = futures::future::select_all(failures) => {
            error!(failure, "a role failed");
            Some(failure)
        }
        signal = signals.next() => {
            info!(signal, "stopping");
            None
        }
    }
}

/// Stops all nodes gracefully. Exits the process if that exceeds `limit` or a second signal
/// arrives.
async fn stop(nodes: &mut [Node], signals: &mut Signals, limit: Duration) {
    // When a whole dev cluster stops, no broker remains to take over leadership.
    let hand_over = nodes.len() == 1;
    let stop = async {
        futures::future::join_all(nodes.iter_mut().map(|node| node.stop_broker(hand_over))).await;
        futures::future::join_all(nodes.iter_mut().map(Node::stop_controller)).await;
    };
    finish_or_exit(stop, signals, limit).await;
}

/// Awaits a step of the shutdown. Exits the process if that exceeds `limit` or a signal arrives.
async fn finish_or_exit<T>(
    step: impl Future<Output = T>,
    signals: &mut Signals,
    limit: Duration,
) -> T {
    // Pinned here so that `select!` does not drop it, which would wait for the controllers.
    let step = std::pin::pin!(step);
    tokio::select! {
        result = step => result,
        () = tokio::time::sleep(limit) => exit_now(&ExitReason::ShutdownTimeout),
        _ = signals.next() => exit_now(&ExitReason::SecondSignal),
    }
}

fn log_startup(config: &ServerConfig) {
    let roles = match (config.roles.broker, config.roles.controller) {
        (true, true) => "broker,controller",
        (true, false) => "broker",
        (false, true) | (false, false) => "controller",
    };
    info!(
        version = env!("CARGO_PKG_VERSION"),
        fully_optimized = env!("OTTLA_OPT_LEVEL") != "0",
        node_id = %config.node_id,
        roles,
        log_dirs = ?config.log_dirs,
        "starting ottla"
    );
}

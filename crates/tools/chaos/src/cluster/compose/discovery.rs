//! Finds the containers of a compose project that are Ottla nodes, and reads their configuration.
//!
//! Projects are found by the labels that every version of Compose sets. So the file is not parsed,
//! and its variables need not be set.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use ottla_config::{ConfigFile, Listener, ServerConfig, Site, Sources, address};

use super::docker::{Container, Docker, items, text};
use crate::error::{ChaosError, Context, Result};

/// What a run needs to know of a node's configuration.
pub(super) struct Configured {
    pub(super) server: ServerConfig,
    /// The path of the node's properties file in the container.
    pub(super) file: Option<PathBuf>,
}

/// Returns the name of the project that was started from `file`. `wanted` chooses among several
/// such projects.
pub(super) fn project_of(all: &[Container], file: &Path, wanted: Option<&str>) -> Result<String> {
    let shown = file.display();
    let path = file.canonicalize().context(format_args!("open {shown}"))?;
    let is_from_file = |container: &&Container| {
        let directory = Path::new(container.label("project.working_dir"));
        // Compose 1 records a relative path as it was typed, but not the directory in which it was
        // typed. So try the path, and its file name alone, in the project's directory.
        let resolve = |listed: &Path| match listed.file_name() {
            Some(name) if listed.is_relative() => {
                vec![directory.join(listed), directory.join(name)]
            }
            _ => vec![listed.to_owned()],
        };
        let listed = container.label("project.config_files").split(',');
        listed
            .flat_map(|listed| resolve(Path::new(listed)))
            .any(|listed| listed.canonicalize().is_ok_and(|listed| listed == path))
    };
    let mut projects: BTreeSet<&str> = all
        .iter()
        .filter(is_from_file)
        .map(|container| container.label("project"))
        .collect();
    let names = Vec::from_iter(projects.iter().copied()).join(", ");
    projects.retain(|project| wanted.is_none_or(|wanted| wanted == *project));
    match (projects.first(), projects.len(), wanted) {
        (Some(project), 1, _) => Ok((*project).to_owned()),
        (Some(_), _, _) => Err(ChaosError(format!(
            "several projects were started from {shown} ({names}): choose one by its name"
        ))),
        (None, _, Some(wanted)) if !names.is_empty() => Err(ChaosError(format!(
            "no project {wanted} was started from {shown}, only: {names}"
        ))),
        (None, _, _) => Err(ChaosError(format!(
            "no containers are running from {shown}: start them with `docker compose -f {shown} up -d`"
        ))),
    }
}

/// Returns the arguments after `ottla server`, even inside a shell command, or `None` if the
/// container does not run that command.
pub(super) fn server_arguments(container: &Container) -> Option<Vec<&str>> {
    let command = [&container.0["Path"]].into_iter();
    let command = command.chain(items(&container.0["Args"])).map(text);
    let words: Vec<&str> = command.flat_map(str::split_whitespace).collect();
    let after_server = |at: usize| {
        let mut rest = &words[at + 1..];
        loop {
            rest = match rest {
                ["server", arguments @ ..] => return Some(arguments.to_vec()),
                ["--log-format" | "--log-level", _, rest @ ..] => rest,
                [option, rest @ ..] if option.starts_with("--log-") => rest,
                _ => return None,
            };
        }
    };
    let is_ottla = |at: &usize| words[*at].rsplit('/').next() == Some("ottla");
    (0..words.len()).filter(is_ottla).find_map(after_server)
}

fn values_of(arguments: &[&str], option: &str) -> Vec<String> {
    let value = |(at, word): (usize, &&str)| match word.strip_prefix(option)? {
        "" => arguments.get(at + 1).map(|value| (*value).to_owned()),
        joined => joined.strip_prefix('=').map(str::to_owned),
    };
    arguments.iter().enumerate().filter_map(value).collect()
}

/// Loads a node's configuration from its file, environment and arguments, as the node does.
pub(super) async fn configuration(docker: &Docker, container: &Container) -> Result<Configured> {
    let arguments = server_arguments(container).unwrap_or_default();
    let named = [
        values_of(&arguments, "--config"),
        values_of(&arguments, "-c"),
    ]
    .concat();
    let directory = Path::new("/").join(text(&container.0["Config"]["WorkingDir"]));
    let path = named.last().map(|path| directory.join(path));
    let mut sources = Sources {
        mounted_files: Vec::new(),
        memory_bytes: None,
        environment: items(&container.0["Config"]["Env"])
            .filter_map(|variable| text(variable).split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        overrides: values_of(&arguments, "--override"),
        hostname: container.hostname().to_owned(),
        file: None,
        site: Site::Image,
    };
    if let Some(path) = &path {
        let name = path.display().to_string();
        let private = tempfile::tempdir().context("create a temporary directory")?;
        let copy = private.path().join("server.properties");
        let from = format!("{}:{name}", container.id());
        docker
            .run(&["cp", "--follow-link", &from, &copy.to_string_lossy()])
            .await?;
        let text = ottla_config::read_properties_file(copy).context(format_args!("read {from}"))?;
        sources.file = Some(ConfigFile { name, text });
    }
    let step = format!("read the configuration of {}", container.name());
    let server = ServerConfig::load(&sources).context(step)?.config;
    Ok(Configured { server, file: path })
}

/// Returns the advertised address of a broker's listener that this host reaches without TLS or a
/// login.
pub(super) async fn client_address(
    container: &Container,
    listeners: &[Listener],
) -> Result<String> {
    let mut reasons = Vec::new();
    for listener in listeners {
        let name = &listener.name;
        let port = listener.port;
        let protocol = listener.protocol;
        let Some((host, advertised_port)) = &listener.advertised else {
            continue;
        };
        let advertised = address(host, *advertised_port);
        let published = container.published(port);
        reasons.push(if protocol.uses_tls() || protocol.uses_sasl() {
            let protocol = protocol.name();
            format!("{name} uses {protocol}, and requests can be checked only on PLAINTEXT")
        } else if published.is_empty() {
            format!("{name} has no published port: add {port} to the service's ports")
        } else if !published.contains(advertised_port) {
            let port = published[0];
            format!("{name} is published on port {port}, but advertises {advertised}")
        } else if tokio::net::lookup_host(&advertised).await.is_err() {
            format!("{name} advertises {advertised}, which does not resolve here: use localhost")
        } else {
            return Ok(advertised);
        });
    }
    Err(ChaosError(format!(
        "{} has no listener that a run can use from this host: {}",
        container.name(),
        reasons.join("; ")
    )))
}

/// Returns the reason why disconnecting a node from its Docker networks would not partition it from
/// the other nodes, or `None` if it would.
pub(super) fn partition_obstacle(container: &Container, server: &ServerConfig) -> Option<String> {
    let name = container.name();
    let listeners = &server.listeners;
    let mode = text(&container.0["HostConfig"]["NetworkMode"]);
    if mode == "host" || mode.starts_with("container:") {
        return Some(format!("{name} has no network of its own"));
    }
    let inter_broker = listeners
        .clients
        .iter()
        .filter(|listener| Some(&listener.name) == listeners.inter_broker.as_ref())
        .filter_map(|listener| Some(&listener.advertised.as_ref()?.0));
    let voter = server
        .quorum
        .voters()
        .iter()
        .filter(|voter| voter.id == server.node_id);
    let names = container.network_names();
    let is_own = |host: &str| {
        let short = host.split('.').next().unwrap_or_default();
        names.contains(&host) || names.contains(&short)
    };
    let mut hosts = inter_broker.chain(voter.map(|voter| &voter.host));
    let host = hosts.find(|host| !is_own(host))?;
    Some(format!(
        "other nodes reach {name} at {host}, which is outside its networks"
    ))
}

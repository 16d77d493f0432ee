//! `kafka-storage format` and `kafka-storage info`.
//!
//! A node needs no formatting. Formatting records the cluster id, and with `--standalone` that the
//! node is the only voter, for the first start to use.
//!
//! # Invariant
//! A directory that is formatted or in use is never written.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_config::{QuorumConfig, ServerConfig};
use ottla_storage::{DirOwner, OsFiles};
use ottla_types::{TopicId, with_causes};

use crate::{
    exit::ExitReason,
    log_dirs::is_unmounted,
    members::store_directory,
    preflight::{Preflight, is_usable},
    quorum,
    run::{load, read_sources},
};

/// The options of `kafka-storage format`.
#[derive(Debug)]
pub struct FormatOptions {
    pub cluster_id: String,
    /// Whether to skip formatted directories instead of failing.
    pub ignore_formatted: bool,
    /// Whether the node is the only voter of a new quorum.
    pub standalone: bool,
}

/// Formats the directories of the node that `file` configures, and returns the report to print.
///
/// # Errors
/// The configuration is invalid, a directory is formatted already, is in use or belongs to another
/// node or cluster, or a write failed. Only in the last case has anything been changed.
pub fn format_storage(file: &Path, options: &FormatOptions) -> Result<String, ExitReason> {
    let id = &options.cluster_id;
    let config = read_config(file, Vec::new())?;
    // Validate the id by loading it as the config `cluster.id`.
    read_config(file, vec![format!("cluster.id={id}")])?;
    if id.is_empty() || id.trim() != id {
        return Err(ExitReason::Config(format!("{id:?} is not a cluster id")));
    }
    let is_sole_voter = is_sole_voter(&config, options.standalone)?;
    let mut empty = Vec::new();
    let mut formatted = Vec::new();
    let has_usable = config.log_dirs.iter().any(|dir| is_usable(dir));
    for dir in directories(&config) {
        // Skip an unusable log directory: the node starts without it, so it must not make
        // formatting fail.
        let has_store = config.roles.controller && *dir == config.metadata_log_dir;
        if has_usable && !has_store && !is_usable(dir) {
            eprintln!("Skipping {}, whose disk cannot be used.", dir.display());
            continue;
        }
        match owner(&config, dir)? {
            Some(_) => formatted.push(dir),
            None if holds_segments(dir) => formatted.push(dir),
            None if is_unmounted(&config, dir) => {
                eprintln!("Skipping {}, whose disk is not mounted.", dir.display());
            }
            None => empty.push(dir),
        }
    }
    if let Some(dir) = formatted.first().filter(|_| !options.ignore_formatted) {
        return Err(ExitReason::Start(format!(
            "Log directory {} is already formatted. Use --ignore-formatted to ignore this \
             directory and format the others.",
            dir.display()
        )));
    }
    if let Some(found) = Preflight::check(&config)?.cluster_id
        && found != *id
    {
        return Err(ExitReason::Start(format!(
            "Invalid cluster.id: expected {id}, but the node's directories or its configuration \
             have {found}."
        )));
    }
    if empty.is_empty() {
        return Ok("All of the log directories are already formatted.\n".to_owned());
    }
    if is_sole_voter && formatted.is_empty() {
        quorum::record_standalone(&config)?;
    }
    empty
        .into_iter()
        .map(|dir| format(&config, dir, id))
        .collect()
}

/// Returns whether a subdirectory has a segment, as after an operator has removed
/// `meta.properties`.
fn holds_segments(dir: &Path) -> bool {
    let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files = entries(dir.to_owned()).flat_map(|entry| entries(entry.path()));
    let is_segment = |name: &str| {
        name.strip_suffix(".log")
            .is_some_and(|offset| offset.parse::<u64>().is_ok())
    };
    files.any(|file| is_segment(&file.file_name().to_string_lossy()))
}

/// Returns whether the node has to record that it is the only voter
/// (docs/internals/metadata.md#kafka-configurations).
fn is_sole_voter(config: &ServerConfig, standalone: bool) -> Result<bool, ExitReason> {
    let refuse = |reason: &str| Err(ExitReason::Config(reason.to_owned()));
    match &config.quorum {
        _ if standalone && !config.roles.controller => {
            refuse("You can only use --standalone on a controller.")
        }
        QuorumConfig::SingleNode => Ok(true),
        QuorumConfig::BootstrapServers(servers) if servers.len() == 1 => {
            if config.roles.controller && !standalone {
                return refuse(
                    "This controller has one bootstrap server and no controller.quorum.voters: \
                     use --standalone, or list all controllers in either key.",
                );
            }
            Ok(standalone)
        }
        quorum if standalone && quorum.voters().len() != 1 => refuse(
            "--standalone cannot be used with several controllers in controller.quorum.voters or \
             controller.quorum.bootstrap.servers: all of them are voters.",
        ),
        QuorumConfig::Voters(_) | QuorumConfig::BootstrapServers(_) => Ok(false),
    }
}

fn format(config: &ServerConfig, dir: &Path, cluster_id: &str) -> Result<String, ExitReason> {
    let name = dir.display();
    let failed = |error: &dyn std::error::Error| {
        ExitReason::Start(format!("format {name}: {}", with_causes(error)))
    };
    std::fs::create_dir_all(dir).map_err(|error| failed(&error))?;
    let id = Some(cluster_id.to_owned());
    DirOwner::write(Arc::new(OsFiles), dir, config.node_id, id).map_err(|error| failed(&error))?;
    let is_metadata = dir == config.metadata_log_dir;
    let kind = if is_metadata { "metadata" } else { "data" };
    Ok(format!("Formatting {kind} directory {name}.\n"))
}

/// What `kafka-storage info` prints.
#[derive(Debug)]
pub struct StorageInfo {
    pub text: String,
    /// Whether a directory is missing, unformatted or of another node or cluster.
    pub has_problems: bool,
}

/// Describes the directories of the node that `file` configures.
///
/// # Errors
/// The configuration is invalid.
pub fn describe_storage(file: &Path) -> Result<StorageInfo, ExitReason> {
    let config = read_config(file, Vec::new())?;
    let mut found = Vec::new();
    let mut problems = Vec::new();
    let mut first = None::<DirOwner>;
    for dir in directories(&config) {
        let name = dir.display();
        if !dir.is_dir() {
            let problem = if dir.exists() {
                "is not a directory"
            } else {
                "does not exist"
            };
            problems.push(format!("{name} {problem}"));
            continue;
        }
        found.push(name.to_string());
        match (owner(&config, dir), &first) {
            (Err(error), _) => problems.push(error.to_string()),
            (Ok(None), _) => problems.push(format!("{name} is not formatted.")),
            (Ok(owner), None) => first = owner,
            (Ok(Some(owner)), Some(first)) if owner.cluster_id != first.cluster_id => {
                problems.push("Mismatched cluster IDs between storage directories.".to_owned());
            }
            (Ok(Some(owner)), Some(first)) if owner.node_id != first.node_id => {
                problems.push("Mismatched node IDs between storage directories.".to_owned());
            }
            (Ok(Some(_)), Some(_)) => {}
        }
    }
    let section = |singular: &str, plural: &str, lines: &[String]| match lines {
        [] => String::new(),
        [line] => format!("Found {singular}:\n  {line}\n\n"),
        lines => format!("Found {plural}:\n  {}\n\n", lines.join("\n  ")),
    };
    let mut text = section("log directory", "log directories", &found);
    if let Some(owner) = first {
        let cluster = owner.cluster_id.map(|id| format!("cluster.id={id}, "));
        let directory = TopicId::new(owner.directory_id).map(|id| format!("directory.id={id}, "));
        text += &format!(
            "Found metadata: {{{}{}node.id={}, version=1}}\n\n",
            cluster.unwrap_or_default(),
            directory.unwrap_or_default(),
            owner.node_id
        );
    }
    text += &section("problem", "problems", &problems);
    Ok(StorageInfo {
        text,
        has_problems: !problems.is_empty(),
    })
}

fn read_config(file: &Path, overrides: Vec<String>) -> Result<Arc<ServerConfig>, ExitReason> {
    load(&read_sources(Some(file.to_owned()), overrides)?)
}

/// Returns the directories that the node's roles use.
fn directories(config: &ServerConfig) -> BTreeSet<&PathBuf> {
    let logs = config.log_dirs.iter().filter(|_| config.roles.broker);
    let metadata = config.roles.controller.then_some(&config.metadata_log_dir);
    logs.chain(metadata).collect()
}

/// Reads the node id and cluster id of a directory. A controller that was never formatted has them
/// only in its store.
fn owner(config: &ServerConfig, dir: &Path) -> Result<Option<DirOwner>, ExitReason> {
    let read = |dir: &Path| {
        let owner = DirOwner::read(&OsFiles, dir);
        owner.map_err(|error| ExitReason::Start(with_causes(&error)))
    };
    match read(dir)? {
        None if dir == config.metadata_log_dir => read(&store_directory(config)),
        owner => Ok(owner),
    }
}

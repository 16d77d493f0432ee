//! `ottla clone`: makes copies of a node's directories part of a new cluster
//! (docs/internals/metadata.md#clones).
//!
//! # Invariants (guarantee `unique-node-identity`)
//! * The command contacts no node, and changes nothing unless all checks pass.
//! * The controller's store changes before any `meta.properties`. A node whose directories name two
//!   clusters does not start, and the command can be repeated.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_config::{QuorumConfig, ServerConfig};
use ottla_controller::{Survivor, has_store, set_store_aside};
use ottla_storage::{DirOwner, OsFiles};
use ottla_types::with_causes;

use crate::{
    exit::ExitReason,
    log_dirs::forget_layout,
    members::{Members, store_directory},
    preflight::is_locked,
    recover::{failed, retention_notice, say},
    run::{load, read_sources},
    wiring,
};

const NEXT_STEPS: &str = "\
The node can be started. A new clone first needs this command on all its nodes, with the same cluster.id.";

/// A directory of the node whose `meta.properties` names a cluster.
struct Directory {
    path: PathBuf,
    cluster_id: String,
}

/// What happens to the node's copy of a controller's store.
enum StoreChange {
    /// The node is no controller, or its store is empty or belongs to the clone already.
    Nothing,
    /// The store becomes the clone's metadata.
    Recover(Box<Survivor>),
    /// The store is emptied, and its controller gets the metadata from the first one.
    SetAside,
}

/// Gives the directories of the node that `file` and `overrides` configure the configured `cluster.id`, if
/// `execute` is set. Prints what it does to standard output.
///
/// # Errors
/// The configuration has no new `cluster.id`, a directory is in use or is another node's, or a disk fails.
pub fn clone_node(
    file: Option<PathBuf>,
    overrides: Vec<String>,
    execute: bool,
) -> Result<(), ExitReason> {
    let config = load(&read_sources(file, overrides)?)?;
    let id = config.node_id;
    let Some(cluster_id) = &config.cluster_id else {
        return Err(ExitReason::Config(
            "set cluster.id to the id of the clone: a new one, which is the same on all its nodes"
                .to_owned(),
        ));
    };
    let mut directories = find_directories(&config)?;
    directories.retain(|dir| dir.cluster_id != *cluster_id);
    let originals = BTreeSet::from_iter(directories.iter().map(|dir| dir.cluster_id.as_str()));
    let original = match Vec::from_iter(originals)[..] {
        [original] => original,
        [] => {
            return Err(failed(format!(
                "the directories of node {id} already belong to cluster {cluster_id:?}; nothing was \
                 changed. If that is the original, set cluster.id to a new id. If it is the clone, \
                 start the node"
            )));
        }
        ref several => {
            return Err(failed(format!(
                "the directories of node {id} belong to several clusters, {several:?}; nothing was \
                 changed"
            )));
        }
    };
    let change = plan_store_change(&config, cluster_id)?;
    say(&format!(
        "Node {id} moves from cluster {original:?} to cluster {cluster_id:?}, with these directories:"
    ));
    for dir in &directories {
        say(&format!("  {}", dir.path.display()));
    }
    if !execute {
        say(
            "Dry run. Check that these are the copies, and not the original's. Then use --execute.",
        );
        return Ok(());
    }
    let retention = match &change {
        StoreChange::Recover(survivor) => Some(retention_notice(survivor)),
        StoreChange::Nothing | StoreChange::SetAside => None,
    };
    forget_layout(&config)?;
    change_store(&config, cluster_id, change)?;
    for dir in &directories {
        DirOwner::replace_cluster_id(Arc::new(OsFiles), &dir.path, cluster_id)
            .map_err(|error| failed(with_causes(&error)))?;
    }
    say(NEXT_STEPS);
    if let Some(notice) = retention {
        say(notice);
    }
    Ok(())
}

/// Returns the node's directories that belong to a cluster. Fails if there is none, or if one is in use.
fn find_directories(config: &ServerConfig) -> Result<Vec<Directory>, ExitReason> {
    let store = store_directory(config);
    let mut paths = BTreeSet::new();
    if config.roles.broker {
        paths.extend(config.log_dirs.iter().chain(&config.journal_dir));
    }
    if config.roles.controller {
        paths.extend([&config.metadata_log_dir, &store]);
    }
    let mut found = Vec::new();
    for path in paths {
        let cluster_id = read_cluster_id(config, path)?;
        let path = path.clone();
        found.extend(cluster_id.map(|cluster_id| Directory { path, cluster_id }));
    }
    if found.is_empty() {
        let id = config.node_id;
        return Err(failed(format!(
            "no directory of node {id} belongs to a cluster: copy or mount its volumes first"
        )));
    }
    Ok(found)
}

/// Returns the cluster of a directory, if it has one. Fails if the directory must not be changed.
fn read_cluster_id(config: &ServerConfig, dir: &Path) -> Result<Option<String>, ExitReason> {
    let is_in_use = [".lock", "LOCK"]
        .iter()
        .any(|lock| is_locked(&dir.join(lock)));
    let reason = match DirOwner::read(&OsFiles, dir) {
        _ if is_in_use => "is in use by a running node".to_owned(),
        Ok(Some(owner)) if owner.used_by_kafka => "holds data of Apache Kafka".to_owned(),
        Ok(Some(owner)) if owner.node_id != config.node_id => {
            format!(
                "belongs to node {}, and a clone keeps the node ids",
                owner.node_id
            )
        }
        Ok(owner) => return Ok(owner.and_then(|owner| owner.cluster_id)),
        Err(error) => format!("cannot be used: {}", with_causes(&error)),
    };
    let dir = dir.display();
    Err(failed(format!(
        "directory {dir} {reason}; nothing was changed"
    )))
}

/// Decides what becomes of the store. The voter with the lowest id keeps its metadata, so that the nodes
/// agree without contact.
fn plan_store_change(config: &ServerConfig, cluster_id: &str) -> Result<StoreChange, ExitReason> {
    if !config.roles.controller {
        return Ok(StoreChange::Nothing);
    }
    if let QuorumConfig::BootstrapServers(_) = config.quorum {
        return Err(ExitReason::Config(
            "name the clone's controllers in controller.quorum.voters, instead of \
             controller.quorum.bootstrap.servers"
                .to_owned(),
        ));
    }
    let store = store_directory(config);
    if config
        .quorum
        .voters()
        .iter()
        .any(|voter| voter.id < config.node_id)
    {
        let is_done = read_cluster_id(config, &store)?.as_deref() == Some(cluster_id);
        return Ok(if is_done || !has_store(&store) {
            StoreChange::Nothing
        } else {
            StoreChange::SetAside
        });
    }
    let survivor = Survivor::read(&wiring::controller_config(config)).map_err(failed)?;
    if survivor.image().cluster_id.as_deref() == Some(cluster_id) {
        return Ok(StoreChange::Nothing);
    }
    if config.quorum == QuorumConfig::SingleNode && survivor.voters().len() > 1 {
        // Every node would take itself for the voter with the lowest id.
        return Err(ExitReason::Config(
            "the original has several controllers: name the clone's in controller.quorum.voters"
                .to_owned(),
        ));
    }
    // Under its former id, the recovered store would supersede the voters of that cluster.
    if let Some(former) = former_store(config, &store, cluster_id) {
        return Err(failed(format!(
            "this node has left cluster {cluster_id:?} before; nothing was changed. To undo that, \
             replace {} by {}, and repeat this command",
            store.display(),
            former.display()
        )));
    }
    Ok(StoreChange::Recover(Box::new(survivor)))
}

/// Returns the newest copy of `store` that belongs to this cluster, if an earlier command has made one.
fn former_store(config: &ServerConfig, store: &Path, cluster_id: &str) -> Option<PathBuf> {
    let copies = (1..).map(|number| store.with_extension(format!("backup.{number}")));
    let is_of_cluster =
        |copy: &PathBuf| matches!(read_cluster_id(config, copy), Ok(Some(id)) if id == cluster_id);
    copies
        .take_while(|copy| copy.exists())
        .filter(is_of_cluster)
        .last()
}

fn change_store(
    config: &ServerConfig,
    cluster_id: &str,
    change: StoreChange,
) -> Result<(), ExitReason> {
    let store = store_directory(config);
    let voters = config.quorum.voters().to_vec();
    if let Some(members) = Members::read(&store).filter(|_| !voters.is_empty()) {
        let members = Members { voters, ..members };
        members.write_blocking(&store).map_err(failed)?;
    }
    let (result, copy) = match change {
        StoreChange::Nothing => return Ok(()),
        StoreChange::Recover(survivor) => (
            "has the clone's metadata",
            survivor.recover_as_clone(cluster_id),
        ),
        StoreChange::SetAside => (
            "will get the metadata from the voter with the lowest id",
            set_store_aside(&store),
        ),
    };
    let copy = copy.map_err(failed)?;
    say(&format!(
        "This controller {result}. Its former store is in {}.",
        copy.display()
    ));
    Ok(())
}

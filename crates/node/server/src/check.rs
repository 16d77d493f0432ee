//! `ottla server --check`: the steps of a start that bind nothing and write nothing.

use std::{path::PathBuf, sync::Arc};

use ottla_controller::{OldStore, Survivor};

use crate::{
    exit::ExitReason,
    listen, members,
    peers::Peers,
    preflight::Locks,
    remote::NodeBucket,
    run::{check_directories, load, read_sources},
    security::NodeSecurity,
    wiring,
};

/// Checks a configuration, and the files and directories that it names, as a start does. The node may
/// be running. Of the network it uses only name resolution and the OAuth provider's key set.
///
/// # Errors
/// The error with which a start would fail.
pub fn check_server(file: Option<PathBuf>, overrides: Vec<String>) -> Result<(), ExitReason> {
    let config = load(&read_sources(file, overrides)?)?;
    listen::resolve_hosts(&config)?;
    check_directories(&config, Locks::Ignored)?;
    // A start asks the active controller. Here only a node with both roles has the metadata at hand.
    if config.roles.broker
        && config.roles.controller
        && let Ok(store) = Survivor::read(&wiring::controller_config(&config))
    {
        ottla_broker::check_authorizer(store.image(), &config, false)
            .map_err(|refusal| ExitReason::Fatal(refusal.to_string()))?;
    }
    let store = members::store_directory(&config);
    if let Some(old) = OldStore::read(&store, config.cluster.supported_levels) {
        tracing::warn!(level = %old.image().level(),
            "this version will migrate the cluster's data, which needs an outage and cannot be undone \
             (\"From an older release\" in docs/operations/maintenance.md)");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| ExitReason::Start(format!("start a runtime: {error}")))?;
    runtime.block_on(async {
        let security = NodeSecurity::load(&config).await?;
        Peers::new(&config, Arc::new(security))?;
        NodeBucket::new(&config).map(drop)
    })
}

//! `ottla server --check`: the steps of a start that bind nothing and write nothing.

use std::{path::PathBuf, sync::Arc};

use ottla_controller::Survivor;

use crate::{
    exit::ExitReason,
    listen,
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

//! Keeps a dedicated controller that has lost its security settings from accepting everyone's changes
//! to a secured cluster (guarantee `access-control`).
//!
//! The evidence is what the brokers have published in the controller's own store.

use ottla_config::ServerConfig;
use ottla_controller::Survivor;
use ottla_metadata::{Image, SecurityProtocol};

use crate::{exit::ExitReason, wiring};

const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// Checks the metadata in the controller's store, if it has one that can be read. Writes nothing, and
/// blocks.
pub(crate) fn check(config: &ServerConfig) -> Result<(), ExitReason> {
    if config.roles.broker || config.authorizer.is_some() {
        return Ok(());
    }
    let Ok(store) = Survivor::read(&wiring::controller_config(config)) else {
        return Ok(());
    };
    ottla_broker::check_authorizer(store.image(), config, false)
        .map_err(|refusal| ExitReason::Config(refusal.to_string()))?;
    let (name, protocol) = &config.listeners.controller;
    let is_open_by_default = !protocol.uses_tls()
        && !protocol.uses_sasl()
        && !config.statics().is_configured(PROTOCOL_MAP);
    if is_open_by_default && are_brokers_secured(store.image()) {
        return Err(ExitReason::Config(format!(
            "all listeners of the brokers have TLS or SASL, but the configuration has no \
             {PROTOCOL_MAP}, so this controller would need no login. Restore the node's \
             configuration. To accept changes without a login, set {PROTOCOL_MAP}={name}:PLAINTEXT"
        )));
    }
    Ok(())
}

fn are_brokers_secured(image: &Image) -> bool {
    let brokers = image.brokers.values();
    let mut endpoints = brokers.flat_map(|broker| &broker.endpoints).peekable();
    endpoints.peek().is_some() && endpoints.all(|end| end.security != SecurityProtocol::Plaintext)
}

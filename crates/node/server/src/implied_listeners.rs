//! Keeps a broker that was served with TLS or SASL from serving its data on the default listener,
//! which has neither (guarantee `access-control`).
//!
//! The evidence is the broker's last registration in the metadata, which has the protocol of each
//! advertised listener. The next registration replaces it, so the check comes before that.

use std::time::Duration;

use tracing::{debug, info};

use ottla_broker::BrokerConfig;
use ottla_config::ServerConfig;
use ottla_controller::Survivor;
use ottla_metadata::{Image, Record, SecurityProtocol};
use ottla_rpc::{
    Connector,
    controller::{SubscribeRequest, controller_client::ControllerClient},
};

use crate::{exit::ExitReason, wiring};

const RETRY: Duration = Duration::from_millis(25);
/// The minimum timeout for a controller's response.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks the metadata in the node's own controller store, if it has one that can be read. Writes
/// nothing, and blocks.
pub(crate) fn check_own_store(config: &ServerConfig) -> Result<(), ExitReason> {
    if !is_open_by_default(config) || !config.roles.controller {
        return Ok(());
    }
    let store = Survivor::read(&wiring::controller_config(config));
    store.map_or(Ok(()), |store| check(config, store.image()))
}

/// Checks the metadata of the active controller, and waits until there is one.
pub(crate) async fn check_controllers(config: &BrokerConfig) -> Result<(), ExitReason> {
    if !is_open_by_default(&config.server) {
        return Ok(());
    }
    info!(
        "waiting for the active controller, to compare the listeners with those of the last start"
    );
    let connector = &config.connectors.controller;
    let attempts = config.controllers.iter().map(|(_, address)| {
        Box::pin(async move {
            loop {
                if let Some(image) = fetch_image(connector, address).await {
                    return image;
                }
                debug!(%address, "controller has not sent its metadata");
                tokio::time::sleep(RETRY).await;
            }
        })
    });
    let (image, _, _) = futures::future::select_all(attempts).await;
    check(&config.server, &image)
}

fn is_open_by_default(config: &ServerConfig) -> bool {
    let mut clients = config.listeners.clients.iter();
    config.listeners.are_implied
        && clients.any(|listener| !listener.protocol.uses_tls() && !listener.protocol.uses_sasl())
}

fn check(config: &ServerConfig, image: &Image) -> Result<(), ExitReason> {
    let Some(last) = image.broker(config.node_id) else {
        return Ok(());
    };
    let mut endpoints = last.endpoints.iter();
    let evidence = match endpoints.find(|end| end.security != SecurityProtocol::Plaintext) {
        Some(secured) => format!(
            "was served with TLS or SASL, on listener {}",
            secured.listener
        ),
        // A clone has forgotten the listeners of the original.
        None if last.endpoints.is_empty()
            && !(image.scram.users.is_empty() && image.acls.is_empty()) =>
        {
            "belongs to a cluster with users or ACLs".to_owned()
        }
        None => return Ok(()),
    };
    Err(ExitReason::Config(format!(
        "{} {evidence}, but the configuration has no `listeners`, and the default listener needs no \
         login. Restore the node's configuration. To serve the data without a login, set \
         listeners=PLAINTEXT://HOST:9092",
        config.log_dir.display()
    )))
}

/// Returns the current metadata, or `None` unless the controller at `address` is the active one.
async fn fetch_image(connector: &Connector, address: &str) -> Option<Image> {
    let channel = connector.connect(address, |endpoint| endpoint).await.ok()?;
    let mut client = ControllerClient::new(channel).max_decoding_message_size(usize::MAX);
    let call = client.subscribe(SubscribeRequest::default());
    let response = connector.response(address, ATTEMPT_TIMEOUT, call).await;
    let mut updates = response.ok()?.ok()?.into_inner();
    let mut image = Image::default();
    loop {
        let update = updates.message().await.ok()??;
        if let Some(bytes) = &update.image {
            image = Image::decode_from_controller(bytes).ok()?;
        }
        if !update.records.is_empty() {
            image.fold(update.index, &Record::decode_all(&update.records).ok()?);
        }
        if update.index >= update.applied_index {
            return Some(image);
        }
    }
}

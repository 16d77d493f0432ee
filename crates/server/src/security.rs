//! Loads the TLS and SASL configuration of a node before any of its roles starts.

use std::{collections::BTreeMap, sync::Arc};

use ottla_config::ServerConfig;
use ottla_security::{
    ClientSecurity, ListenerSecurity, Properties, SecurityProtocol, SettingError, scram,
};
use ottla_types::ScramUser;
use tracing::warn;

use crate::exit::ExitReason;

/// The security of a node's listeners and of its connections to other nodes.
#[derive(Default)]
pub(crate) struct NodeSecurity {
    listeners: BTreeMap<String, Arc<ListenerSecurity>>,
    /// Settings for connecting to brokers.
    pub(crate) inter_broker: ClientSecurity,
    /// Settings for connecting to controllers.
    pub(crate) controller: ClientSecurity,
    /// `ottla.scram.initial.users`.
    pub(crate) initial_users: BTreeMap<String, ScramUser>,
}

impl NodeSecurity {
    /// Reads all stores, JAAS files and token keys, and logs warnings about risky settings.
    pub(crate) async fn load(config: &ServerConfig) -> Result<NodeSecurity, SettingError> {
        let (properties, listeners) = (config.security_properties(), &config.listeners);
        let mut node = NodeSecurity {
            initial_users: scram::initial_users(&properties)?,
            ..NodeSecurity::default()
        };
        for listener in listeners.clients.iter().chain(&listeners.controllers) {
            let security = ListenerSecurity::new(&properties, &listener.name, listener.protocol)?;
            security.load_keys().await?;
            for reason in security.warnings() {
                warn!(
                    listener = listener.name,
                    reason, "insecure listener setting"
                );
            }
            node.listeners
                .insert(listener.name.clone(), Arc::new(security));
        }
        let (name, protocol) = &listeners.controller;
        node.controller = node.client(
            &properties,
            name,
            *protocol,
            "sasl.mechanism.controller.protocol",
        )?;
        if let Some(name) = &listeners.inter_broker {
            let protocol = node.listener(name).protocol();
            node.inter_broker = node.client(
                &properties,
                name,
                protocol,
                "sasl.mechanism.inter.broker.protocol",
            )?;
        }
        node.warn_of_anonymous_peers(config);
        Ok(node)
    }

    /// Returns the security of one of the node's configured listeners.
    pub(crate) fn listener(&self, name: &str) -> Arc<ListenerSecurity> {
        Arc::clone(&self.listeners[name])
    }

    /// Returns the name and certificate expiry, in Unix seconds, of each TLS listener.
    pub(crate) fn certificate_expiries(&self) -> Vec<(String, i64)> {
        self.listeners
            .iter()
            .filter_map(|(name, listener)| Some((name.clone(), listener.certificate_expiry()?)))
            .collect()
    }

    /// Keeps the certificates and token keys of all listeners current until it is dropped.
    pub(crate) async fn maintain(self: Arc<Self>) {
        futures::future::join_all(self.listeners.values().map(|listener| listener.maintain()))
            .await;
    }

    fn client(
        &self,
        properties: &Properties,
        name: &str,
        protocol: SecurityProtocol,
        mechanism_key: &str,
    ) -> Result<ClientSecurity, SettingError> {
        let client = ClientSecurity::for_listener(properties, name, protocol, mechanism_key)?;
        if let Some(mechanism) = client.sasl().map(|sasl| sasl.mechanism())
            && let Some(server) = self
                .listeners
                .get(name)
                .and_then(|listener| listener.sasl())
            && !server.mechanisms().any(|enabled| enabled == mechanism)
        {
            return Err(SettingError {
                key: mechanism_key.to_owned(),
                reason: format!("{mechanism} is not in sasl.enabled.mechanisms of listener {name}"),
            });
        }
        Ok(client)
    }

    /// Warns if a node that uses security accepts unauthenticated connections from other nodes.
    fn warn_of_anonymous_peers(&self, config: &ServerConfig) {
        if self
            .listeners
            .values()
            .all(|listener| listener.protocol() == SecurityProtocol::Plaintext)
        {
            return;
        }
        let controllers = config
            .listeners
            .controllers
            .iter()
            .map(|listener| &listener.name);
        for listener in controllers.chain(&config.listeners.inter_broker) {
            if self.listener(listener).allows_anonymous() {
                warn!(
                    listener,
                    "inter-node listener does not authenticate its peers; restrict access to its port"
                );
            }
        }
    }
}

impl From<SettingError> for ExitReason {
    fn from(error: SettingError) -> ExitReason {
        ExitReason::Config(error.to_string())
    }
}

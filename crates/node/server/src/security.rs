//! Loads the TLS and SASL configuration of a node before any of its roles starts (guarantee
//! `access-control`).

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use ottla_config::{QuorumConfig, ServerConfig};
use ottla_security::{
    ClientSecurity, ListenerSecurity, Properties, SecurityProtocol, SettingError, scram,
};
use ottla_types::ScramUser;
use tracing::warn;

use crate::exit::ExitReason;

pub(crate) const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// The security of a node's listeners and of its connections to other nodes.
#[derive(Default)]
pub(crate) struct NodeSecurity {
    pub(crate) listeners: BTreeMap<String, Arc<ListenerSecurity>>,
    pub(crate) inter_broker: ClientSecurity,
    pub(crate) controller: ClientSecurity,
    /// `ottla.scram.initial.users`.
    pub(crate) initial_users: BTreeMap<String, ScramUser>,
}

impl NodeSecurity {
    /// Reads all stores, JAAS files and token keys, and logs warnings about risky settings.
    pub(crate) async fn load(config: &ServerConfig) -> Result<NodeSecurity, SettingError> {
        let properties = config.security_properties();
        let listeners = &config.listeners;
        let mut node = NodeSecurity {
            initial_users: scram::initial_users(&properties)?,
            ..NodeSecurity::default()
        };
        let bound = listeners.clients.iter().chain(&listeners.controllers);
        let protocols: BTreeMap<_, _> = bound
            .map(|listener| (listener.name.clone(), listener.protocol))
            .chain(listeners.http_security.clone())
            .collect();
        for (listener, protocol) in protocols {
            let security = ListenerSecurity::new(&properties, &listener, protocol)?;
            security.load_keys().await?;
            for reason in security.warnings() {
                warn!(listener, reason, "insecure listener setting");
            }
            node.listeners.insert(listener, Arc::new(security));
        }
        if let Some((listener, SecurityProtocol::SaslPlaintext)) = &listeners.http_security {
            warn!(
                listener,
                "http without tls exposes passwords to the network"
            );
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
        node.check_own_principals(config, &properties)?;
        node.warn_of_anonymous_peers(config);
        node.try_stores_first(config).await;
        Ok(node)
    }

    /// Makes the node test changed TLS stores before it uses them for connections between nodes, so
    /// that a bad certificate cannot disconnect it from its peers.
    async fn try_stores_first(&self, config: &ServerConfig) {
        if config.quorum == QuorumConfig::SingleNode {
            return;
        }
        let listeners = &config.listeners;
        let advertised = |name: &String| {
            let mut bound = listeners.clients.iter().chain(&listeners.controllers);
            let (host, _) = bound
                .find(|listener| listener.name == *name)?
                .advertised
                .as_ref()?;
            Some(host.clone())
        };
        let (controller, _) = &listeners.controller;
        let broker_host = listeners.inter_broker.as_ref().and_then(advertised);
        let own_voter = config
            .quorum
            .voters()
            .iter()
            .find(|voter| voter.id == config.node_id);
        let controller_host = own_voter
            .map(|voter| voter.host.clone())
            .or(advertised(controller))
            .or(broker_host.clone());
        for (name, client, host) in [
            (Some(controller), &self.controller, controller_host),
            (
                listeners.inter_broker.as_ref(),
                &self.inter_broker,
                broker_host,
            ),
        ] {
            let host = host.unwrap_or_else(crate::hostname::hostname);
            client.try_stores_first(&host).await;
            if let Some(listener) = name.and_then(|name| self.listeners.get(name)) {
                listener.try_stores_first(&host).await;
            }
        }
    }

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
        let listeners = self.listeners.values().map(|listener| listener.maintain());
        // Refresh the clients' tokens in advance too: a broker that had to wait for a token while
        // it reconnects to the controller could be fenced.
        tokio::join!(
            join_all(listeners),
            self.controller.maintain(),
            self.inter_broker.maintain()
        );
    }

    /// Applies changed TLS settings to all listeners and to the connections to other nodes.
    pub(crate) async fn reconfigure_tls(&self, properties: &Properties) {
        for listener in self.listeners.values() {
            listener.reconfigure_tls(properties).await;
        }
        self.inter_broker.reconfigure_tls(properties).await;
        self.controller.reconfigure_tls(properties).await;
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

    /// Rejects a configuration in which the nodes rely on `allow.everyone.if.no.acl.found` for
    /// CLUSTER_ACTION. Kafka allows that, but an Ottla node would start and then reach no other
    /// node.
    fn check_own_principals(
        &self,
        config: &ServerConfig,
        properties: &Properties,
    ) -> Result<(), SettingError> {
        let Some(authorizer) = config
            .authorizer
            .as_ref()
            .filter(|authorizer| authorizer.allow_if_no_acl)
        else {
            return Ok(());
        };
        let listeners = &config.listeners;
        let is_single = config.quorum == QuorumConfig::SingleNode;
        let controller = (!has_private_controller(config)).then_some(&listeners.controller.0);
        let inter_broker = listeners.inter_broker.as_ref().filter(|_| !is_single);
        for (name, client) in [
            (controller, &self.controller),
            (inter_broker, &self.inter_broker),
        ] {
            if let Some(listener) = name.and_then(|name| self.listeners.get(name))
                && let Some(principal) = listener.own_principal(properties, client)
                && !authorizer.is_super_user(principal.as_str())
            {
                return Err(SettingError {
                    key: "super.users".to_owned(),
                    reason: format!(
                        "must list {principal} on every node. This node has that principal on \
                         listener {}, and allow.everyone.if.no.acl.found does not grant the \
                         CLUSTER_ACTION that it needs. Every client with that principal will be a \
                         super user too, so give the nodes a login of their own",
                        listener.name()
                    ),
                });
            }
        }
        Ok(())
    }

    /// Warns of listeners on which anyone can act as a node, except in local development setups.
    fn warn_of_anonymous_peers(&self, config: &ServerConfig) {
        let listeners = &config.listeners;
        let controllers = listeners
            .controllers
            .iter()
            .filter(|_| !has_private_controller(config));
        let inter_broker = listeners
            .clients
            .iter()
            .filter(|listener| Some(&listener.name) == listeners.inter_broker.as_ref());
        for listener in controllers.chain(inter_broker) {
            let is_local = config.quorum == QuorumConfig::SingleNode
                || matches!(listener.host.as_str(), "127.0.0.1" | "::1" | "localhost");
            if self.listener(&listener.name).allows_anonymous() && (is_secured(config) || !is_local)
            {
                warn!(
                    listener = listener.name,
                    protocol = listener.protocol.name(),
                    "inter-node listener does not authenticate its peers; restrict access to its port"
                );
            }
        }
    }
}

/// Returns whether the node has an authorizer or any listener with TLS or SASL.
pub(crate) fn is_secured(config: &ServerConfig) -> bool {
    let mut listeners = config
        .listeners
        .clients
        .iter()
        .chain(&config.listeners.controllers);
    config.authorizer.is_some()
        || listeners.any(|listener| listener.protocol != SecurityProtocol::Plaintext)
}

/// Returns whether the endpoints that need no login must not name topics, groups or users.
pub(crate) fn hides_names(config: &ServerConfig) -> bool {
    let http = config.listeners.http_security.as_ref();
    is_secured(config) || http.is_some_and(|(_, protocol)| *protocol != SecurityProtocol::Plaintext)
}

/// Returns whether this is a secured single node whose controller listener is implicit. Only its
/// own broker may use that listener, because otherwise any local process could bypass the ACLs.
pub(crate) fn has_private_controller(config: &ServerConfig) -> bool {
    config.quorum == QuorumConfig::SingleNode
        && is_secured(config)
        && config
            .listeners
            .controllers
            .iter()
            .all(|listener| listener.port == 0)
}

impl From<SettingError> for ExitReason {
    fn from(error: SettingError) -> ExitReason {
        ExitReason::Config(error.to_string())
    }
}

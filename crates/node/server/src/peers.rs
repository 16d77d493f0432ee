//! Builds the gates and connectors through which a node exchanges gRPC with other nodes.

use std::{io, sync::Arc};

use ottla_broker::Connectors;
use ottla_config::ServerConfig;
use ottla_controller::ControllerListener;
use ottla_rpc::{Connector, Gate};
use ottla_security::{
    ClientSecurity, ListenerSecurity, SecurityProtocol, SettingError, scram::random_text,
};

use crate::{
    access::Access,
    listen::Bound,
    security::{NodeSecurity, SCRAM_MODULE, has_private_controller},
};

/// The security of a node's gRPC connections in both directions.
pub(crate) struct Peers {
    security: Arc<NodeSecurity>,
    connections_max: usize,
    /// The gate of a single node's implicit controller listener, if the node is secured.
    private: Option<Gate>,
    pub(crate) connectors: Connectors,
    pub(crate) broker: Arc<Access>,
    pub(crate) controller: Arc<Access>,
}

impl Peers {
    pub(crate) fn new(
        config: &ServerConfig,
        security: Arc<NodeSecurity>,
    ) -> Result<Peers, SettingError> {
        let connections_max = config.network.peer_connections_max;
        let (private, controller) = if has_private_controller(config) {
            let (server, client) = private_login(&config.listeners.controller.0)?;
            (
                Some(Gate::new(Arc::new(server), None, connections_max)),
                client,
            )
        } else {
            (None, security.controller.clone())
        };
        let properties = config.security_properties();
        let listeners = &config.listeners;
        let plaintext = Connector::of_node(security.listeners.values().cloned().collect());
        let others = listeners
            .clients
            .iter()
            .filter(|listener| Some(&listener.name) != listeners.inter_broker.as_ref());
        // Skip listeners for which this node has no credentials: they are meant only for clients.
        let others = others.filter_map(|listener| {
            let key = "sasl.mechanism.inter.broker.protocol";
            let client =
                ClientSecurity::for_listener(&properties, &listener.name, listener.protocol, key);
            Some((listener.name.clone(), plaintext.with_security(client.ok()?)))
        });
        Ok(Peers {
            connectors: Connectors {
                controller: plaintext.with_security(controller),
                inter_broker: plaintext.with_security(security.inter_broker.clone()),
                others: others.collect(),
            },
            broker: Access::new(config.authorizer.clone()),
            controller: Access::new(config.authorizer.clone()),
            security,
            connections_max,
            private,
        })
    }

    /// Returns whether only this node's own broker may use the controller listener.
    pub(crate) fn has_private_controller(&self) -> bool {
        self.private.is_some()
    }

    /// Returns the gate for gRPC on the inter-broker listener `name`.
    pub(crate) fn broker_gate(&self, name: &str) -> Gate {
        Gate::new(
            self.security.listener(name),
            Some(self.broker.clone()),
            self.connections_max,
        )
    }

    /// Pairs copies of the controller's sockets with their gates. `access` is `None` while the
    /// voters are being discovered, when the listeners reveal only the node id.
    pub(crate) fn controller_listeners(
        &self,
        bound: &[Bound],
        access: Option<&Arc<Access>>,
    ) -> io::Result<Vec<ControllerListener>> {
        let listeners = bound.iter().map(|Bound { name, socket, .. }| {
            let access = access.map(|access| Arc::clone(access) as _);
            let gate = Gate::new(self.security.listener(name), access, self.connections_max);
            Ok(ControllerListener {
                socket: socket.try_clone()?,
                gate: self.private.clone().unwrap_or(gate),
            })
        });
        listeners.collect()
    }
}

/// Returns the security settings of a listener and of the only client that it accepts, which share
/// a random password.
fn private_login(name: &str) -> Result<(ListenerSecurity, ClientSecurity), SettingError> {
    let protocol = SecurityProtocol::SaslPlaintext;
    let password = random_text();
    let user = format!("SCRAM-SHA-256=[name=node,password={password}]");
    // Give the listener its own JAAS entry, so that it does not use the node's JAAS file.
    let jaas = format!("{SCRAM_MODULE} required username=\"node\" password=\"{password}\";");
    let properties = [
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("ottla.scram.initial.users", &user),
        (
            &format!(
                "listener.name.{}.scram-sha-256.sasl.jaas.config",
                name.to_ascii_lowercase()
            ),
            &jaas,
        ),
    ];
    let properties = properties.into_iter().collect();
    Ok((
        ListenerSecurity::new(&properties, name, protocol)?,
        ClientSecurity::for_listener(&properties, name, protocol, "sasl.enabled.mechanisms")?,
    ))
}

//! Kafka's protocol on a controller's listener, for `--bootstrap-controller` (KIP-919).
//!
//! Tools need it most while no broker is available. A controller runs the same gateway as a broker,
//! with only the APIs whose handlers need no broker. It proposes commands over gRPC as a broker
//! does, so no controller returns NOT_CONTROLLER. It accepts clients only while it gets updates
//! from a Raft leader, so that a removed controller authorizes nothing with outdated ACLs.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use ottla_broker::UnregisteredClient;
use ottla_security::{ListenerSecurity, Principal, Stream};
use ottla_wire::Api;

use super::{Gateway, acceptor::Acceptor};
use crate::{Administration, GatewayConfig, context::Role};

/// The APIs whose handlers need no broker. Java's admin client sends no others to a controller.
pub(super) const APIS: [Api; 22] = [
    Api::SaslHandshake,
    Api::SaslAuthenticate,
    Api::ApiVersions,
    Api::DescribeAcls,
    Api::CreateAcls,
    Api::DeleteAcls,
    Api::DescribeConfigs,
    Api::AlterConfigs,
    Api::IncrementalAlterConfigs,
    Api::ElectLeaders,
    Api::AlterPartitionReassignments,
    Api::ListPartitionReassignments,
    Api::DescribeClientQuotas,
    Api::AlterClientQuotas,
    Api::DescribeUserScramCredentials,
    Api::DescribeQuorum,
    Api::UpdateFeatures,
    Api::DescribeCluster,
    Api::UnregisterBroker,
    Api::UnregisterController,
    Api::AddRaftVoter,
    Api::RemoveRaftVoter,
];
/// A controller's connection limits are low, because on a combined node they add to the broker's.
pub(super) const CONNECTIONS_MAX: usize = 32;
pub(super) const LOGINS_MAX: usize = 256;
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Serves Kafka's administrative APIs on connections that a controller's listener has accepted
/// (KIP-919). Its limits on connections and request size are lower than a broker's.
pub struct ControllerGateway {
    gateway: Gateway,
    security: Arc<ListenerSecurity>,
    /// Shared by the open connections, so its reference count shows whether there are any.
    acceptor: Option<Arc<Acceptor>>,
}

impl ControllerGateway {
    pub fn start(
        controller_client: Arc<UnregisteredClient>,
        admin: Box<dyn Administration>,
        mut config: GatewayConfig,
        security: Arc<ListenerSecurity>,
    ) -> ControllerGateway {
        let network = &mut Arc::make_mut(&mut config.server).network;
        network.socket_request_max_bytes = network.socket_request_max_bytes.min(REQUEST_BYTES_MAX);
        network.queued_max_request_bytes = Some(8 * REQUEST_BYTES_MAX);
        network.connection_limits.max_connections = CONNECTIONS_MAX;
        let role = Role::Controller(controller_client);
        let name = security.name().to_owned();
        ControllerGateway {
            gateway: Gateway::new(role, admin, config, vec![name], CancellationToken::new()),
            security,
            acceptor: None,
        }
    }

    /// Serves a connection after its TLS handshake, if any. The controller client's metadata must
    /// have caught up, or ACLs could be missing.
    pub fn serve(&mut self, stream: Stream, principal: Principal) {
        let acceptor = self.acceptor.get_or_insert_with(|| {
            Acceptor::new(
                &self.gateway.shared,
                &self.gateway.tasks.token().child_token(),
                self.security.name().to_owned(),
                Arc::clone(&self.security),
                None,
                Arc::default(),
            )
        });
        acceptor.adopt(stream, principal);
    }

    pub fn has_connections(&self) -> bool {
        self.acceptor
            .as_ref()
            .is_some_and(|acceptor| Arc::strong_count(acceptor) > 1)
    }

    /// Closes the open connections, once they have responded to the requests that they have read.
    pub fn disconnect(&mut self) {
        if let Some(acceptor) = self.acceptor.take() {
            acceptor.shutdown.cancel();
        }
    }

    /// See [`Gateway::stop`].
    pub async fn stop(self) {
        self.gateway.stop().await;
    }
}

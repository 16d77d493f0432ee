//! Serves Kafka's administrative APIs on the first controller listener (KIP-919).

use std::sync::Arc;

use tokio::sync::mpsc;
use tracing::warn;

use ottla_admin::Loggers;
use ottla_broker::ControllerLink;
use ottla_controller::ControllerHandle;
use ottla_gateway::{ControllerGateway, GatewayConfig};
use ottla_security::{Principal, Stream};

use super::Node;
use crate::wiring;

/// Connections between the gate and the gateway. Further ones are closed.
pub(super) const QUEUED_MAX: usize = 16;

impl Node {
    pub(super) fn serve_kafka_on_controller(
        &self,
        controller: ControllerHandle,
        mut accepted: mpsc::Receiver<(Stream, Principal)>,
        loggers: Arc<dyn Loggers>,
    ) {
        let (server, connector) = (&self.config, self.peers.connectors.controller.clone());
        let link = Arc::new(ControllerLink::new(
            server.node_id,
            wiring::controllers(server),
            connector,
        ));
        let gateway = ControllerGateway::start(
            Arc::clone(&link),
            Box::new(self.state.admin(loggers)),
            GatewayConfig::new(Arc::clone(server)),
            self.state.security.listener(&server.listeners.controller.0),
        );
        let (access, shutdown) = (Arc::clone(&self.peers.controller), self.shutdown.clone());
        self.tasks.spawn(async move {
            let (mut changes, mut has_warned) = (controller.image_changes(), false);
            loop {
                // The metadata is copied only while a tool is connected.
                let connection = tokio::select! {
                    () = shutdown.cancelled() => break,
                    Some(connection) = accepted.recv() => Some(connection),
                    Ok(()) = changes.changed(), if gateway.has_connections() => None,
                };
                if !access.is_loaded() {
                    // The ACLs may be incomplete. The client connects again.
                    if connection.is_some() && !std::mem::replace(&mut has_warned, true) {
                        warn!("kafka clients are refused until this controller has caught up with a quorum");
                    }
                    continue;
                }
                let published = link.metadata.load().index;
                let newer = controller.with_image(|it| (it.index != published).then(|| it.clone()));
                link.metadata.publish(newer, drop);
                if let Some((stream, principal)) = connection {
                    gateway.serve(stream, principal);
                }
            }
            gateway.stop().await;
        });
    }
}

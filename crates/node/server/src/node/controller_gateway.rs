//! Serves Kafka's administrative APIs on the first controller listener (KIP-919).
//!
//! # Invariant
//! A controller serves Kafka clients only while a quorum leader updates it. A removed controller
//! could still forward commands, which it would authorize with outdated users and ACLs.

use std::{sync::Arc, time::Duration};

use tokio::{sync::mpsc, time::sleep};
use tracing::warn;

use ottla_admin::Loggers;
use ottla_broker::UnregisteredClient;
use ottla_controller::ControllerHandle;
use ottla_gateway::ControllerGateway;
use ottla_security::{Principal, Stream};
use ottla_tasks::Task;

use super::Node;
use crate::wiring;

/// The maximum number of accepted connections that wait for the controller's gateway. Further
/// connections are closed.
pub(super) const QUEUED_MAX: usize = 16;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Node {
    pub(super) fn serve_kafka_on_controller(
        &self,
        controller: ControllerHandle,
        mut accepted: mpsc::Receiver<(Stream, Principal)>,
        loggers: Arc<dyn Loggers>,
    ) {
        let server = &self.config;
        let connector = self.peers.connectors.controller.clone();
        let controller_client = Arc::new(UnregisteredClient::new(
            server.node_id,
            wiring::controllers(server),
            connector,
        ));
        let mut gateway = ControllerGateway::start(
            Arc::clone(&controller_client),
            Box::new(self.state.admin(loggers)),
            self.gateway_config(),
            self.state.security.listener(&server.listeners.controller.0),
        );
        let shutdown = self.tasks.token().clone();
        let serving = async move {
            let mut changes = controller.image_changes();
            let mut has_warned = false;
            loop {
                // The metadata is copied only while a tool is connected.
                let connection = tokio::select! {
                    () = shutdown.cancelled() => break,
                    Some(connection) = accepted.recv() => Some(connection),
                    Ok(()) = changes.changed(), if gateway.has_connections() => None,
                    () = sleep(CHECK_INTERVAL), if gateway.has_connections() => None,
                };
                if !controller.is_current() || controller.cluster_id().is_none() {
                    gateway.disconnect();
                    if connection.is_some() && !std::mem::replace(&mut has_warned, true) {
                        warn!(
                            "kafka clients are refused while this controller does not follow a quorum leader"
                        );
                    }
                    continue;
                }
                has_warned = false;
                let published = controller_client.metadata.load().index;
                let newer = controller
                    .with_image(|image| (image.index != published).then(|| image.clone()));
                controller_client.metadata.publish(newer, drop);
                if let Some((stream, principal)) = connection {
                    gateway.serve(stream, principal);
                }
            }
            gateway.stop().await;
        };
        self.tasks
            .spawn(Task::vital("controller_gateway", serving).stops_itself());
    }
}

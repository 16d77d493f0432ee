//! Starts the schema registry and its listener.

use std::sync::Arc;

use ottla_broker::BrokerHandle;
use ottla_registry::Registry;
use ottla_tasks::Task;
use socket2::SockRef;
use tokio::{net::TcpListener, time::Instant};

use super::{Node, format_address};
use crate::{
    exit::ExitReason,
    http,
    http_auth::HttpAuth,
    registry::{self, BrokerHost},
};

const CONNECTIONS_MAX: usize = 1024;

impl Node {
    /// Starts the registry's store. Every broker has one, because any topic may validate schemas.
    pub(super) fn start_registry(&self, broker: BrokerHandle) -> Option<Registry> {
        let topic = self.config.statics().value("ottla.schema.registry.topic");
        let (topic, client) = topic.zip(self.client.clone())?;
        let host = BrokerHost {
            broker,
            config: Arc::clone(&self.config),
            started: Instant::now(),
        };
        let (registry, task) = Registry::new(topic, client, Arc::new(host));
        self.services.spawn(task);
        Some(registry)
    }

    /// Starts listening on the registry's bound socket. Until now it refused connections, so
    /// clients tried another node.
    pub(super) fn serve_registry(
        &self,
        socket: std::net::TcpListener,
        auth: Arc<HttpAuth>,
    ) -> Result<(), ExitReason> {
        let role = self.state.broker_role.get();
        let Some(registry) = role.and_then(|role| role.registry.clone()) else {
            return Ok(());
        };
        // Connections inherit SO_REUSEADDR. Without it, they block the port after a restart.
        let raw = SockRef::from(&socket);
        let backlog = self.config.network.socket_listen_backlog_size;
        let listening = raw
            .set_reuse_address(true)
            .and_then(|()| raw.listen(backlog));
        let listener = listening
            .and_then(|()| TcpListener::from_std(socket))
            .map_err(|error| {
                ExitReason::Start(format!("ottla.schema.registry.listener: {error}"))
            })?;
        tracing::info!(address = %format_address(listener.local_addr()), "serving the schema registry");
        let connections = http::Connections::new("registry_connections", CONNECTIONS_MAX);
        let serving = http::serve(
            listener,
            Arc::clone(&auth.listener),
            registry::router(registry, auth),
            Arc::clone(&connections),
            self.services.tracker().clone(),
            self.services.token().clone(),
        );
        self.services
            .spawn(Task::vital("registry_listener", serving).stops_itself());
        self.state.report(move || vec![connections.lock().usage()]);
        Ok(())
    }
}

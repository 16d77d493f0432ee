//! Starts the HTTP port.

use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use tokio::{net::TcpListener, runtime::Handle};

use ottla_tasks::Task;

use super::{Node, format_address};
use crate::{
    exit::ExitReason,
    http::{self, Connections},
    http_auth::{self, HttpAuth},
    metrics::Pages,
    routes,
};

impl Node {
    pub(super) fn start_http(
        &self,
        socket: std::net::TcpListener,
        auth: Arc<HttpAuth>,
        control: &Handle,
    ) -> Result<(), ExitReason> {
        let is_loopback = socket
            .local_addr()
            .is_ok_and(|address| address.ip().is_loopback());
        let address = format_address(socket.local_addr());
        let _runtime = control.enter();
        let listener = TcpListener::from_std(socket)
            .map_err(|error| ExitReason::Start(format!("http.listener: {error}")))?;
        tracing::info!(%address, "listening for http");
        let check = from_fn_with_state(Arc::clone(&auth), http_auth::check);
        let pages = Pages::new();
        let mut router = routes::router(self.state.clone(), pages.clone()).layer(check);
        if self.config.console.enable {
            router = router.fallback_service(self.console(Arc::clone(&auth), is_loopback));
        }
        let connections = Connections::new("http_connections", http::CONNECTIONS_MAX);
        let serve = http::serve(
            listener,
            Arc::clone(&auth.listener),
            router,
            Arc::clone(&connections),
            self.tasks.tracker().clone(),
            self.tasks.token().clone(),
        );
        self.state
            .report(move || vec![connections.lock().usage(), pages.0.usage()]);
        let task = Task::vital("http_listener", serve).stops_itself();
        self.tasks.spawn_on(task, control);
        Ok(())
    }
}

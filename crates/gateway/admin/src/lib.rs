//! The administrative APIs of a broker: topics, configs, ACLs, users, groups and the cluster.
//!
//! Start at the route tables: `routes.rs` has Kafka's APIs, and `service.rs` has Ottla's own. The
//! gateway handles connections, logins and quotas, and calls a handler with the decoded request.
//! Nothing here is on the data path.

mod acls;
mod audit;
mod change_summary;
mod clients;
mod cluster;
mod configs;
mod controller_call;
mod denied;
mod groups;
mod loggers;
mod outbound;
mod routes;
mod service;
mod state;
mod topics;
mod transactions;
mod users;

use futures::future::BoxFuture;

use ottla_broker::BrokerHandle;
use ottla_gateway::{Administration, GatewayConfig, RequestContext, Route};
use ottla_wire::messages::{CreateTopicsRequest, CreateTopicsResponse};

pub use loggers::{InvalidLogLevel, LogLevel, LogLevelError, Loggers, ROOT_LOGGER};
pub use state::Admin;

impl Administration for Admin {
    fn routes(&self) -> Vec<&'static Route> {
        routes::ROUTES.iter().chain(service::OPERATIONS).collect()
    }

    fn prepare<'a>(
        &'a self,
        broker: &'a BrokerHandle,
        config: &'a GatewayConfig,
    ) -> BoxFuture<'a, ()> {
        Box::pin(users::initial_users::store(self, broker, &config.server))
    }

    fn create_topics<'a>(
        &self,
        cx: &'a RequestContext,
        request: CreateTopicsRequest,
    ) -> BoxFuture<'a, CreateTopicsResponse> {
        Box::pin(topics::create_topics::handle(cx, request))
    }

    fn auto_create(&self, cx: &RequestContext, name: &str) -> Option<BoxFuture<'static, ()>> {
        topics::auto_create::start(cx, name)
    }
}

//! The pages that show and administer the cluster.
//!
//! Lists come from the local metadata image and from sampled statistics. Brokers are queried only
//! for the rows on the current page. Data that is not read through the user's admin client must be
//! checked against the user's ACLs here.

mod balancer;
mod brokers;
mod chart;
mod clients;
mod deleted_topics;
mod events;
mod groups;
mod health;
mod mirrors;
mod overview;
mod params;
mod replicas;
mod reset;
mod schemas;
mod security;
mod sorting;
mod sources;
mod topic_settings;
mod topics;
mod transactions;

use axum::{
    Router,
    routing::{get, post},
};

use crate::state::Console;

/// Returns the routes of the cluster pages. Group ids and subjects are passed as query parameters,
/// because a browser would rewrite a name such as `..` in a path.
pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/", get(overview::show))
        .route("/brokers", get(brokers::list))
        .route("/brokers/balancer", get(balancer::show))
        .route("/brokers/{id}", get(brokers::show))
        .route("/brokers/{id}/configs", get(brokers::configs))
        .route("/topics", get(topics::list))
        // The `+` keeps these paths from colliding with a topic's page, because no topic name
        // contains it.
        .route(
            "/topics/+new",
            get(topic_settings::new).post(topic_settings::create),
        )
        .route(
            "/topics/+deleted",
            get(deleted_topics::list).post(deleted_topics::undelete),
        )
        .route("/topics/{topic}", get(topics::show))
        .route(
            "/topics/{topic}/settings",
            get(topic_settings::show).post(topic_settings::alter),
        )
        .route("/topics/{topic}/grow", post(topic_settings::grow))
        .route("/topics/{topic}/empty", post(topic_settings::empty))
        .route("/topics/{topic}/delete", post(topic_settings::delete))
        .route("/groups", get(groups::list))
        .route("/groups/view", get(groups::show))
        .route("/groups/delete", post(groups::delete))
        .route("/groups/reset", get(reset::preview).post(reset::apply))
        .route("/groups/topology", get(groups::topology::show))
        .route("/clients", get(clients::list))
        .route("/clients/{instance}", get(clients::show))
        .route("/mirrors", get(mirrors::show))
        .route("/events", get(events::list))
        .route("/registry", get(schemas::list))
        .route("/registry/view", get(schemas::show))
        .route(
            "/transactions",
            get(transactions::list).post(transactions::abort),
        )
        .route("/security", get(security::users).post(security::alter_user))
        .route(
            "/security/acls",
            get(security::acls).post(security::alter_acl),
        )
        .route(
            "/security/quotas",
            get(security::quotas).post(security::alter_quota),
        )
}

//! The HTTP endpoints `/metrics`, `/metrics/cluster`, `/healthz` and `/readyz`. All are read-only.

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::State,
    http::{StatusCode, Uri, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::future::BoxFuture;
use serde_json::json;

use crate::{
    http::Connection,
    http_auth::WithoutNames,
    metrics::{ClusterMetricsError, NamedMetrics, NodeMetrics, Pages},
};

/// Node state exposed by the HTTP endpoints.
pub(crate) trait NodeStatus: Send + Sync + 'static {
    fn metrics(&self) -> NodeMetrics;
    /// Gathers the partition and group metrics of all brokers, or returns why it cannot.
    fn cluster_metrics(&self) -> BoxFuture<'_, Result<NamedMetrics, ClusterMetricsError>>;
    /// Returns why the node cannot serve traffic, or `None` if it can.
    fn not_serving_reason(&self) -> Option<String>;
    /// Returns why the node does not serve, is degraded or has not caught up, or `None` if it is
    /// safe to take the next node down (guarantee `safe-rolling-restart`).
    fn not_ready_reason(&self) -> Option<String>;
}

type Node = Arc<dyn NodeStatus>;

pub(crate) fn router(node: Node, pages: Pages) -> Router {
    const NOT_FOUND: &str = "not found; use /metrics, /healthz or /readyz\n";
    Router::new()
        .route("/metrics", get(metrics))
        .route("/metrics/cluster", get(cluster_metrics))
        .layer(Extension(pages))
        .route(
            "/healthz",
            get(async || json_response("{\"healthy\":true}\n")),
        )
        .route("/readyz", get(ready))
        .fallback(async || (StatusCode::NOT_FOUND, NOT_FOUND))
        .with_state(node)
}

async fn metrics(
    State(node): State<Node>,
    pages: Extension<Pages>,
    Extension(connection): Extension<Arc<Connection>>,
    without_names: Option<Extension<WithoutNames>>,
) -> Response {
    let collect = move || {
        let mut metrics = node.metrics();
        if without_names.is_some() {
            metrics.hide_names();
        }
        metrics
    };
    pages.reserve(connection).await.respond(collect).await
}

async fn cluster_metrics(
    State(node): State<Node>,
    pages: Extension<Pages>,
    Extension(connection): Extension<Arc<Connection>>,
) -> Response {
    let page = pages.reserve(connection).await;
    match node.cluster_metrics().await {
        Ok(metrics) => page.respond(move || metrics).await,
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

/// Serves `/readyz`. With the query `serving`, meant for load balancers, a node that is demoted or
/// catching up counts as ready.
async fn ready(State(node): State<Node>, uri: Uri) -> impl IntoResponse {
    let reason = match uri.query() {
        Some("serving") => node.not_serving_reason(),
        _ => node.not_ready_reason(),
    };
    let (status, body) = match reason {
        None => (StatusCode::OK, json!({"ready": true})),
        Some(reason) => (
            StatusCode::SERVICE_UNAVAILABLE,
            json!({"ready": false, "reason": reason}),
        ),
    };
    (status, json_response(format!("{body}\n")))
}

fn json_response(body: impl IntoResponse) -> Response {
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FakeNode {
        ready: bool,
    }

    impl NodeStatus for FakeNode {
        fn metrics(&self) -> NodeMetrics {
            NodeMetrics::default()
        }

        fn cluster_metrics(&self) -> BoxFuture<'_, Result<NamedMetrics, ClusterMetricsError>> {
            Box::pin(async { Err(ClusterMetricsError::NotABroker) })
        }

        fn not_serving_reason(&self) -> Option<String> {
            None
        }

        fn not_ready_reason(&self) -> Option<String> {
            (!self.ready).then(|| "no \"quorum\"\n".to_owned())
        }
    }

    #[tokio::test]
    async fn every_endpoint_responds() {
        let get = |ready, path| {
            crate::http::tests::get(router(Arc::new(FakeNode { ready }), Pages::new()), 0, path)
        };
        assert!(get(true, "/metrics").await.unwrap().starts_with("# HELP "));
        assert_eq!(get(true, "/readyz").await.unwrap(), "{\"ready\":true}\n");
        assert_eq!(
            get(false, "/readyz").await.unwrap_err(),
            r#"503: {"ready":false,"reason":"no \"quorum\"\n"}"#
        );
        assert!(get(false, "/readyz?serving").await.is_ok());
        assert!(get(false, "/healthz").await.is_ok());
        assert!(get(true, "/other").await.unwrap_err().starts_with("404"));
    }
}

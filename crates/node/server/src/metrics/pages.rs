//! Renders metric pages in bounded memory, without delaying health checks.

use std::{fmt, sync::Arc};

use axum::{
    body::Bytes,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
};
use ottla_budget::{Budget, Lease};
use prometheus_client::{collector::Collector, encoding::prometheus_text, registry::Registry};

use crate::http::Connection;

/// The memory of all pages that are being rendered or sent (guarantee `tenant-fairness`).
const PAGES_BYTES_MAX: usize = 64 << 20;
/// The memory reserved for a metrics page until its size is known. This also limits how many pages
/// are rendered at once.
const RENDERING_BYTES: usize = 16 << 20;

/// The limit on one node's metric pages in memory.
#[derive(Clone)]
pub(crate) struct Pages(pub(crate) Budget);

impl Pages {
    pub(crate) fn new() -> Pages {
        Pages(Budget::new("metrics_page_bytes", PAGES_BYTES_MAX))
    }

    /// Waits until the connection's tenant may build another page.
    pub(crate) async fn reserve(&self, connection: Arc<Connection>) -> Reservation {
        Reservation {
            lease: self.0.acquire(connection.tenant(), RENDERING_BYTES).await,
            budget: self.0.clone(),
            connection,
        }
    }
}

/// The right to render one page.
pub(crate) struct Reservation {
    lease: Lease,
    budget: Budget,
    connection: Arc<Connection>,
}

impl Reservation {
    /// Collects and renders the metrics on a blocking thread.
    pub(crate) async fn respond<C: Collector>(
        self,
        collect: impl FnOnce() -> C + Send + 'static,
    ) -> Response {
        let Reservation {
            mut lease,
            budget,
            connection,
        } = self;
        let rendering = ottla_budget::background().spawn_blocking(move || {
            let mut text = render(collect())?;
            text.shrink_to_fit();
            lease.resize(text.capacity());
            let lease = Arc::new(lease);
            connection.hold(budget, &lease);
            Ok::<_, fmt::Error>(Bytes::from_owner(Page {
                text,
                _lease: lease,
            }))
        });
        match rendering.await {
            Ok(Ok(body)) => ([(CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], body).into_response(),
            Ok(Err(_)) | Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    }
}

/// A rendered metrics page, whose memory counts towards the budget until its last byte is sent.
struct Page {
    text: String,
    _lease: Arc<Lease>,
}

impl AsRef<[u8]> for Page {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

pub(super) fn render(metrics: impl Collector) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(metrics));
    let mut page = String::new();
    prometheus_text::encode(&mut page, &registry)?;
    Ok(page)
}

//! Renders metric pages in bounded memory, without delaying health checks.

use std::{fmt, sync::Arc};

use axum::{
    body::Bytes,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
};
use prometheus_client::{collector::Collector, encoding::prometheus_text, registry::Registry};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of pages being rendered or sent. One takes megabytes with many partitions.
const PAGES_MAX: usize = 3;

/// The limit on one node's metric pages in memory.
#[derive(Clone)]
pub(crate) struct Pages(Arc<Semaphore>);

impl Pages {
    pub(crate) fn new() -> Pages {
        Pages(Arc::new(Semaphore::new(PAGES_MAX)))
    }

    /// Waits until another page may be built.
    pub(crate) async fn reserve(&self) -> Page {
        Page {
            text: String::new(),
            _permit: Arc::clone(&self.0).acquire_owned().await.ok(),
        }
    }
}

/// A page, which counts against the limit until its last byte is sent.
pub(crate) struct Page {
    text: String,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Page {
    /// Collects and renders the metrics on a blocking thread.
    pub(crate) async fn respond<C: Collector>(
        mut self,
        collect: impl FnOnce() -> C + Send + 'static,
    ) -> Response {
        let rendering = tokio::task::spawn_blocking(move || {
            self.text = render(collect())?;
            Ok::<_, fmt::Error>(Bytes::from_owner(self))
        });
        match rendering.await {
            Ok(Ok(body)) => ([(CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], body).into_response(),
            Ok(Err(_)) | Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    }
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

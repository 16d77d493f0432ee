//! Sends calls that repeat several times a second over one long-lived gRPC stream, which saves the
//! headers and tasks of a new stream per call (docs/internals/metadata.md#streamed-calls).
//!
//! # Invariant
//! A stream carries one call at a time, and a call that fails or is cancelled ends it. So a
//! response always belongs to the latest request.

use futures::{StreamExt as _, stream::BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

/// The responses of a server, one for each request.
pub(crate) type Responses<R> = BoxStream<'static, Result<R, Status>>;

/// The caller's end of a stream of requests `Q` and responses `R`.
pub(crate) struct CallStream<Q, R> {
    /// The open stream between two calls; `None` during a call and after a failed call.
    idle: Option<OpenStream<Q, R>>,
}

struct OpenStream<Q, R> {
    requests: mpsc::Sender<Q>,
    responses: Streaming<R>,
}

impl<Q, R> Default for CallStream<Q, R> {
    fn default() -> Self {
        CallStream { idle: None }
    }
}

impl<Q: Clone, R> CallStream<Q, R> {
    /// Sends `request`, and returns its response. Calls `open` for a new stream if there is none or
    /// the old stream fails, so the server may get the request twice.
    pub(crate) async fn call<F>(
        &mut self,
        request: Q,
        open: impl FnOnce(ReceiverStream<Q>) -> F,
    ) -> Result<Response<R>, Status>
    where
        F: Future<Output = Result<Response<Streaming<R>>, Status>>,
    {
        if let Some(stream) = self.idle.take()
            && stream.requests.try_send(request.clone()).is_ok()
            && let Ok(response) = self.receive(stream).await
        {
            return Ok(response);
        }
        let (requests, queue) = mpsc::channel(1);
        let is_queued = requests.try_send(request).is_ok();
        debug_assert!(is_queued, "a new channel has a free slot");
        let responses = open(ReceiverStream::new(queue)).await?.into_inner();
        self.receive(OpenStream {
            requests,
            responses,
        })
        .await
    }

    async fn receive(&mut self, mut stream: OpenStream<Q, R>) -> Result<Response<R>, Status> {
        let response = stream.responses.message().await?;
        let response = response.ok_or_else(|| Status::unavailable("the controller is stopping"))?;
        self.idle = Some(stream);
        Ok(Response::new(response))
    }
}

/// Answers each of the `requests` with `handle`, until one fails or `shutdown` is cancelled.
pub(crate) fn serve<Q, R, F>(
    requests: Request<Streaming<Q>>,
    shutdown: &CancellationToken,
    handle: impl Fn(Request<Q>) -> F + Send + 'static,
) -> Response<Responses<R>>
where
    Q: Send + 'static,
    F: Future<Output = Result<Response<R>, Status>> + Send + 'static,
{
    let stopped = shutdown.clone().cancelled_owned();
    let responses = requests
        .into_inner()
        .take_until(stopped)
        .then(move |request| {
            let call = request.map(|request| handle(Request::new(request)));
            async move { Ok(call?.await?.into_inner()) }
        });
    Response::new(responses.boxed())
}

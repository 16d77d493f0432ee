//! The follower's end of a replica stream.

use std::future::poll_fn;

use tokio_stream::Stream;
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{Method, Request, StatusCode, Uri, Version, header},
    },
    metadata::GRPC_CONTENT_TYPE,
    transport::Channel,
};

use super::{
    receive::Messages,
    send::{End, Outbound},
    service::PATH,
};
use crate::replication::{FollowerMessage, LeaderMessage};

/// Opens a `Replication.Replicate` stream on a channel.
///
/// # Errors
/// The leader rejects the stream or is unreachable.
pub async fn replicate(
    mut channel: Channel,
    outbound: impl Stream<Item = FollowerMessage> + Send + 'static,
    message_bytes_max: usize,
) -> Result<Messages<LeaderMessage>, Status> {
    let body = Outbound::new(Box::pin(outbound), End::Silent);
    let mut request = Request::new(Body::new(body));
    // The channel adds the scheme and authority to this path.
    *request.uri_mut() = Uri::from_static(PATH);
    *request.version_mut() = Version::HTTP_2;
    *request.method_mut() = Method::POST;
    let headers = request.headers_mut();
    headers.insert(header::TE, header::HeaderValue::from_static("trailers"));
    headers.insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    let unreachable = |error: tonic::transport::Error| Status::unavailable(error.to_string());
    poll_fn(|cx| channel.poll_ready(cx))
        .await
        .map_err(unreachable)?;
    let response = channel.call(request).await.map_err(unreachable)?;
    if let Some(rejection) = Status::from_header_map(response.headers()) {
        return Err(rejection);
    }
    if response.status() != StatusCode::OK {
        return Err(Status::unknown(format!("HTTP {}", response.status())));
    }
    Ok(Messages::new(response.into_body(), message_bytes_max))
}

//! Tests that the replica stream's own framing interoperates with tonic's gRPC client and server.

#![allow(clippy::disallowed_methods, reason = "tests may spawn and sleep")]
#![allow(clippy::unwrap_used, reason = "a test may fail where it stands")]

use std::pin::Pin;

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio_stream::{Stream, StreamExt};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Endpoint, Server, server::TcpIncoming},
};

use ottla_rpc::{
    replication::{
        FollowerMessage, Frame, LeaderMessage,
        replication_client::ReplicationClient,
        replication_server::{Replication, ReplicationServer},
    },
    stream::{HTTP2_FRAME_BYTES_MAX, Messages, Replicate, ReplicateService, replicate},
};

const MESSAGE_BYTES_MAX: usize = 64 << 20;

type Outbound = Pin<Box<dyn Stream<Item = LeaderMessage> + Send>>;

/// A test leader that responds with records sized by the follower's credit. It rejects a stream
/// that starts without credit.
#[derive(Clone)]
struct Echo;

fn records(credit: u64) -> LeaderMessage {
    let bytes = usize::try_from(credit).unwrap();
    let half = Bytes::from(vec![7; bytes / 2]);
    let frame = Frame {
        partition: 5,
        records: vec![half.clone(), half],
        ..Frame::default()
    };
    LeaderMessage {
        block: "block".into(),
        block_records: frame.records.clone(),
        frames: vec![frame],
    }
}

impl Replicate for Echo {
    type Outbound = Outbound;

    async fn replicate(self, mut inbound: Messages<FollowerMessage>) -> Result<Outbound, Status> {
        let first = inbound.message().await?.unwrap_or_default();
        if first.credit_bytes == 0 {
            return Err(Status::failed_precondition("no credit"));
        }
        let rest = futures::stream::unfold(inbound, async |mut inbound| {
            let message = inbound.message().await.ok()??;
            Some((records(message.credit_bytes), inbound))
        });
        Ok(Box::pin(
            tokio_stream::once(records(first.credit_bytes)).chain(rest),
        ))
    }
}

#[tonic::async_trait]
impl Replication for Echo {
    type ReplicateStream = Pin<Box<dyn Stream<Item = Result<LeaderMessage, Status>> + Send>>;

    async fn replicate(
        &self,
        request: Request<Streaming<FollowerMessage>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        let mut inbound = request.into_inner();
        let first = inbound.message().await?.unwrap_or_default();
        if first.credit_bytes == 0 {
            return Err(Status::failed_precondition("no credit"));
        }
        let rest = inbound.map(|message| Ok(records(message?.credit_bytes)));
        let all = tokio_stream::once(Ok(records(first.credit_bytes))).chain(rest);
        Ok(Response::new(Box::pin(all)))
    }
}

/// Starts a server with Ottla's framing or with tonic's codec, and connects to it.
async fn connect(ours: bool) -> Channel {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut server = Server::builder().max_frame_size(HTTP2_FRAME_BYTES_MAX);
    let router = if ours {
        server.add_service(ReplicateService::new(Echo, MESSAGE_BYTES_MAX))
    } else {
        server.add_service(ReplicationServer::new(Echo))
    };
    tokio::spawn(router.serve_with_incoming(TcpIncoming::from(listener)));
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let endpoint = endpoint.max_frame_size(HTTP2_FRAME_BYTES_MAX);
    endpoint.connect().await.unwrap()
}

fn credits(of: &[u64]) -> impl Stream<Item = FollowerMessage> + Send + 'static + use<> {
    let messages = of.iter().map(|credit_bytes| FollowerMessage {
        credit_bytes: *credit_bytes,
        ..FollowerMessage::default()
    });
    tokio_stream::iter(messages.collect::<Vec<_>>())
}

/// Payload sizes from almost empty to several HTTP/2 frames.
const SIZES: [u64; 5] = [2, 1_000, 100_000, 1_000_000, 9_000_000];

#[tokio::test]
async fn the_replica_stream_client_works_with_ottlas_and_tonics_server() {
    for ours in [true, false] {
        let channel = connect(ours).await;
        let mut inbound = replicate(channel.clone(), credits(&SIZES), MESSAGE_BYTES_MAX)
            .await
            .unwrap();
        for size in SIZES {
            assert_eq!(inbound.message().await.unwrap(), Some(records(size)));
        }
        assert_eq!(inbound.message().await.unwrap(), None);
        let rejection = replicate(channel.clone(), credits(&[0]), MESSAGE_BYTES_MAX).await;
        let rejection = rejection.expect_err("without credit");
        assert_eq!(rejection.message(), "no credit");
        let mut inbound = replicate(channel, credits(&SIZES), 100).await.unwrap();
        assert!(inbound.message().await.is_ok());
        let too_long = inbound.message().await.expect_err("a limit of 100 bytes");
        assert_eq!(too_long.code(), tonic::Code::OutOfRange);
    }
}

#[tokio::test]
async fn tonics_client_works_with_the_replica_stream_server() {
    let channel = connect(true).await;
    let mut client = ReplicationClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut inbound = client
        .replicate(credits(&SIZES))
        .await
        .unwrap()
        .into_inner();
    for size in SIZES {
        assert_eq!(inbound.message().await.unwrap(), Some(records(size)));
    }
    assert_eq!(inbound.message().await.unwrap(), None);
    let rejection = client.replicate(credits(&[0])).await.unwrap_err();
    assert_eq!(rejection.code(), tonic::Code::FailedPrecondition);
}

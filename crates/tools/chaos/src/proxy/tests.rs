//! Tests of the proxy against a scripted broker.

use std::{future::Future, io::ErrorKind};

use bytes::{Bytes, BytesMut};
use ottla_records::BatchBuilder;
use ottla_wire::{
    Api, Request, StrBytes, decode_response, encode_request, encode_response,
    messages::{
        ApiVersionsRequest, ProduceRequest, ProduceResponse,
        produce_request::{PartitionProduceData, TopicProduceData},
        produce_response::{NodeEndpoint, PartitionProduceResponse, TopicProduceResponse},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::sleep,
};

use super::*;
use crate::history::{Disconnect, Outcome};

const VERSION: i16 = 10;

/// Returns a proxy for node 1, and that node's socket, which does not listen yet.
async fn start() -> (Proxy, TcpSocket) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let node = Node {
        id: BrokerId(1),
        address: Some(socket.local_addr().unwrap().to_string()),
        is_controller: false,
    };
    (
        Proxy::start(&[node], Clock::start(), ListenerOptions::default())
            .await
            .unwrap(),
        socket,
    )
}

async fn eventually<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> T {
    let retries = async {
        loop {
            match attempt().await {
                Some(result) => return result,
                None => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    timeout(Duration::from_secs(60), retries).await.unwrap()
}

/// Returns the client's and the node's end of a proxied connection, and the node's end of the
/// proxy's idle probe connection.
async fn connect(proxy: &Proxy, node: TcpSocket) -> (TcpStream, TcpStream, TcpStream) {
    let listener = node.listen(8).unwrap();
    let idle = listener.accept().await.unwrap().0;
    let client = eventually(|| async { TcpStream::connect(proxy.bootstrap()).await.ok() }).await;
    (client, listener.accept().await.unwrap().0, idle)
}

async fn until_refused(proxy: &Proxy) {
    let refusal = || async { TcpStream::connect(proxy.bootstrap()).await.err() };
    eventually(|| async {
        refusal()
            .await
            .filter(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
    .await;
}

async fn read(from: &mut TcpStream) -> Bytes {
    let mut frame = BytesMut::zeroed(from.read_u32().await.unwrap() as usize);
    from.read_exact(&mut frame).await.unwrap();
    frame.freeze()
}

/// Sends a frame, and checks that it arrives unchanged.
async fn pass(from: &mut TcpStream, to: &mut TcpStream, frame: &[u8]) {
    from.write_all(frame).await.unwrap();
    assert_eq!(read(to).await, frame[4..]);
}

fn produce(correlation_id: i32, acks: i16) -> Vec<u8> {
    let mut batch = BatchBuilder::new(1);
    batch.push(1, None, Some(b"value"), &[]);
    let data = PartitionProduceData::default().with_records(Some(batch.build().freeze()));
    let topic = TopicProduceData::default().with_name(StrBytes::from("orders").into());
    let topics = vec![topic.with_partition_data(vec![data])];
    let request = ProduceRequest::default()
        .with_acks(acks)
        .with_topic_data(topics);
    let mut frame = encode_request(VERSION, "app", &request).unwrap();
    frame.set_correlation_id(correlation_id);
    frame.into_chunks().concat()
}

fn acknowledgement(correlation_id: i32, leader_id: i32) -> Bytes {
    let row = PartitionProduceResponse::default().with_base_offset(correlation_id.into());
    let topic = TopicProduceResponse::default().with_name(StrBytes::from("orders").into());
    let leader = NodeEndpoint::default().with_port(9092);
    let leader = leader.with_node_id(leader_id.into());
    let response = ProduceResponse::default()
        .with_responses(vec![topic.with_partition_responses(vec![row])])
        .with_node_endpoints(vec![leader.with_host("elsewhere".into())]);
    encode_response(ProduceRequest::API, VERSION, correlation_id, &response).unwrap()
}

#[tokio::test]
async fn the_proxy_refuses_and_closes_connections_when_the_node_does() {
    let (proxy, node) = start().await;
    until_refused(&proxy).await;
    let (mut client, node, idle) = connect(&proxy, node).await;
    drop((node, idle));
    assert!(client.read_u8().await.is_err());
    until_refused(&proxy).await;
}

#[tokio::test]
async fn only_a_response_to_a_connected_client_is_an_acknowledgement() {
    let (proxy, node) = start().await;
    let (mut client, mut node, _idle) = connect(&proxy, node).await;
    // After SaslHandshake v0, the SASL tokens are sent as raw frames without a request header.
    pass(&mut client, &mut node, b"\0\0\0\x0c\0user\0secret").await;
    pass(&mut node, &mut client, b"\0\0\0\0").await;
    for (correlation_id, acks) in [(1, 0), (2, 1), (3, 1)] {
        pass(&mut client, &mut node, &produce(correlation_id, acks)).await;
    }
    node.write_all(&acknowledgement(2, 1)).await.unwrap();
    let response = decode_response::<ProduceRequest>(VERSION, read(&mut client).await.slice(4..));
    let leader = &response.unwrap().node_endpoints[0];
    assert_eq!(
        format!("{}:{}", leader.host, leader.port),
        proxy.bootstrap()
    );

    client.shutdown().await.unwrap();
    assert!(node.read_u8().await.is_err());
    node.write_all(&acknowledgement(3, 1)).await.unwrap();
    read(&mut client).await;

    let history = proxy.shared.recorder.lock().finish();
    let attempts = &history.partitions[&TopicPartition::new("orders", 0)].attempts;
    let outcomes = Vec::from_iter(attempts.iter().map(|sent| sent.outcome));
    assert_eq!(
        outcomes,
        [
            Outcome::Unanswered,
            Outcome::Acknowledged(Some(2)),
            Outcome::Unanswered
        ]
    );
    assert_eq!(history.clients[0].pid, Some(std::process::id()));
    assert!(history.gaps.is_empty(), "{:?}", history.gaps);
}

#[tokio::test]
async fn a_client_that_abandons_its_reconnection_in_an_outage_has_not_closed_cleanly() {
    let (proxy, node) = start().await;
    let listener = node.listen(8).unwrap();
    let _idle = listener.accept().await.unwrap();
    let connect = || async {
        let attempt = || async { TcpStream::connect(proxy.bootstrap()).await.ok() };
        let client = eventually(attempt).await;
        (client, listener.accept().await.unwrap().0)
    };
    let (mut client, mut node) = connect().await;
    pass(&mut client, &mut node, &produce(1, 1)).await;
    node.write_all(&acknowledgement(1, 1)).await.unwrap();
    read(&mut client).await;
    drop(node);
    assert!(client.read_u8().await.is_err());

    let (mut client, mut node) = connect().await;
    let handshake = encode_request(0, "app", &ApiVersionsRequest::default()).unwrap();
    pass(&mut client, &mut node, &handshake.into_chunks().concat()).await;
    drop(client);
    assert!(node.read_u8().await.is_err());

    assert!(proxy.inspect(|history| history.clients[0].has_left(Disconnect::Dropped)));
}

#[tokio::test]
async fn traffic_that_the_proxy_cannot_record_makes_the_history_incomplete() {
    let (proxy, node) = start().await;
    let (mut client, mut node, _idle) = connect(&proxy, node).await;
    pass(&mut client, &mut node, &produce(1, 1)).await;
    pass(&mut node, &mut client, &acknowledgement(1, 9)).await;
    let mut future = produce(2, 1);
    future[6..8].copy_from_slice(&(Api::Produce.versions().max + 1).to_be_bytes());
    pass(&mut client, &mut node, &future).await;
    pass(&mut node, &mut client, &acknowledgement(2, 1)).await;
    client.write_all(b"GET / HTTP/1.1").await.unwrap();
    assert!(node.read_u8().await.is_err());
    assert_eq!(proxy.shared.recorder.lock().finish().gaps.len(), 3);
}

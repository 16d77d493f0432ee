//! Distinguishes replication gRPC from the Kafka protocol on the inter-broker listener.
//!
//! The HTTP/2 preface is unambiguous: as a Kafka frame length it would mean 1.3 GB. Detection only
//! peeks at the socket, so it adds no cost per request.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use tokio::{net::TcpStream, sync::oneshot};

use crate::connection::Closed;

/// The HTTP/2 client connection preface (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Time allowed for an over-limit connection to send the HTTP/2 preface, as followers do
/// immediately.
const OVER_LIMIT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of over-limit connections kept open for protocol detection.
const OVER_LIMIT_MAX: usize = 32;

/// The protocol detected on a connection to the inter-broker listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Kafka,
    Grpc,
}

/// Detects the protocol from the first bytes. A partial HTTP/2 preface counts as gRPC.
pub(crate) async fn detect(stream: &TcpStream) -> Result<Protocol, Closed> {
    let mut first = [0; PREFACE.len()];
    match stream.peek(&mut first).await? {
        0 => Err(Closed::ByPeer),
        count if PREFACE.starts_with(&first[..count]) => Ok(Protocol::Grpc),
        _ => Ok(Protocol::Kafka),
    }
}

/// Connections over the client limits that may still turn out to be followers. A new one evicts the
/// oldest, so silent connections can neither exhaust descriptors nor lock followers out.
#[derive(Default)]
pub(crate) struct OverLimit {
    waiting: Mutex<VecDeque<oneshot::Sender<()>>>,
}

impl OverLimit {
    /// Returns whether the connection sends the HTTP/2 preface before it times out or is evicted.
    pub(crate) async fn is_grpc(&self, stream: &TcpStream) -> bool {
        let (slot, evicted) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            waiting.retain(|slot| !slot.is_closed());
            waiting.truncate(OVER_LIMIT_MAX - 1);
            waiting.push_front(slot);
        }
        tokio::select! {
            biased;
            detected = detect(stream) => matches!(detected, Ok(Protocol::Grpc)),
            _ = tokio::time::timeout(OVER_LIMIT_TIMEOUT, evicted) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// Returns the client and server ends of a connection on which the client has sent `bytes`.
    async fn connection(bytes: &[u8]) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        client.write_all(bytes).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn protocol_detection_consumes_no_bytes() {
        for (bytes, protocol) in [
            (PREFACE, Protocol::Grpc),
            (b"P", Protocol::Grpc),
            (b"\0", Protocol::Kafka),
            (b"\0\0\0\x0a\0\x12", Protocol::Kafka),
            (b"POST / HTTP/1.1\r\n", Protocol::Kafka),
        ] {
            let (_client, mut server) = connection(bytes).await;
            assert_eq!(detect(&server).await.unwrap(), protocol);
            let mut read = vec![0; bytes.len()];
            server.read_exact(&mut read).await.unwrap();
            assert_eq!(read, bytes);
        }
        let (_, probe) = connection(b"").await;
        assert!(matches!(detect(&probe).await, Err(Closed::ByPeer)));
    }

    #[tokio::test]
    async fn x7_a_follower_evicts_the_oldest_silent_connection() {
        let over_limit = OverLimit::default();
        let (_client, silent) = connection(b"").await;
        let (_client, follower) = connection(PREFACE).await;
        let mut waiting = Vec::new();
        for _ in 0..OVER_LIMIT_MAX {
            let mut wait = Box::pin(over_limit.is_grpc(&silent));
            assert_eq!((&mut wait).now_or_never(), None);
            waiting.push(wait);
        }
        assert!(over_limit.is_grpc(&follower).await);
        assert_eq!(waiting.remove(0).now_or_never(), Some(false));
        assert!(!waiting.remove(0).await, "the others time out");
    }
}

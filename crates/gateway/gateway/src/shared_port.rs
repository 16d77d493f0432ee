//! Distinguishes replication gRPC from the Kafka protocol on the inter-broker listener.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use ottla_security::Stream;

use crate::connection::Closed;

/// Time allowed for an over-limit connection to send the HTTP/2 preface, as followers do
/// immediately.
const OVER_LIMIT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of over-limit connections kept open for protocol detection.
const OVER_LIMIT_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Kafka,
    Grpc,
}

pub(crate) async fn detect(stream: &mut Stream) -> Result<Protocol, Closed> {
    match stream.starts_with_http2().await? {
        None => Err(Closed::ByPeer),
        Some(true) => Ok(Protocol::Grpc),
        Some(false) => Ok(Protocol::Kafka),
    }
}

/// Connections that exceed the connection limits, but may still turn out to be from followers. A
/// new connection evicts the oldest, so connections that send nothing can neither exhaust file
/// descriptors nor lock followers out (guarantee `bounded-resources`).
#[derive(Default)]
pub(crate) struct OverLimit {
    waiting: Mutex<VecDeque<oneshot::Sender<()>>>,
}

impl OverLimit {
    /// Runs a connection's TLS handshake and protocol detection until it times out or is evicted.
    pub(crate) async fn run<T>(&self, detection: impl Future<Output = T>) -> Option<T> {
        let (slot, evicted) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            waiting.retain(|slot| !slot.is_closed());
            waiting.truncate(OVER_LIMIT_MAX - 1);
            waiting.push_front(slot);
        }
        tokio::select! {
            biased;
            detected = detection => Some(detected),
            _ = tokio::time::timeout(OVER_LIMIT_TIMEOUT, evicted) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use ottla_security::HTTP2_PREFACE as PREFACE;

    /// Returns the client and server ends of a connection on which the client has sent `bytes`.
    async fn connection(bytes: &[u8]) -> (TcpStream, Stream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        client.write_all(bytes).await.unwrap();
        (client, Stream::Plain(listener.accept().await.unwrap().0))
    }

    #[tokio::test]
    async fn protocol_detection_consumes_no_bytes() {
        for (bytes, protocol) in [
            (&PREFACE[..], Protocol::Grpc),
            (b"P", Protocol::Grpc),
            (b"\0", Protocol::Kafka),
            (b"\0\0\0\x0a\0\x12", Protocol::Kafka),
            (b"POST / HTTP/1.1\r\n", Protocol::Kafka),
        ] {
            let (_client, mut server) = connection(bytes).await;
            assert_eq!(detect(&mut server).await.unwrap(), protocol);
            let mut read = vec![0; bytes.len()];
            server.read_exact(&mut read).await.unwrap();
            assert_eq!(read, bytes);
        }
        let (_, mut probe) = connection(b"").await;
        assert!(matches!(detect(&mut probe).await, Err(Closed::ByPeer)));
    }

    #[tokio::test]
    async fn a_follower_over_the_connection_limit_evicts_the_oldest_undetected_connection() {
        let over_limit = OverLimit::default();

        let (_client, mut follower) = connection(PREFACE).await;
        let mut waiting = Vec::new();
        for _ in 0..OVER_LIMIT_MAX {
            let mut wait = Box::pin(over_limit.run(std::future::pending::<()>()));
            assert_eq!((&mut wait).now_or_never(), None);
            waiting.push(wait);
        }
        let detected = over_limit.run(detect(&mut follower)).await;
        assert!(matches!(detected, Some(Ok(Protocol::Grpc))));
        assert_eq!(waiting.remove(0).now_or_never(), Some(None));
        assert!(waiting.remove(0).await.is_none(), "the others time out");
    }
}

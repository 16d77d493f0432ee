//! Accepts connections on the inter-node listeners.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    time::Sleep,
};
use tokio_stream::{Stream, StreamExt};
use tonic::transport::server::{Connected, TcpConnectInfo, TcpIncoming};

/// The backoff after a failed `accept`.
const PAUSE: Duration = Duration::from_millis(50);

/// The timeout for the client's HTTP/2 preface. After it, keep-alive pings detect dead peers.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// The length of the HTTP/2 client connection preface (RFC 9113, 3.4).
const PREFACE_BYTES: usize = 24;

/// Returns the stream of accepted connections, with `TCP_NODELAY` set.
pub fn incoming(listener: TcpListener) -> impl Stream<Item = io::Result<Connection>> {
    let accepted = TcpIncoming::from(listener).with_nodelay(Some(true));
    with_backoff(accepted).map(|accepted| accepted.map(Connection::from))
}

/// Backs off after each failed `accept`, so that running out of file descriptors causes no busy
/// loop. Also yields between connections.
fn with_backoff<C>(
    incoming: impl Stream<Item = io::Result<C>>,
) -> impl Stream<Item = io::Result<C>> {
    incoming.then(async |accepted| {
        if accepted.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
        tokio::task::yield_now().await;
        accepted
    })
}

/// A TCP connection that fails if the client does not send the HTTP/2 preface in time.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    preface: Option<Preface>,
}

#[derive(Debug)]
struct Preface {
    bytes_left: usize,
    limit: Pin<Box<Sleep>>,
}

impl From<TcpStream> for Connection {
    fn from(stream: TcpStream) -> Connection {
        Connection::new(stream, PREFACE_TIMEOUT)
    }
}

impl Connection {
    fn new(stream: TcpStream, preface_timeout: Duration) -> Connection {
        let preface = Preface {
            bytes_left: PREFACE_BYTES,
            limit: Box::pin(tokio::time::sleep(preface_timeout)),
        };
        Connection {
            stream,
            preface: Some(preface),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if let Some(preface) = &mut self.preface {
            if read.is_pending() {
                ready!(preface.limit.as_mut().poll(cx));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            let bytes = buf.filled().len().saturating_sub(before);
            preface.bytes_left = preface.bytes_left.saturating_sub(bytes);
            if preface.bytes_left == 0 {
                self.preface = None;
            }
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Connected for Connection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn x12_accept_errors_back_off() {
        let failing = tokio_stream::iter((0..4).map(|_| Err::<(), _>(io::ErrorKind::Other.into())));
        let mut incoming = pin!(with_backoff(failing));
        let began = tokio::time::Instant::now();
        while incoming.next().await.is_some() {}
        assert!(began.elapsed() >= 4 * PAUSE);
    }

    /// Sends the given bytes, stays idle past the preface timeout, and returns the server's read
    /// error, if any.
    async fn error_after_idling(sent: &[u8]) -> Option<io::ErrorKind> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        client.write_all(sent).await.unwrap();
        let limit = Duration::from_millis(100);
        let mut connection = Connection::new(listener.accept().await.unwrap().0, limit);
        let mut received = vec![0; sent.len()];
        connection.read_exact(&mut received).await.unwrap();
        let more = tokio::time::timeout(3 * limit, connection.read_u8());
        more.await.ok().map(|read| read.unwrap_err().kind())
    }

    #[tokio::test]
    async fn x6_a_client_without_a_preface_is_disconnected() {
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        let timed_out = Some(io::ErrorKind::TimedOut);
        assert_eq!(error_after_idling(b"").await, timed_out);
        assert_eq!(error_after_idling(&preface[..12]).await, timed_out);
        assert_eq!(error_after_idling(preface).await, None);
    }
}

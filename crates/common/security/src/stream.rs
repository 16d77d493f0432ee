//! A TCP connection with or without TLS. Its methods are inline, because they are the only part of
//! this crate on the data path (docs/CONTRIBUTING.md#build-profiles).

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// The HTTP/2 client connection preface (RFC 9113, section 3.4).
pub const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Bytes of ciphertext that one system call reads.
const READ_BYTES: usize = 96 * 1024;
/// Maximum bytes of ciphertext that a connection buffers for writing.
const WRITE_BYTES: usize = 256 * 1024;

/// Either end of a TLS connection, over a TCP socket with a read buffer.
pub type TlsStream = tokio_rustls::TlsStream<BufferedSocket>;

/// An established connection. TLS buffers writes, so callers must flush.
#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

impl Stream {
    pub(crate) fn tls(mut stream: TlsStream) -> Stream {
        match &mut stream {
            TlsStream::Client(client) => client.get_mut().1.set_buffer_limit(Some(WRITE_BYTES)),
            TlsStream::Server(server) => server.get_mut().1.set_buffer_limit(Some(WRITE_BYTES)),
        }
        Stream::Tls(Box::new(stream))
    }

    /// Waits for the first bytes without consuming them, and returns whether they begin
    /// [`HTTP2_PREFACE`], or `None` if the peer has closed. No valid Kafka request starts like the
    /// preface, which would be a frame length of 1.3 GB.
    ///
    /// # Errors
    /// Reading from the socket or decrypting the first TLS record failed.
    pub async fn starts_with_http2(&mut self) -> io::Result<Option<bool>> {
        let mut peeked = [0; HTTP2_PREFACE.len()];
        let first = match self {
            Stream::Plain(socket) => {
                let count = socket.peek(&mut peeked).await?;
                &peeked[..count]
            }
            Stream::Tls(tls) => tls.fill_buf().await?,
        };
        let first = &first[..first.len().min(HTTP2_PREFACE.len())];
        Ok((!first.is_empty()).then(|| HTTP2_PREFACE.starts_with(first)))
    }

    #[inline]
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => &stream.get_ref().0.socket,
        }
    }

    #[inline]
    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        let writer: &mut (dyn AsyncWrite + Unpin) = match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => stream,
        };
        Pin::new(writer)
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Stream::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

/// A socket with a read buffer that is freed while idle. Without it, rustls makes at least one
/// system call per 16 KiB record.
pub struct BufferedSocket {
    socket: TcpStream,
    buffer: Vec<u8>,
    consumed: usize,
}

impl BufferedSocket {
    pub(crate) fn new(socket: TcpStream) -> BufferedSocket {
        BufferedSocket {
            socket,
            buffer: Vec::new(),
            consumed: 0,
        }
    }

    #[inline]
    fn poll_refill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        use tokio::io::AsyncReadExt as _;

        let mut buffer = std::mem::take(&mut self.buffer);
        self.consumed = 0;
        ready!(self.socket.poll_read_ready(cx))?;
        buffer.clear();
        buffer.reserve_exact(READ_BYTES);
        let read = ready!(std::pin::pin!(self.socket.read_buf(&mut buffer)).poll(cx));
        self.buffer = buffer;
        Poll::Ready(read)
    }

    #[inline]
    fn writer(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(&mut self.socket)
    }
}

impl AsyncRead for BufferedSocket {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.consumed == self.buffer.len() {
            ready!(self.poll_refill(cx))?;
        }
        let end = self.buffer.len().min(self.consumed + buf.remaining());
        buf.put_slice(&self.buffer[self.consumed..end]);
        self.consumed = end;
        Poll::Ready(Ok(()))
    }
}

impl std::fmt::Debug for BufferedSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.socket.fmt(f)
    }
}

/// Implements `AsyncWrite` by delegating to the type's `writer` method.
macro_rules! delegate_write {
    ($type:ty) => {
        impl AsyncWrite for $type {
            #[inline]
            fn poll_write(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                self.get_mut().writer().poll_write(cx, buf)
            }

            #[inline]
            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                self.get_mut().writer().poll_write_vectored(cx, bufs)
            }

            #[inline]
            fn is_write_vectored(&self) -> bool {
                true
            }

            #[inline]
            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.get_mut().writer().poll_flush(cx)
            }

            #[inline]
            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.get_mut().writer().poll_shutdown(cx)
            }
        }
    };
}

delegate_write!(Stream);
delegate_write!(BufferedSocket);

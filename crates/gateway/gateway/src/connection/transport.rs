//! Reads from and closes a plaintext or TLS stream.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::BufMut;
use futures::FutureExt as _;
use tokio::io::{AsyncBufRead as _, AsyncWriteExt as _, Interest};

use ottla_security::Stream;

/// Waits for data without a read buffer, which idle connections do not keep.
pub(super) fn poll_read_ready(stream: &mut Stream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    match stream {
        Stream::Plain(socket) => socket.poll_read_ready(cx),
        Stream::Tls(tls) => Pin::new(&mut **tls).poll_fill_buf(cx).map_ok(|_| ()),
    }
}

/// Reads the available bytes, or fails with `WouldBlock`.
pub(super) fn try_read(
    stream: &mut Stream,
    cx: &mut Context<'_>,
    buffer: &mut impl BufMut,
) -> io::Result<usize> {
    // Unlike `TcpStream::try_read_buf`, `poll_read_buf` concludes from a short read that the socket
    // is drained, which saves a system call per request.
    match tokio_util::io::poll_read_buf(Pin::new(stream), cx, buffer) {
        Poll::Ready(read) => read,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

/// Returns whether the peer has closed its side of the socket, even if unread data remains.
pub(super) fn is_closed_by_peer(stream: &Stream) -> bool {
    let ready = stream.tcp().ready(Interest::READABLE).now_or_never();
    ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed()))
}

/// Tries to send TLS `close_notify`, without which OpenSSL clients report a protocol error.
pub(super) fn close(stream: &mut Stream) {
    if let Stream::Tls(tls) = stream {
        let _ = tls.shutdown().now_or_never();
    }
}

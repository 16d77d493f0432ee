//! Sends response chunks through TLS, where `sendfile` cannot be used.
//!
//! File ranges pass through one bounded window, however large the response is. The window is filled
//! inline from the page cache, and on a blocking thread if that would wait for the disk.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::{io::AsyncWrite as _, task::JoinHandle};

use ottla_broker::without_waiting;
use ottla_security::TlsStream;
use ottla_wire::Chunk;

use super::{FileSlice, Outbox};

/// Maximum bytes of a file range in memory: twelve full TLS records.
const WINDOW_BYTES: usize = 192 * 1024;

/// The part of the first file range that is currently in memory.
#[derive(Debug, Default)]
pub(super) struct Window {
    bytes: Vec<u8>,
    sent: usize,
    loading: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

impl Window {
    pub(super) fn memory_bytes(&self) -> usize {
        (self.loading.as_ref()).map_or(self.bytes.capacity(), |_| WINDOW_BYTES)
    }

    /// Returns the next bytes of `slice`, of which `skip` bytes are sent and `left` remain.
    fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        slice: &impl FileSlice,
        skip: usize,
        left: usize,
    ) -> Poll<io::Result<&[u8]>> {
        if self.sent == self.bytes.len() && self.loading.is_none() {
            self.sent = 0;
            self.bytes.resize(left.min(WINDOW_BYTES), 0);
            if without_waiting(|| slice.read_exact_at(skip, &mut self.bytes)).is_err() {
                let (slice, mut bytes) = (slice.clone(), std::mem::take(&mut self.bytes));
                let read = move || slice.read_exact_at(skip, &mut bytes).map(|()| bytes);
                self.loading = Some(tokio::task::spawn_blocking(read));
            }
        }
        if let Some(loading) = &mut self.loading {
            let loaded = ready!(Pin::new(loading).poll(cx));
            self.loading = None;
            self.bytes = loaded??;
        }
        Poll::Ready(Ok(&self.bytes[self.sent..]))
    }
}

impl<F: FileSlice> Outbox<F> {
    /// Encrypts and writes the next bytes, or flushes if the queue is empty.
    pub(super) fn poll_write_tls(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut TlsStream,
    ) -> Poll<io::Result<usize>> {
        let stream = Pin::new(stream);
        let written = match self.chunks.front() {
            None => {
                ready!(stream.poll_flush(cx))?;
                (self.window, self.needs_flush) = (Window::default(), false);
                return Poll::Ready(Ok(0));
            }
            Some(Chunk::Bytes(_)) => {
                ready!(self.with_leading_bytes(|slices| stream.poll_write_vectored(cx, slices)))?
            }
            Some(Chunk::File { slice, bytes }) => {
                let window =
                    ready!(
                        self.window
                            .poll_fill(cx, slice, self.skip, bytes - self.skip)
                    )?;
                let written = ready!(stream.poll_write(cx, window))?;
                self.window.sent += written;
                written
            }
        };
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.needs_flush = true;
        self.advance(written);
        Poll::Ready(Ok(written))
    }
}

//! Sends response chunks where `sendfile` cannot be used: through TLS, and if a file range was
//! evicted from the page cache while its client was slow to read.
//!
//! File ranges are copied through one bounded buffer, the *window*, however large the response is.
//! The window is filled on the network thread if the data is in the page cache, and otherwise on a
//! blocking thread.
//!
//! Kernel TLS would keep `sendfile`, but many hosts lack its module, so both paths would be needed.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use tokio::io::AsyncWrite;

use ottla_broker::without_waiting;
use ottla_budget::Budget;
use ottla_ledger::Tenant;
use ottla_wire::Chunk;

use super::{FileSlice, Outbox};

/// Maximum bytes of a file range in memory: twelve full TLS records.
const WINDOW_BYTES: usize = 192 * 1024;

/// The budget for disk reads of evicted file ranges, and the tenant to charge.
#[derive(Clone, Copy)]
pub(crate) struct Rereads<'a> {
    pub(crate) slots: &'a Budget,
    /// `None` before the login, when no response has a file range.
    pub(crate) tenant: Option<&'a Tenant>,
}

/// The part of the first file range that is currently in memory.
#[derive(Default)]
pub(super) struct Window {
    bytes: Vec<u8>,
    sent: usize,
    loading: Option<BoxFuture<'static, io::Result<Vec<u8>>>>,
}

impl Window {
    pub(super) fn memory_bytes(&self) -> usize {
        self.loading
            .as_ref()
            .map_or(self.bytes.capacity(), |_| WINDOW_BYTES)
    }

    /// Returns whether bytes are being loaded, or have yet to be sent.
    pub(super) fn is_in_use(&self) -> bool {
        self.sent < self.bytes.len() || self.loading.is_some()
    }

    /// Returns the next bytes of `slice`, of which `skip` bytes are sent and `left` remain.
    fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        slice: &impl FileSlice,
        skip: usize,
        left: usize,
        rereads: Rereads<'_>,
    ) -> Poll<io::Result<&[u8]>> {
        if !self.is_in_use() {
            self.sent = 0;
            self.bytes.resize(left.min(WINDOW_BYTES), 0);
            // Check the page cache first. Even a non-blocking read of uncached data starts disk
            // I/O, which would bypass the `rereads` budget.
            let is_filled = slice.is_cached(skip..skip + self.bytes.len())
                && without_waiting(|| slice.read_exact_at(skip, &mut self.bytes)).is_ok();
            if !is_filled {
                let slice = slice.clone();
                let mut bytes = std::mem::take(&mut self.bytes);
                let slots = rereads.slots.clone();
                let tenant = rereads
                    .tenant
                    .ok_or(io::ErrorKind::PermissionDenied)?
                    .clone();
                self.loading = Some(Box::pin(async move {
                    let slot = slots.acquire(&tenant, 1).await;
                    let read = move || {
                        let _slot = slot;
                        slice.read_exact_at(skip, &mut bytes).map(|()| bytes)
                    };
                    tokio::task::spawn_blocking(read).await?
                }));
            }
        }
        if let Some(loading) = &mut self.loading {
            let loaded = ready!(Pin::new(loading).poll(cx));
            self.loading = None;
            self.bytes = loaded?;
        }
        Poll::Ready(Ok(&self.bytes[self.sent..]))
    }
}

impl<F: FileSlice> Outbox<F> {
    /// Writes the next bytes, or flushes if the queue is empty.
    pub(super) fn poll_write_copied(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncWrite + Unpin),
        rereads: Rereads<'_>,
    ) -> Poll<io::Result<usize>> {
        let stream = Pin::new(stream);
        let written = match self.chunks.front() {
            None => {
                ready!(stream.poll_flush(cx))?;
                self.window = Window::default();
                self.needs_flush = false;
                return Poll::Ready(Ok(0));
            }
            Some(Chunk::Bytes(_)) => {
                ready!(self.with_leading_bytes(|slices| stream.poll_write_vectored(cx, slices)))?
            }
            Some(Chunk::File { slice, bytes }) => {
                let window = ready!(self.window.poll_fill(
                    cx,
                    slice,
                    self.skip,
                    bytes - self.skip,
                    rereads
                ))?;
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

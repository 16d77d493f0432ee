//! Forwards the bytes of a TCP connection through a simulated network, which can be partitioned or
//! slow.
//!
//! # Invariants
//! * No byte is lost or reordered. The end of the stream is held back like a byte, so during a
//!   partition neither side learns that the other side has closed.

use std::{io, time::Duration};

use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

const CHUNK_BYTES: usize = 64 << 10;
/// Together with `CHUNK_BYTES`, bounds the buffered bytes in one direction. When the buffer is
/// full, TCP flow control blocks the sender.
const CHUNKS_IN_FLIGHT: usize = 256;

/// The state of the network between a node and the other nodes, or between a node and the clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Link {
    #[default]
    Healthy,
    /// No byte passes and no connection is closed.
    Partitioned,
    /// Bytes arrive this much later, in each direction.
    Delayed(Duration),
}

/// The network links that a connection crosses. The connection is blocked if any link is
/// partitioned, and otherwise has the longest of their delays.
#[derive(Clone, Debug)]
pub(crate) struct Route(pub Vec<watch::Receiver<Link>>);

impl Route {
    /// Waits until something that was sent at `sent` reaches the other side. Cancel-safe.
    pub(crate) async fn arrival(&mut self, sent: Instant) {
        loop {
            let mut is_partitioned = false;
            let mut delay = Duration::ZERO;
            for link in &mut self.0 {
                match *link.borrow_and_update() {
                    Link::Healthy => {}
                    Link::Partitioned => is_partitioned = true,
                    Link::Delayed(by) => delay = delay.max(by),
                }
            }
            if !is_partitioned && sent.elapsed() >= delay {
                return;
            }
            let changes = self.0.iter_mut().map(|link| {
                Box::pin(async {
                    if link.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                })
            });
            tokio::select! {
                _ = futures::future::select_all(changes) => {}
                () = sleep_until(sent + delay), if !is_partitioned => {}
            }
        }
    }

    /// Copies `from` to `to` until `from` ends or fails, and then shuts `to` down. A delay adds
    /// latency but does not reduce throughput, because the delays of consecutive chunks overlap.
    ///
    /// # Errors
    /// `to` cannot be written.
    pub(crate) async fn pass(
        mut self,
        from: &mut (dyn AsyncRead + Send + Unpin),
        to: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> io::Result<()> {
        let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let read = async {
            let mut buffer = BytesMut::new();
            loop {
                if buffer.capacity() < CHUNK_BYTES / 16 {
                    buffer.reserve(CHUNK_BYTES);
                }
                let length = from.read_buf(&mut buffer).await.unwrap_or(0);
                // An empty chunk is the end of the stream.
                if sender.send((Instant::now(), buffer.split())).await.is_err() || length == 0 {
                    return Ok(());
                }
            }
        };
        let write = async {
            while let Some((sent, chunk)) = in_flight.recv().await {
                self.arrival(sent).await;
                if chunk.is_empty() {
                    break;
                }
                to.write_all(&chunk).await?;
            }
            to.shutdown().await
        };
        tokio::try_join!(read, write).map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::duplex, time::timeout};

    use super::*;

    const DELAY: Duration = Duration::from_millis(30);

    #[tokio::test]
    async fn a_delay_or_partition_holds_back_both_the_bytes_and_the_end_of_the_stream() {
        let (link, watched) = watch::channel(Link::Delayed(DELAY));
        let (mut near, mut from) = duplex(64);
        let (mut to, mut far) = duplex(64);
        let check = async {
            let start = Instant::now();
            near.write_u8(1).await.unwrap();
            assert_eq!(far.read_u8().await.unwrap(), 1);
            assert!(start.elapsed() >= DELAY);
            link.send_replace(Link::Partitioned);
            near.write_u8(2).await.unwrap();
            drop(near);
            assert!(timeout(2 * DELAY, far.read_u8()).await.is_err());
            link.send_replace(Link::Healthy);
            let mut rest = Vec::new();
            far.read_to_end(&mut rest).await.unwrap();
            assert_eq!(rest, [2]);
        };
        let (passed, ()) = tokio::join!(Route(vec![watched]).pass(&mut from, &mut to), check);
        passed.unwrap();
    }
}

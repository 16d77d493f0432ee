//! Charges a tenant for the receive buffers that the kernel has enlarged (guarantee `bounded-resources`).
//!
//! Linux enlarges a buffer while its connection is read quickly, up to `net.ipv4.tcp_rmem`, and never
//! shrinks it. A client can fill all of it once the connection is paused. No socket option limits that
//! growth, but setting a size ends it.

use std::io;

use socket2::SockRef;
use tokio::net::TcpStream;

use ottla_budget::{Budget, Lease};
use ottla_ledger::Tenant;

/// The buffer size that is not charged, and the bytes that are read between two checks of the size.
const FREE_BYTES: usize = 256 << 10;

/// The charge for one connection's receive buffer.
#[derive(Default)]
pub(super) struct ReceiveBuffer {
    unchecked_bytes: usize,
    lease: Option<Lease>,
}

impl ReceiveBuffer {
    /// Counts `bytes` that were read. If the buffer has grown beyond the tenant's share of `budget`, gives
    /// it a small, fixed size.
    #[inline]
    pub(super) fn on_read(
        &mut self,
        bytes: usize,
        socket: &TcpStream,
        budget: &Budget,
        tenant: &Tenant,
    ) {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes >= FREE_BYTES {
            self.unchecked_bytes = 0;
            // After an error, the next read fails too.
            let _ = self.check(&SockRef::from(socket), budget, tenant);
        }
    }

    fn check(&mut self, socket: &SockRef<'_>, budget: &Budget, tenant: &Tenant) -> io::Result<()> {
        let bytes = socket.recv_buffer_size()?.saturating_sub(FREE_BYTES);
        let lease = self.lease.get_or_insert_with(|| budget.charge(tenant, 0));
        if bytes > lease.amount() {
            lease.resize(bytes);
            if !lease.is_within_share() {
                lease.resize(0);
                // Linux doubles the value, for its own bookkeeping.
                socket.set_recv_buffer_size(FREE_BYTES / 2)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_buffer_beyond_the_tenants_share_gets_a_fixed_size() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (capacity, is_kept) in [(1 << 30, true), (1 << 10, false)] {
            let socket = TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            let size = || SockRef::from(&socket).recv_buffer_size().unwrap();
            SockRef::from(&socket)
                .set_recv_buffer_size(FREE_BYTES)
                .unwrap();
            let grown = size();
            let budget = Budget::new("bytes", capacity);
            let mut buffer = ReceiveBuffer::default();
            buffer.on_read(FREE_BYTES, &socket, &budget, &Tenant::named("a"));
            assert_eq!(size(), if is_kept { grown } else { FREE_BYTES });
            assert_eq!(budget.usage().used, size() - FREE_BYTES);
        }
    }
}

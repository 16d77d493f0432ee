//! Finds the local process at the other end of a TCP connection, from Linux's `/proc`.

use std::{fs, net::SocketAddr};

/// Returns the first of the processes `candidates` that has the socket from `peer` to `local`.
///
/// Blocks on `/proc`. `None` if the socket is closed, or its process belongs to another user.
pub fn socket_owner(
    peer: SocketAddr,
    local: SocketAddr,
    candidates: impl IntoIterator<Item = u32>,
) -> Option<u32> {
    // A JVM reaches IPv4 addresses from IPv6 sockets.
    let inode = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .find_map(|table| find_inode(&fs::read_to_string(table).ok()?, peer, local))?;
    let link = format!("socket:[{inode}]");
    candidates.into_iter().find(|pid| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten();
        (descriptors.flatten())
            .any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == *link))
    })
}

/// The columns are those of proc_net(5): slot, local address, remote address, ..., inode.
fn find_inode(table: &str, from: SocketAddr, to: SocketAddr) -> Option<u64> {
    let (from, to) = (
        format!(":{:04X}", from.port()),
        format!(":{:04X}", to.port()),
    );
    table
        .lines()
        .filter(|line| line.contains(&from))
        .find_map(|line| {
            let columns: Vec<&str> = line.split_whitespace().collect();
            let is_match = columns.get(1)?.ends_with(&from) && columns.get(2)?.ends_with(&to);
            let inode = columns.get(9)?.parse().ok()?;
            (is_match && inode != 0).then_some(inode)
        })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_belongs_to_the_process_that_opened_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let client = TcpStream::connect(local).unwrap();
        let (peer, own) = (client.local_addr().unwrap(), std::process::id());
        assert_eq!(socket_owner(peer, local, [1, own]), Some(own));
        assert_eq!(socket_owner(peer, local, [1]), None);
    }
}

//! Finds the local process at the other end of a TCP connection, from Linux's `/proc`.

use std::{fs, net::SocketAddr};

use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

/// Returns the first of the processes `candidates` that has the socket from `peer` to `local`.
///
/// This function blocks while it reads `/proc`. Returns `None` if the socket is closed, or its
/// process belongs to another user.
pub(crate) fn socket_owner(
    peer: SocketAddr,
    local: SocketAddr,
    candidates: impl IntoIterator<Item = u32>,
) -> Option<u32> {
    let inode = query_inode(peer, local).or_else(|| {
        // A JVM reaches IPv4 addresses from IPv6 sockets.
        ["/proc/net/tcp", "/proc/net/tcp6"]
            .into_iter()
            .find_map(|table| find_inode(&fs::read_to_string(table).ok()?, peer, local))
    });
    let inode = inode.filter(|inode| *inode != 0)?;
    let link = format!("socket:[{inode}]");
    candidates.into_iter().find(|pid| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten();
        descriptors
            .flatten()
            .any(|entry| fs::read_link(entry.path()).is_ok_and(|target| target == *link))
    })
}

/// Looks up one IPv4 connection with sock_diag(7), which not every kernel has. Reading the tables
/// in `/proc` instead takes about 10 ms of CPU time. The inode is 0 if the socket is closed.
fn query_inode(from: SocketAddr, to: SocketAddr) -> Option<u64> {
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20u16.to_ne_bytes();
    const NLM_F_REQUEST: [u8; 2] = 1u16.to_ne_bytes();
    const AF_INET: u8 = 2;
    const IPPROTO_TCP: u8 = 6;
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (from, to) else {
        return None;
    };
    let request: [&[u8]; 13] = [
        // nlmsghdr: length, type, flags, sequence number and port id.
        &72u32.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY,
        &NLM_F_REQUEST,
        &[0; 8],
        // inet_diag_req_v2: family, protocol, no extensions, all states.
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &[0xff; 4],
        // inet_diag_sockid: ports, 16-byte addresses, any interface, no cookie.
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
        &from.ip().octets(),
        &[0; 12],
        &to.ip().octets(),
        &[0; 12 + 4],
        &[0xff; 8],
    ];
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let protocol = netlink::SOCK_DIAG;
    let socket = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        flags,
        Some(protocol),
    )
    .ok()?;
    rustix::io::write(&socket, &request.concat()).ok()?;
    // The kernel has queued its response by now: nlmsghdr, then inet_diag_msg, which ends with the
    // inode.
    let mut response = [0; 88];
    let length = rustix::io::read(&socket, &mut response).ok()?;
    let inode = u32::from_ne_bytes(*response.last_chunk()?);
    (length == response.len() && response[4..6] == SOCK_DIAG_BY_FAMILY).then_some(inode.into())
}

/// Finds a connection's inode in the text of `/proc/net/tcp`. The columns are those of proc_net(5):
/// slot, local address, remote address, ..., inode.
fn find_inode(table: &str, from: SocketAddr, to: SocketAddr) -> Option<u64> {
    let from = format!(":{:04X}", from.port());
    let to = format!(":{:04X}", to.port());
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
        let peer = client.local_addr().unwrap();
        let own = std::process::id();
        assert_eq!(socket_owner(peer, local, [1, own]), Some(own));
        assert_eq!(socket_owner(peer, local, [1]), None);
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        if let Some(listed) = find_inode(&table, peer, local) {
            assert!(query_inode(peer, local).is_none_or(|inode| inode == listed));
        }
    }
}

//! Opens TCP connections to other nodes by name.
//!
//! # Invariant
//! A refused connection shows that a node is dead only if its address was just resolved (guarantee
//! `fast-failover`).

use std::{io, net::IpAddr, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{net::TcpStream, time::sleep};

use ottla_metadata::sessions::Dial;

use crate::{
    resolver::Resolver,
    timeouts::{Step, Timeouts},
};

/// How long to wait for one IP address of a host before its next address is tried as well (RFC
/// 8305).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// How often the name of a silent host is looked up again during an attempt.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(500);

/// The DNS cache and the adaptive timeouts, which all connectors of a node share.
#[derive(Debug, Default)]
pub(crate) struct Paths {
    resolver: Resolver,
    pub(crate) timeouts: Timeouts,
}

impl Paths {
    /// Connects to `address` (`host:port`). The timeout of at least `min` begins after the lookup.
    pub(crate) async fn connect(&self, address: &str, min: Duration) -> io::Result<TcpStream> {
        let (host, port) = split(address)?;
        let addresses = self.resolver.resolve(host).await?.addresses;
        let connecting = connect_any(&addresses, port);
        let socket = tokio::select! {
            biased;
            socket = self.timeouts.run(address, Step::Tcp, min, connecting) => socket??,
            error = self.until_moved(host, &addresses) => return Err(error),
        };
        socket.set_nodelay(true)?;
        Ok(socket)
    }

    pub(crate) async fn resolve_ahead(&self, address: &str) {
        if let Ok((host, _)) = split(address)
            && !self.resolver.has_answer(host)
        {
            // A failed lookup can be ignored here, because the resolver logs it.
            let _ = self.resolver.resolve(host).await;
        }
    }

    async fn until_moved(&self, host: &str, addresses: &[IpAddr]) -> io::Error {
        loop {
            sleep(LOOKUP_INTERVAL).await;
            match self.resolver.resolve(host).await {
                Ok(answer) if answer.addresses.iter().all(|ip| addresses.contains(ip)) => {}
                Ok(_) => return io::Error::other(format!("{host} has a new address")),
                Err(error) => return error,
            }
        }
    }

    pub(crate) async fn dial(&self, address: &str) -> Dial {
        let Ok((host, port)) = split(address) else {
            return Dial::Unknown;
        };
        let Ok(answer) = self.resolver.resolve(host).await else {
            return Dial::Unknown;
        };
        let connected = connect_any(&answer.addresses, port).await;
        match connected.map_err(|error| error.kind()) {
            Ok(_) => Dial::Accepted,
            Err(io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset)
                if answer.is_fresh =>
            {
                Dial::Refused
            }
            Err(_) => Dial::Unknown,
        }
    }
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::other(format!("{address:?} has no port")))
}

/// Returns the first connection that succeeds, or the last error.
async fn connect_any(addresses: &[IpAddr], port: u16) -> io::Result<TcpStream> {
    let mut untried = addresses.iter();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::other("the name has no address");
    loop {
        attempts.extend(untried.next().map(|ip| TcpStream::connect((*ip, port))));
        tokio::select! {
            ended = attempts.next() => match ended {
                Some(Ok(socket)) => return Ok(socket),
                Some(Err(error)) => last_error = error,
                None => return Err(last_error),
            },
            () = sleep(NEXT_ADDRESS_DELAY), if untried.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolver::tests::scripted;

    #[tokio::test]
    async fn a_refused_connection_is_evidence_only_at_a_freshly_resolved_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (resolver, results) = scripted();
        let timeouts = Timeouts::default();
        let paths = Paths { resolver, timeouts };
        assert_eq!(paths.dial(&address.to_string()).await, Dial::Accepted);
        drop(listener);
        assert_eq!(paths.dial(&address.to_string()).await, Dial::Refused);
        let named = format!("a:{}", address.port());
        results.send(Ok(vec![address.ip()])).unwrap();
        assert_eq!(paths.dial(&named).await, Dial::Refused);
        assert_eq!(paths.dial(&named).await, Dial::Unknown);
    }

    #[tokio::test]
    async fn every_address_of_a_name_is_tried() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let addresses = [IpAddr::from([127, 0, 0, 2]), address.ip()];
        let socket = connect_any(&addresses, address.port()).await.unwrap();
        assert_eq!(socket.peer_addr().unwrap(), address);
    }
}

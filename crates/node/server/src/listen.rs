//! Binds all of a node's listeners before any role starts.

use std::{
    io,
    net::{Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs},
};

use ottla_config::{Listener, ServerConfig};
use ottla_security::SecurityProtocol;
use socket2::{Domain, Protocol, Socket, Type};

use crate::exit::ExitReason;

pub(crate) const HTTP_LISTENER: &str = "http.listener";
pub(crate) const REGISTRY_LISTENER: &str = "ottla.schema.registry.listener";

/// A node's bound sockets. All except the Kafka and registry sockets are already listening.
pub(crate) struct BoundListeners {
    /// Sockets for Kafka clients and replication. The gateway calls `listen` on them later.
    pub(crate) clients: Vec<Bound>,
    /// Controller gRPC sockets; empty on a broker-only node.
    pub(crate) controllers: Vec<Bound>,
    /// Socket for metrics and health checks; `None` if HTTP is disabled.
    pub(crate) http: Option<TcpListener>,
    pub(crate) registry: Option<TcpListener>,
}

pub(crate) struct Bound {
    pub(crate) name: String,
    pub(crate) protocol: SecurityProtocol,
    pub(crate) socket: TcpListener,
    pub(crate) advertised: Option<(String, u16)>,
}

impl BoundListeners {
    /// Binds all configured listeners. The error names the listener that failed.
    pub(crate) fn bind(config: &ServerConfig) -> Result<BoundListeners, ExitReason> {
        let backlog = config.network.socket_listen_backlog_size;
        let bind = |listener: &Listener| bind_listener(listener, Some(backlog));
        let bind_only = |listener: &Listener| bind_listener(listener, None);
        let listeners = &config.listeners;
        let mut clients = Vec::new();
        for listener in &listeners.clients {
            let bound = bind_only(listener)?;
            let second = bind_ipv6_loopback(&listener.host, &bound);
            clients.extend([Some(bound), second].into_iter().flatten());
        }
        Ok(BoundListeners {
            clients,
            controllers: listeners
                .controllers
                .iter()
                .map(bind)
                .collect::<Result<_, _>>()?,
            registry: listeners.registry.as_ref().map(bind_registry).transpose()?,
            http: bind_http(config, backlog)?,
        })
    }

    pub(crate) fn inter_broker_address(&self, config: &ServerConfig) -> Option<&(String, u16)> {
        let name = config.listeners.inter_broker.as_ref()?;
        let bound = self.clients.iter().find(|bound| bound.name == *name)?;
        bound.advertised.as_ref()
    }
}

/// Fails as [`BoundListeners::bind`] does if the host of a listener has no address. Binds nothing.
pub(crate) fn resolve_hosts(config: &ServerConfig) -> Result<(), ExitReason> {
    let listeners = &config.listeners;
    let kafka = listeners.clients.iter().chain(&listeners.controllers);
    let kafka = kafka.map(|listener| (listener.name.as_str(), &listener.host, listener.port));
    let http = [
        (REGISTRY_LISTENER, &listeners.registry),
        (HTTP_LISTENER, &listeners.http),
    ];
    let http = http.into_iter().filter_map(|(name, address)| {
        let (host, port) = address.as_ref()?;
        Some((name, host, *port))
    });
    for (name, host, port) in kafka.chain(http) {
        resolve(host, port).map_err(|error| bind_error(name, host, port, error))?;
    }
    Ok(())
}

/// Binds the HTTP listener. Failing to bind the default port is only a warning, because a
/// configuration written for Kafka does not reserve that port.
fn bind_http(config: &ServerConfig, backlog: i32) -> Result<Option<TcpListener>, ExitReason> {
    let Some((host, port)) = &config.listeners.http else {
        return Ok(None);
    };
    match bind_address(host, *port, Some(backlog)) {
        Ok(socket) => Ok(Some(socket)),
        Err(error) if config.statics().explicit(HTTP_LISTENER).is_none() => {
            tracing::warn!(port, %error, "running without metrics and health checks: set http.listener");
            Ok(None)
        }
        Err(error) => Err(bind_error(HTTP_LISTENER, host, *port, error)),
    }
}

fn bind_registry((host, port): &(String, u16)) -> Result<TcpListener, ExitReason> {
    bind_address(host, *port, None)
        .map_err(|error| bind_error(REGISTRY_LISTENER, host, *port, error))
}

fn bind_listener(listener: &Listener, backlog: Option<i32>) -> Result<Bound, ExitReason> {
    let socket = bind_address(&listener.host, listener.port, backlog)
        .map_err(|error| bind_error(&listener.name, &listener.host, listener.port, error))?;
    let bound_port = socket
        .local_addr()
        .map_or(listener.port, |address| address.port());
    // With port 0 the OS picks a free port, so advertise the port that was actually bound.
    let advertised = listener.advertised.clone().map(|(host, port)| match port {
        0 => (host, bound_port),
        port => (host, port),
    });
    Ok(Bound {
        name: listener.name.clone(),
        protocol: listener.protocol,
        socket,
        advertised,
    })
}

/// Adds a socket on `::1` to a listener whose host name, such as `localhost`, also has that
/// address.
///
/// Clients try `::1` first. After a refused connection, librdkafka 2.16 bootstraps again, and can
/// fail the admin request that it has meanwhile sent over IPv4 with `_DESTROY_BROKER`.
fn bind_ipv6_loopback(host: &str, first: &Bound) -> Option<Bound> {
    let port = first
        .socket
        .local_addr()
        .ok()
        .filter(SocketAddr::is_ipv4)?
        .port();
    let mut addresses = (host, port).to_socket_addrs().ok()?;
    let address = addresses.find(|address| address.ip() == Ipv6Addr::LOCALHOST)?;
    Some(Bound {
        name: first.name.clone(),
        protocol: first.protocol,
        socket: bind(address, None).ok()?,
        advertised: None,
    })
}

fn bind_error(name: &str, host: &str, port: u16, error: io::Error) -> ExitReason {
    ExitReason::Bind {
        listener: name.to_owned(),
        address: format!("{host}:{port}"),
        error,
    }
}

/// Returns the addresses to try, in the JVM's order: a wildcard is dual-stack if the kernel has IPv6,
/// and a name prefers its IPv4 address.
fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if matches!(host, "" | "0.0.0.0") {
        return Ok(vec![([0_u16; 8], port).into(), ([0_u8; 4], port).into()]);
    }
    let mut resolved: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    resolved.sort_by_key(SocketAddr::is_ipv6);
    Ok(resolved)
}

/// Binds the first usable address of a host. Without a backlog the socket does not listen.
fn bind_address(host: &str, port: u16, backlog: Option<i32>) -> io::Result<TcpListener> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in resolve(host, port)? {
        match bind(address, backlog) {
            Ok(listener) => return Ok(listener),
            // Do not try the host's next address, or two nodes could share one host name and port.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn bind(address: SocketAddr, backlog: Option<i32>) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // With SO_REUSEADDR, another process can bind the port until this socket listens. So a socket
    // that listens later sets the option only if binding fails without it: after a restart, while
    // old connections linger.
    if backlog.is_some() || socket.bind(&address.into()).is_err() {
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
    }
    if let Some(backlog) = backlog {
        socket.listen(backlog)?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_zero_is_advertised_as_the_bound_port() {
        let listener = Listener {
            protocol: SecurityProtocol::Plaintext,
            name: "PLAINTEXT".to_owned(),
            host: "127.0.0.1".to_owned(),
            port: 0,
            advertised: Some(("127.0.0.1".to_owned(), 0)),
        };
        let bound = bind_listener(&listener, Some(10)).unwrap();
        let port = bound.socket.local_addr().unwrap().port();
        assert_ne!(port, 0);
        assert_eq!(bound.advertised, Some(("127.0.0.1".to_owned(), port)));
    }

    #[test]
    fn bind_error_names_the_listener_and_port() {
        let taken = bind_address("127.0.0.1", 0, Some(10)).unwrap();
        let port = taken.local_addr().unwrap().port();
        let listener = Listener {
            protocol: SecurityProtocol::Plaintext,
            name: "A".to_owned(),
            host: "127.0.0.1".to_owned(),
            port,
            advertised: None,
        };
        let error = bind_listener(&listener, Some(10))
            .err()
            .unwrap()
            .to_string();
        assert!(
            error.contains("listener A") && error.contains(&port.to_string()),
            "{error}"
        );
    }

    #[test]
    fn a_port_is_reserved_and_refuses_connections_until_it_listens() {
        let reserved = bind_address("127.0.0.1", 0, None).unwrap();
        let address = reserved.local_addr().unwrap();
        assert!(bind_address("127.0.0.1", address.port(), None).is_err());
        assert!(std::net::TcpStream::connect(address).is_err());
    }

    #[test]
    fn an_empty_host_also_accepts_ipv4_connections() {
        let every = bind_address("", 0, Some(10)).unwrap();
        let port = every.local_addr().unwrap().port();
        std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    }
}

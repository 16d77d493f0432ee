//! TLS: key and trust stores, rustls configurations, reloading, and certificate principals.
//!
//! Stores are reloaded when the contents of their files change. Reloading only on a dynamic config
//! change, as Kafka does, would put store passwords into the metadata log, and need an admin call
//! after each renewal.

use std::{io, sync::Arc};

use rustls::{ClientConfig, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::stream::{BufferedSocket, Stream};

mod config;
mod mapper;
mod reload;
mod stores;
mod trial;
mod verify;
mod version1;

pub(crate) use config::{
    ServerTls, checks_host, client_auth, client_config, explain, own_certificate, server_config,
};
pub use mapper::{MappingRuleError, PrincipalMapper};
pub(crate) use reload::Reloading;
pub(crate) use trial::Trial;

/// Performs the client side of a handshake with `host`.
pub(crate) async fn connect(
    config: Arc<ClientConfig>,
    host: &str,
    socket: TcpStream,
) -> io::Result<Stream> {
    let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    let handshake = Box::pin(TlsConnector::from(config).connect(host, BufferedSocket::new(socket)));
    Ok(Stream::tls(handshake.await.map_err(explain)?.into()))
}

//! The client side of a security protocol, for Kafka clients and for connections between nodes.

mod http;

use std::{io, sync::Arc};

use rustls::ClientConfig;
use tokio::net::TcpStream;

use ottla_types::ScramMechanism;

use crate::{
    error::SettingError,
    properties::Properties,
    protocol::{Mechanism, SecurityProtocol},
    sasl::SaslClient,
    stream::Stream,
    tls::{self, Reloading},
};

pub use http::HttpRequest;

/// The TLS and SASL configuration of outgoing connections. The default is plaintext.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    protocol: SecurityProtocol,
    tls: Option<Arc<Reloading<ClientConfig>>>,
    sasl: Option<Arc<SaslClient>>,
}

impl ClientSecurity {
    /// Reads client properties with the key names of the Java client or of librdkafka.
    ///
    /// # Errors
    /// A setting is missing, invalid or unsupported, or a key store or trust store cannot be
    /// loaded.
    pub fn from_properties(properties: &Properties) -> Result<ClientSecurity, SettingError> {
        let mechanism_key = properties
            .first(&["sasl.mechanism", "sasl.mechanisms"])
            .map_or("sasl.mechanism", |(key, _)| key);
        ClientSecurity::new(
            properties,
            properties.parse("security.protocol", "PLAINTEXT")?,
            mechanism_key,
        )
    }

    /// Reads the settings with which a node connects to the listener `name` of other nodes.
    /// `mechanism_key` is the config key that selects the SASL mechanism.
    ///
    /// # Errors
    /// A setting is missing, invalid or unsupported, or a key store or trust store cannot be
    /// loaded.
    pub fn for_listener(
        properties: &Properties,
        name: &str,
        protocol: SecurityProtocol,
        mechanism_key: &str,
    ) -> Result<ClientSecurity, SettingError> {
        if protocol.uses_sasl() {
            // Report a missing mechanism under its documented key, which has no listener prefix.
            properties.parse::<Mechanism>(mechanism_key, "GSSAPI")?;
        }
        ClientSecurity::new(&properties.for_listener(name), protocol, mechanism_key)
    }

    fn new(
        properties: &Properties,
        protocol: SecurityProtocol,
        mechanism_key: &str,
    ) -> Result<ClientSecurity, SettingError> {
        let tls = || Reloading::new(properties, Box::new(tls::client_config));
        let sasl = || SaslClient::new(properties, properties.parse(mechanism_key, "GSSAPI")?);
        Ok(ClientSecurity {
            protocol,
            tls: protocol.uses_tls().then(tls).transpose()?,
            sasl: protocol.uses_sasl().then(sasl).transpose()?.map(Arc::new),
        })
    }

    /// Applies changed TLS settings to new connections. If the new keystore or truststore cannot be
    /// loaded, new connections fail.
    pub async fn reconfigure_tls(&self, properties: &Properties) {
        if let Some(tls) = &self.tls {
            tls.reconfigure(properties).await;
        }
    }

    /// Marks these as settings for connections to other nodes, which know this node as `host`. From
    /// now on, changed store files are used only if a test handshake shows that peers accept them.
    pub async fn try_stores_first(&self, host: &str) {
        if let Some(tls) = &self.tls {
            tls.try_stores_first(self.protocol, host).await;
        }
    }

    /// Returns why the current keystore or truststore files are not in use: they are invalid, or
    /// other nodes would reject them.
    pub fn rejected_stores(&self) -> Option<Arc<SettingError>> {
        self.tls.as_ref()?.rejection()
    }

    /// Reloads changed TLS stores and keeps an OAuth token cached, so that no connection waits for
    /// either. Drop the future to stop.
    pub async fn maintain(&self) {
        let stores = async {
            if let Some(tls) = &self.tls {
                tls.follow_files().await;
            }
        };
        let token = async {
            if let Some(sasl) = &self.sasl {
                sasl.prefetch().await;
            }
        };
        tokio::join!(stores, token);
    }

    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }

    pub fn sasl(&self) -> Option<&SaslClient> {
        self.sasl.as_deref()
    }

    /// Returns the user and mechanism, if the login is with SCRAM.
    pub fn scram_credential(&self) -> Option<(String, ScramMechanism)> {
        let sasl = self.sasl()?;
        match sasl.mechanism() {
            Mechanism::Scram(mechanism) => Some((sasl.user()?.to_owned(), mechanism)),
            Mechanism::Plain | Mechanism::OAuthBearer => None,
        }
    }

    /// Performs the TLS handshake with `host`, if any. The caller sets the timeout. A rejection by
    /// either side has the kind `InvalidData`.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<Stream> {
        let Some(tls) = &self.tls else {
            return Ok(Stream::Plain(socket));
        };
        tls.refresh().await;
        tls::connect(tls.current()?, host, socket).await
    }
}

//! The server side of a listener's security protocol.

use std::{io, sync::Arc, time::Duration};

use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::{
    client::ClientSecurity,
    error::SettingError,
    jaas,
    principal::Principal,
    properties::Properties,
    protocol::{Mechanism, SecurityProtocol},
    sasl::SaslServer,
    stream::{BufferedSocket, Stream},
    tls::{self, PrincipalMapper, Reloading, ServerTls, Trial},
};

const CLIENT_AUTH: &str = "ssl.client.auth";

/// The TLS and SASL settings with which one listener authenticates the connections that it accepts.
#[derive(Debug, Default)]
pub struct ListenerSecurity {
    name: String,
    protocol: SecurityProtocol,
    tls: Option<(Arc<Reloading<ServerTls>>, PrincipalMapper)>,
    sasl: Option<Arc<SaslServer>>,
    login_timeout: Duration,
    requires_certificate: bool,
    warnings: Vec<String>,
}

impl ListenerSecurity {
    /// Reads the listener's settings and loads its key store, trust store and JAAS file.
    ///
    /// # Errors
    /// A setting is missing, invalid or unsupported, or a file that it names cannot be loaded.
    pub fn new(
        properties: &Properties,
        name: &str,
        protocol: SecurityProtocol,
    ) -> Result<ListenerSecurity, SettingError> {
        let properties = properties.for_listener(name);
        properties.check_class("principal.builder.class", &["DefaultKafkaPrincipalBuilder"])?;
        let mut listener = ListenerSecurity {
            protocol,
            login_timeout: Duration::from_millis(
                properties.parse("ottla.login.timeout.ms", "30000")?,
            ),
            ..ListenerSecurity::plaintext(name)
        };
        if protocol.uses_tls() {
            listener.configure_tls(&properties)?;
        }
        if protocol.uses_sasl() {
            let sasl = SaslServer::new(&properties)?;
            for mechanism in sasl.mechanisms() {
                if !protocol.uses_tls() && !matches!(mechanism, Mechanism::Scram(_)) {
                    listener.warnings.push(format!(
                        "{mechanism} without TLS exposes credentials to the network"
                    ));
                }
            }
            let ignored = sasl
                .mechanisms()
                .find_map(|mechanism| jaas::ignored_line(&properties.for_mechanism(mechanism)));
            listener
                .warnings
                .extend(ignored.map(|line| line.to_string()));
            if sasl
                .validator()
                .is_some_and(|validator| validator.is_unencrypted())
            {
                listener
                    .warnings
                    .push("the JWKS endpoint does not use https".to_owned());
            }
            listener.sasl = Some(Arc::new(sasl));
        }
        Ok(listener)
    }

    /// Returns a listener without encryption or authentication.
    pub fn plaintext(name: &str) -> ListenerSecurity {
        ListenerSecurity {
            name: name.to_owned(),
            login_timeout: Duration::from_secs(30),
            ..ListenerSecurity::default()
        }
    }

    fn configure_tls(&mut self, properties: &Properties) -> Result<(), SettingError> {
        let client_auth = tls::client_auth(properties, self.protocol);
        if client_auth != tls::client_auth(properties, SecurityProtocol::Ssl) {
            self.warnings.push(format!(
                "{CLIENT_AUTH} applies to SASL_SSL only with the listener prefix (KIP-684)"
            ));
        }
        self.requires_certificate = client_auth == "required";
        let tls = Reloading::new(
            properties,
            Box::new(move |properties| tls::server_config(properties, &client_auth)),
        )?;
        let now = x509_parser::time::ASN1Time::now().timestamp();
        if tls.current().is_ok_and(|tls| tls.expires_at < now) {
            self.warnings.push("the certificate has expired".to_owned());
        }
        self.tls = Some((
            tls,
            properties.parse("ssl.principal.mapping.rules", "DEFAULT")?,
        ));
        Ok(())
    }

    /// Checks the TLS settings of the listener `name`, for both ends of a connection. Reads files.
    ///
    /// # Errors
    /// A TLS setting is missing or invalid, or a store cannot be loaded.
    pub fn check_tls(
        properties: &Properties,
        name: &str,
        protocol: SecurityProtocol,
    ) -> Result<(), SettingError> {
        let properties = properties.for_listener(name);
        let mut listener = ListenerSecurity {
            protocol,
            ..ListenerSecurity::default()
        };
        listener.configure_tls(&properties)?;
        tls::checks_host(&properties).map(drop)
    }

    /// Checks, as Kafka does for the inter-broker listener, that a node with the `new` settings and
    /// one with the `current` ones can connect to each other as `host`. Reads files.
    ///
    /// If the current settings already fail a handshake, any new settings are accepted.
    ///
    /// # Errors
    /// The handshake fails in either direction, or the new settings do not load.
    pub fn check_tls_between_nodes(
        current: &Properties,
        new: &Properties,
        name: &str,
        protocol: SecurityProtocol,
        host: &str,
    ) -> Result<(), SettingError> {
        let trial = Trial::new(&current.for_listener(name), protocol, host);
        trial.check_both_directions(&new.for_listener(name))
    }

    /// Marks this as a listener on which other nodes reach this one as `host`. From now on, changed
    /// store files that those nodes would reject do not replace the ones in use.
    pub async fn try_stores_first(&self, host: &str) {
        if let Some((tls, _)) = &self.tls {
            tls.try_stores_first(self.protocol, host).await;
        }
    }

    /// Returns why the current keystore or truststore files are not in use: they are invalid, or
    /// other nodes would reject them.
    pub fn rejected_stores(&self) -> Option<Arc<SettingError>> {
        let (tls, _) = self.tls.as_ref()?;
        tls.rejection()
    }

    /// Applies changed TLS settings to new connections, which fail if the new stores cannot be
    /// loaded. `ssl.client.auth` and the principal mapping keep their values.
    pub async fn reconfigure_tls(&self, properties: &Properties) {
        if let Some((tls, _)) = &self.tls {
            tls.reconfigure(properties).await;
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }

    /// Returns the SASL server, if clients must log in with SASL.
    pub fn sasl(&self) -> Option<&Arc<SaslServer>> {
        self.sasl.as_ref()
    }

    /// Returns whether a peer can connect without a certificate and without a SASL login.
    pub fn allows_anonymous(&self) -> bool {
        self.sasl.is_none() && !self.requires_certificate
    }

    /// Returns the principal that this node itself would get by connecting to this listener with
    /// `client`. Returns `None` if the principal comes from an OAuth token, or the certificate does
    /// not map to one.
    pub fn own_principal(
        &self,
        properties: &Properties,
        client: &ClientSecurity,
    ) -> Option<Principal> {
        let properties = properties.for_listener(&self.name);
        let client_auth = properties.get(CLIENT_AUTH).unwrap_or("none");
        match (client.sasl(), &self.tls) {
            (Some(sasl), _) => sasl.user().map(Principal::user),
            (None, Some((_, mapper))) if !client_auth.eq_ignore_ascii_case("none") => {
                mapper.principal(&tls::own_certificate(&properties)?).ok()
            }
            (None, _) => Some(Principal::anonymous()),
        }
    }

    /// Returns the time allowed for the TLS handshake, and again for the SASL login.
    pub fn login_timeout(&self) -> Duration {
        self.login_timeout
    }

    /// Returns descriptions of valid but risky settings, to be logged at startup.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the earliest expiry in the current certificate chain, in Unix seconds.
    pub fn certificate_expiry(&self) -> Option<i64> {
        let (tls, _) = self.tls.as_ref()?;
        Some(tls.current().ok()?.expires_at)
    }

    /// Performs the TLS handshake, if any. The principal comes from the client certificate on an
    /// `SSL` listener and is anonymous otherwise. A rejection has the kind `InvalidData`.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<(Stream, Principal)> {
        let Some((tls, mapper)) = &self.tls else {
            return Ok((Stream::Plain(socket), Principal::anonymous()));
        };
        let acceptor = TlsAcceptor::from(Arc::clone(&tls.current()?.config));
        let handshake = Box::pin(acceptor.accept(BufferedSocket::new(socket)));
        let stream = tokio::time::timeout(self.login_timeout, handshake)
            .await?
            .map_err(tls::explain)?;
        let principal = match stream.get_ref().1.peer_certificates() {
            Some([leaf, ..]) if self.sasl.is_none() => mapper
                .principal(leaf)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?,
            _ => Principal::anonymous(),
        };
        Ok((Stream::tls(stream.into()), principal))
    }

    /// Fetches the keys that sign OAUTHBEARER tokens. Call it once before accepting connections.
    ///
    /// # Errors
    /// The key set cannot be loaded. An HTTP endpoint is retried with exponential backoff first; a
    /// file is not.
    pub async fn load_keys(&self) -> Result<(), SettingError> {
        match self.sasl().and_then(|sasl| sasl.validator()) {
            Some(validator) => validator.load().await,
            None => Ok(()),
        }
    }

    /// Reloads changed TLS stores and refreshes token keys. Never returns; drop it to stop.
    pub async fn maintain(&self) {
        let stores = async {
            if let Some((tls, _)) = &self.tls {
                tls.follow_files().await;
            }
        };
        let keys = async {
            match self.sasl().and_then(|sasl| sasl.validator()) {
                Some(validator) => validator.maintain().await,
                None => std::future::pending().await,
            }
        };
        tokio::join!(stores, keys);
    }
}

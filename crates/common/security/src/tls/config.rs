//! Builds rustls configurations from Kafka's `ssl.*` keys.

use std::{io, sync::Arc};

use rustls::{
    CipherSuite, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection,
    SupportedCipherSuite, SupportedProtocolVersion,
    client::Resumption,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::ServerName,
    server::NoServerSessionStorage,
    sign::SingleCertAndKey,
    version::{TLS12, TLS13},
};

use super::{
    stores,
    verify::{ClientVerifier, ServerVerifier},
};
use crate::{error::SettingError, properties::Properties, protocol::SecurityProtocol};

const CIPHER_SUITES: &str = "ssl.cipher.suites";
const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";

pub(crate) struct ServerTls {
    pub(crate) config: Arc<ServerConfig>,
    /// The earliest expiry in the certificate chain, in Unix seconds.
    pub(crate) expires_at: i64,
}

/// Returns the effective `ssl.client.auth`. On a SASL_SSL listener, the key applies only with the
/// listener's prefix (KIP-684).
pub(crate) fn client_auth(properties: &Properties, protocol: SecurityProtocol) -> String {
    const KEY: &str = "ssl.client.auth";
    let applies = !protocol.uses_sasl() || properties.is_overridden(KEY);
    let value = properties.get(KEY).filter(|_| applies);
    value.unwrap_or("none").to_ascii_lowercase()
}

/// Builds a listener's configuration. `client_auth` is the effective `ssl.client.auth`.
pub(crate) fn server_config(
    properties: &Properties,
    client_auth: &str,
) -> Result<ServerTls, SettingError> {
    let provider = provider(properties)?;
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(properties)?)
        .map_err(|error| properties.error(CIPHER_SUITES, error))?;
    let identity = stores::identity(properties)?.ok_or_else(|| {
        properties.error(
            KEY_STORE,
            "a TLS listener needs a key store, or ssl.keystore.key",
        )
    })?;
    let builder = match (client_auth, stores::trusted(properties)?) {
        ("none", _) => builder.with_no_client_auth(),
        ("required" | "requested", Some(trusted)) => {
            let verifier = ClientVerifier::new(trusted, provider, client_auth == "required");
            builder.with_client_cert_verifier(Arc::new(
                verifier.map_err(|error| properties.error(TRUST_STORE, error))?,
            ))
        }
        ("required" | "requested", None) => {
            return Err(properties.error(TRUST_STORE, "ssl.client.auth needs a trust store"));
        }
        _ => return Err(properties.error("ssl.client.auth", "must be required, requested or none")),
    };
    let chain = identity
        .cert
        .iter()
        .flat_map(|der| stores::parse_certificate(der));
    let expires_at = chain
        .map(|parsed| parsed.validity().not_after.timestamp())
        .min()
        .unwrap_or_default();
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.ignore_client_order = true;
    // Disable session resumption: a resumed session would accept an expired client certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(ServerTls {
        config: Arc::new(config),
        expires_at,
    })
}

/// Builds a client's configuration. Without a trust store it trusts the system's authorities.
pub(crate) fn client_config(properties: &Properties) -> Result<ClientConfig, SettingError> {
    let check_host = checks_host(properties)?;
    let provider = provider(properties)?;
    let trusted = stores::trusted(properties)?
        .unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
    let verifier = ServerVerifier::new(trusted, Arc::clone(&provider), check_host)
        .map_err(|error| properties.error(TRUST_STORE, error))?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions(properties)?)
        .map_err(|error| properties.error(CIPHER_SUITES, error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match stores::identity(properties)? {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Runs a handshake in memory, in which the client expects the server to be `host`.
pub(crate) fn handshake(
    client: ClientConfig,
    server: Arc<ServerConfig>,
    host: &str,
) -> io::Result<()> {
    let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let client = ClientConnection::new(Arc::new(client), host.map_err(io::Error::other)?);
    let mut sender = Connection::from(client.map_err(io::Error::other)?);
    let mut receiver = Connection::from(ServerConnection::new(server).map_err(io::Error::other)?);
    while sender.wants_write() {
        let mut flight = Vec::new();
        while sender.wants_write() {
            sender.write_tls(&mut flight)?;
        }
        let mut unread = flight.as_slice();
        while !unread.is_empty() && receiver.read_tls(&mut unread)? > 0 {
            receiver.process_new_packets().map_err(io::Error::other)?;
        }
        std::mem::swap(&mut sender, &mut receiver);
    }
    if sender.is_handshaking() || receiver.is_handshaking() {
        Err(io::Error::other("the handshake did not finish"))
    } else {
        Ok(())
    }
}

/// Returns the DER certificate of the key store, if there is a valid one.
pub(crate) fn own_certificate(properties: &Properties) -> Option<Vec<u8>> {
    let identity = stores::identity(properties).ok()??;
    Some(identity.cert.first()?.to_vec())
}

/// Returns whether a client checks the server's host name.
pub(crate) fn checks_host(properties: &Properties) -> Result<bool, SettingError> {
    const KEY: &str = "ssl.endpoint.identification.algorithm";
    match properties.raw(KEY).map(str::to_ascii_lowercase).as_deref() {
        None | Some("https") => Ok(true),
        Some("" | "none") => Ok(false),
        Some(_) => Err(properties.error(KEY, "must be https or empty")),
    }
}

/// Adds the likely cause to a handshake error whose text does not tell an operator what to fix.
pub(crate) fn explain(error: io::Error) -> io::Error {
    const HINTS: [(&str, &str); 4] = [
        (
            "InvalidContentType",
            "the peer does not use TLS; check security.protocol",
        ),
        (
            "UnknownIssuer",
            "the trust store lacks the certificate's issuer",
        ),
        (
            "UnsupportedCertVersion",
            "an intermediate authority needs an X.509 v3 certificate",
        ),
        (
            "SignatureAlgorithmsExtensionRequired",
            "TLS 1.2 or later is required",
        ),
    ];
    let text = error.to_string();
    match HINTS.iter().find(|(symptom, _)| text.contains(symptom)) {
        Some((_, hint)) => io::Error::new(error.kind(), format!("{text} ({hint})")),
        None => error,
    }
}

/// Returns the enabled TLS versions. As in current Java, obsolete ones may be listed but stay off.
fn versions(
    properties: &Properties,
) -> Result<Vec<&'static SupportedProtocolVersion>, SettingError> {
    const KEY: &str = "ssl.enabled.protocols";
    let mut versions = Vec::new();
    for name in properties.get(KEY).unwrap_or("TLSv1.2,TLSv1.3").split(',') {
        match name.trim() {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            "TLSv1.1" | "TLSv1" | "" => {}
            name => return Err(properties.error(KEY, format!("{name:?} is not a TLS version"))),
        }
    }
    if versions.is_empty() {
        return Err(properties.error(KEY, "must include TLSv1.2 or TLSv1.3"));
    }
    Ok(versions)
}

/// Returns the crypto provider, restricted to the supported ones of `ssl.cipher.suites`.
fn provider(properties: &Properties) -> Result<Arc<CryptoProvider>, SettingError> {
    properties.check_class("ssl.engine.factory.class", &["DefaultSslEngineFactory"])?;
    let name = |suite: &SupportedCipherSuite| {
        suite
            .suite()
            .as_str()
            .unwrap_or_default()
            .replace("TLS13_", "TLS_")
    };
    let mut provider = aws_lc_rs::default_provider();
    // Prefer the cheapest suite, which every TLS 1.3 peer implements (RFC 8446, section 9.1).
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    let listed = properties.list(CIPHER_SUITES);
    if !listed.is_empty() {
        let supported = provider.cipher_suites;
        provider.cipher_suites = listed
            .iter()
            .filter_map(|listed| supported.iter().find(|suite| name(suite) == *listed))
            .copied()
            .collect();
        if provider.cipher_suites.is_empty() {
            let names: Vec<String> = supported.iter().map(name).collect();
            return Err(properties.error(
                CIPHER_SUITES,
                format!("must include one of {}", names.join(", ")),
            ));
        }
    }
    Ok(Arc::new(provider))
}

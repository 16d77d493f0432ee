//! TLS and SASL for servers and clients, configured with Kafka's keys.
//!
//! [`ListenerSecurity`] is the server side of a listener and [`ClientSecurity`] the client side.
//! SASL exchanges take and return bytes, so the Kafka protocol, gRPC and HTTP share them.
//!
//! This crate parses SASL messages itself, because Kafka's SCRAM deviates from the RFC that a
//! general library implements: passwords are not normalized, and librdkafka before 2.6.1 repeats
//! its nonce. The first SCRAM users come from the configuration, because nodes must log in to each
//! other before there is any metadata.
//!
//! # Invariants
//! * An invalid or unsupported setting is a [`SettingError`], never a weaker fallback (guarantee
//!   `access-control`).
//! * No error message and no `Debug` output contains a password, key or token (guarantee
//!   `malformed-input-rejected`).
//! * An unknown user and a wrong password get the same responses after the same work (guarantee
//!   `access-control`).

mod audit;
mod authority;
mod client;
mod error;
mod http;
mod jaas;
mod listener;
mod oauth;
mod plain;
mod principal;
mod properties;
mod protocol;
mod references;
mod sasl;
pub mod scram;
mod stream;
#[cfg(test)]
mod tests;
mod tls;

pub use audit::{admit_audit_failure, audit_login, audit_parts};
pub use authority::{CertificateAuthority, IssuedCertificate};
pub use client::{ClientSecurity, HttpRequest};
pub use error::{AuthError, SettingError};
pub use http::{HttpConnector, HttpError};
pub use jaas::FILE_KEY as JAAS_FILE;
pub use listener::ListenerSecurity;
pub use principal::{Login, Principal};
pub use properties::Properties;
pub use protocol::{Mechanism, SecurityProtocol, UnknownProtocol, UnsupportedMechanism};
pub use references::Reference;
pub use sasl::{ClientExchange, SaslClient, SaslServer, ServerExchange, Step};
pub use stream::{BufferedSocket, HTTP2_PREFACE, Stream, TlsStream};
pub use tls::{MappingRuleError, PrincipalMapper};

//! The names of security protocols and SASL mechanisms.

use std::{fmt, str::FromStr};

use ottla_types::ScramMechanism;

/// Kafka's security protocol of a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    #[default]
    Plaintext,
    Ssl,
    /// SASL without encryption.
    SaslPlaintext,
    SaslSsl,
}

impl SecurityProtocol {
    /// Returns Kafka's name of the protocol.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub const fn uses_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Returns whether clients must log in with SASL.
    pub const fn uses_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// The error for a string that is not the name of a [`SecurityProtocol`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a security protocol: use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")]
pub struct UnknownProtocol {
    name: String,
}

impl FromStr for SecurityProtocol {
    type Err = UnknownProtocol;

    fn from_str(name: &str) -> Result<Self, UnknownProtocol> {
        [
            Self::Plaintext,
            Self::Ssl,
            Self::SaslPlaintext,
            Self::SaslSsl,
        ]
        .into_iter()
        .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
        .ok_or_else(|| UnknownProtocol {
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A SASL mechanism that Ottla supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// A user name and a clear-text password (RFC 4616).
    Plain,
    /// A salted challenge and response (RFC 5802).
    Scram(ScramMechanism),
    /// A signed JSON Web Token (RFC 7628).
    OAuthBearer,
}

impl Mechanism {
    pub const ALL: [Mechanism; 4] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::OAuthBearer,
    ];

    /// Returns the registered SASL name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Returns Kafka's message for a failed login, which does not reveal the cause (guarantee
    /// `access-control`).
    pub fn failure_message(self) -> String {
        match self {
            Self::Plain => "Authentication failed: Invalid username or password".to_owned(),
            Self::Scram(_) => format!(
                "Authentication failed during authentication due to invalid credentials with \
                 SASL mechanism {self}"
            ),
            Self::OAuthBearer => r#"{"status":"invalid_token"}"#.to_owned(),
        }
    }
}

/// The error for a string that is not the name of a supported SASL [`Mechanism`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "SASL mechanism {name}{} is not supported: use one of {}",
    if .name == "GSSAPI" { " (Kerberos, Kafka's default)" } else { "" },
    Mechanism::ALL.map(Mechanism::name).join(", ")
)]
pub struct UnsupportedMechanism {
    name: String,
}

impl FromStr for Mechanism {
    type Err = UnsupportedMechanism;

    fn from_str(name: &str) -> Result<Self, UnsupportedMechanism> {
        let found = Self::ALL
            .into_iter()
            .find(|known| known.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| UnsupportedMechanism {
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

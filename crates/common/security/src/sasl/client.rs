//! The client side of SASL.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use secrecy::{ExposeSecret as _, SecretString};

use crate::{
    error::{AuthError, SettingError},
    jaas,
    oauth::{self, TokenSource},
    properties::Properties,
    protocol::Mechanism,
    scram::ClientFirst,
};

/// A SASL mechanism with the credentials for it. Each login starts a new exchange from it.
pub struct SaslClient {
    mechanism: Mechanism,
    credentials: Credentials,
}

enum Credentials {
    Password(String, SecretString),
    Token(Box<TokenSource>),
}

impl SaslClient {
    pub(crate) fn new(
        properties: &Properties,
        mechanism: Mechanism,
    ) -> Result<SaslClient, SettingError> {
        let properties = properties.for_mechanism(mechanism);
        properties.check_class(
            "sasl.login.class",
            &["DefaultLogin", "OAuthBearerRefreshingLogin"],
        )?;
        properties.check_class(
            "sasl.login.callback.handler.class",
            &["OAuthBearerLoginCallbackHandler"],
        )?;
        properties.check_class(
            "sasl.client.callback.handler.class",
            &[
                "SaslClientCallbackHandler",
                "OAuthBearerSaslClientCallbackHandler",
            ],
        )?;
        let options = jaas::options(&properties, mechanism)?;
        if options
            .get("tokenauth")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return Err(properties.error(jaas::CONFIG_KEY, "delegation tokens are not supported"));
        }
        let option = |name: &str| {
            let value = properties
                .get(&format!("sasl.{name}"))
                .or(options.get(name));
            value.ok_or_else(|| {
                properties.error(
                    jaas::CONFIG_KEY,
                    format!("logging in with {mechanism} needs a {name}"),
                )
            })
        };
        let credentials = match mechanism {
            Mechanism::OAuthBearer => {
                Credentials::Token(Box::new(TokenSource::new(&properties, &options)?))
            }
            Mechanism::Plain | Mechanism::Scram(_) => {
                Credentials::Password(option("username")?.to_owned(), option("password")?.into())
            }
        };
        Ok(SaslClient {
            mechanism,
            credentials,
        })
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Returns the user name, or `None` if a token decides the principal.
    pub(crate) fn user(&self) -> Option<&str> {
        match &self.credentials {
            Credentials::Password(user, _) => Some(user),
            Credentials::Token(_) => None,
        }
    }

    /// Keeps an OAuth token cached until dropped, so that no login waits for the token endpoint.
    pub async fn prefetch(&self) {
        if let Credentials::Token(source) = &self.credentials {
            source.prefetch().await;
        }
    }

    /// Returns the credentials as the value of an HTTP `Authorization` header.
    ///
    /// # Errors
    /// With OAUTHBEARER, the token cannot be obtained or is malformed.
    pub async fn http_authorization(&self) -> Result<String, AuthError> {
        match &self.credentials {
            Credentials::Password(user, password) => {
                let pair = format!("{user}:{}", password.expose_secret());
                Ok(format!("Basic {}", BASE64_STANDARD.encode(pair)))
            }
            Credentials::Token(source) => oauth::parse_message(&source.message().await?)
                .map(|(_, token)| format!("Bearer {token}"))
                .ok_or_else(|| AuthError::new("the token is malformed")),
        }
    }

    /// Starts an exchange and returns its first message. OAUTHBEARER may fetch a token first.
    ///
    /// # Errors
    /// With OAUTHBEARER, the token cannot be obtained.
    pub async fn start(&self) -> Result<(ClientExchange, Vec<u8>), AuthError> {
        let (state, message) = match (&self.credentials, self.mechanism) {
            (Credentials::Token(source), _) => (State::CredentialsSent, source.message().await?),
            (Credentials::Password(user, password), Mechanism::Scram(mechanism)) => {
                let (state, message) = ClientFirst::new(mechanism, user, password.clone());
                (State::ScramStarted(state), message)
            }
            (Credentials::Password(user, password), _) => (
                State::CredentialsSent,
                format!("\0{user}\0{}", password.expose_secret()),
            ),
        };
        Ok((ClientExchange(state), message.into_bytes()))
    }
}

impl fmt::Debug for SaslClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SaslClient").field(&self.mechanism).finish()
    }
}

/// One login attempt of a client.
pub struct ClientExchange(State);

enum State {
    CredentialsSent,
    ScramStarted(ClientFirst),
    ScramProofSent(String),
}

impl ClientExchange {
    /// Handles a server message. Returns the next message, or `None` once the login is complete.
    ///
    /// # Errors
    /// The server rejected the login, its SCRAM challenge is invalid, or its SCRAM signature does
    /// not match.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, AuthError> {
        let text = String::from_utf8_lossy(message);
        match &self.0 {
            State::CredentialsSent if message.is_empty() => Ok(None),
            State::CredentialsSent => Err(AuthError::new(format!(
                "the server rejected the login: {text:.256}"
            ))),
            State::ScramStarted(state) => {
                let (response, signature) = state.finish(&text)?;
                self.0 = State::ScramProofSent(signature);
                Ok(Some(response.into_bytes()))
            }
            State::ScramProofSent(expected) => {
                let signature = text.split(',').next().unwrap_or_default();
                verify_slices_are_equal(signature.as_bytes(), expected.as_bytes())
                    .map_err(|_| AuthError::new("the server's SCRAM signature is invalid"))?;
                Ok(None)
            }
        }
    }
}

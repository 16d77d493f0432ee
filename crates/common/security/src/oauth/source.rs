//! Obtains a client's token from a file or with the client credentials grant (RFC 6749, 4.4).

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use hyper::Request;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;
use tokio::{sync::Mutex, time::Instant};

use crate::{
    error::{AuthError, SettingError},
    http::{Endpoint, FetchError},
    properties::Properties,
};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// A token endpoint with the client's credentials and its cached token.
pub(crate) struct TokenSource {
    endpoint: Endpoint,
    authorization: SecretString,
    form: String,
    /// The encoded SASL extensions (KIP-342).
    extensions: String,
    /// The last token, when it was fetched, and how long it is reused.
    cached: Mutex<Option<(SecretString, Instant, Duration)>>,
}

/// Why the token endpoint gave no token.
#[derive(Debug, thiserror::Error)]
enum TokenError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the response has no access_token")]
    NoAccessToken,
}

impl TokenSource {
    pub(crate) fn new(
        properties: &Properties,
        options: &Properties,
    ) -> Result<TokenSource, SettingError> {
        properties.check_class(
            "sasl.oauthbearer.jwt.retriever.class",
            &[
                "DefaultJwtRetriever",
                "ClientCredentialsJwtRetriever",
                "FileJwtRetriever",
            ],
        )?;
        let endpoint = Endpoint::new(properties, URL, options)?;
        let credential = |name: &str, option: &str| {
            let key = format!("sasl.oauthbearer.client.credentials.client.{name}");
            let value = properties
                .get(&key)
                .or(properties.get(&format!("sasl.oauthbearer.client.{name}")));
            value.or(options.get(option)).ok_or_else(|| {
                properties.error(&key, format!("set this or the JAAS option {option}"))
            })
        };
        let basic = match endpoint {
            Endpoint::File(_) => String::new(),
            Endpoint::Http(..) => format!(
                "{}:{}",
                credential("id", "clientId")?,
                credential("secret", "clientSecret")?
            ),
        };
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = properties
            .get("sasl.oauthbearer.scope")
            .or(options.get("scope"))
        {
            form.push_str("&scope=");
            form.extend(scope.bytes().map(|byte| format!("%{byte:02X}")));
        }
        let extensions = options.iter().filter_map(|(key, value)| {
            Some(format!("{}={value}\x01", key.strip_prefix("extension_")?))
        });
        Ok(TokenSource {
            endpoint,
            authorization: format!("Basic {}", BASE64_STANDARD.encode(basic)).into(),
            form,
            extensions: extensions.collect(),
            cached: Mutex::default(),
        })
    }

    /// Returns the client's SASL message with a current token.
    pub(crate) async fn message(&self) -> Result<String, AuthError> {
        let mut cached = self.cached.lock().await;
        let token = match &*cached {
            Some((token, fetched, reuse)) if fetched.elapsed() < *reuse => token,
            _ => {
                let (token, lifetime) = self
                    .fetch()
                    .await
                    .map_err(|reason| AuthError::new(format!("{URL}: {reason}")))?;
                &cached.insert((token, Instant::now(), lifetime / 2)).0
            }
        };
        Ok(format!(
            "n,,\x01auth=Bearer {}\x01{}\x01",
            token.expose_secret(),
            self.extensions
        ))
    }

    /// Keeps replacing the cached token well before it expires. Returns only if tokens have no
    /// known lifetime.
    pub(crate) async fn prefetch(&self) {
        loop {
            let pause = match self.fetch().await {
                Ok((_, Duration::ZERO)) => return,
                Ok((token, lifetime)) => {
                    *self.cached.lock().await = Some((token, Instant::now(), lifetime / 2));
                    lifetime / 4
                }
                Err(reason) => {
                    tracing::warn!(
                        reason = reason.to_string(),
                        "cannot refresh the oauth token"
                    );
                    Duration::from_secs(10)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns a new token and its lifetime, which is zero if unknown.
    async fn fetch(&self) -> Result<(SecretString, Duration), TokenError> {
        let request = Request::builder()
            .method("POST")
            .header("authorization", self.authorization.expose_secret())
            .header("content-type", "application/x-www-form-urlencoded");
        let body = self.endpoint.fetch(request, self.form.clone()).await?;
        if let Endpoint::File(_) = self.endpoint {
            return Ok((String::from_utf8_lossy(&body).trim().into(), Duration::ZERO));
        }
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = response["access_token"]
            .as_str()
            .ok_or(TokenError::NoAccessToken)?;
        Ok((
            token.into(),
            Duration::from_secs(response["expires_in"].as_u64().unwrap_or_default()),
        ))
    }
}

//! Reads documents from an identity provider, by `file:`, `http:` or `https:` URL.

use std::{error::Error, pin::Pin, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Uri, http::request};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};

use crate::{error::SettingError, properties::Properties, tls};

const TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: usize = 1 << 20;

/// The location of a key set or a token.
pub(crate) enum Endpoint {
    File(String),
    Http(Uri, Option<Box<rustls::ClientConfig>>),
}

impl Endpoint {
    /// Reads the URL in `key`. As in Kafka, its `ssl.*` settings are JAAS `options`.
    pub(crate) fn new(
        properties: &Properties,
        key: &str,
        options: &Properties,
    ) -> Result<Endpoint, SettingError> {
        let url = properties.get(key).ok_or_else(|| {
            properties.error(
                key,
                "must be set for OAUTHBEARER; unsigned tokens are not supported",
            )
        })?;
        if let Some(path) = url.strip_prefix("file://").or(url.strip_prefix("file:")) {
            return Ok(Endpoint::File(path.to_owned()));
        }
        let uri: Uri = properties.parse(key, "")?;
        match uri.scheme_str() {
            Some("http") => Ok(Endpoint::Http(uri, None)),
            Some("https") => {
                let tls = tls::client_config(options)
                    .map_err(|error| properties.error(key, format!("JAAS option {error}")))?;
                Ok(Endpoint::Http(uri, Some(Box::new(tls))))
            }
            _ => Err(properties.error(key, "must be a file:, http: or https: URL")),
        }
    }

    /// Returns the file's contents or the body of a successful response.
    pub(crate) fn fetch(
        &self,
        request: request::Builder,
        body: String,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send + '_>> {
        Box::pin(async move {
            let result = tokio::time::timeout(TIMEOUT, self.send(request, body)).await;
            result.map_err(|_| "request timed out")?.map_err(|error| {
                let causes =
                    std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source());
                causes
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(": ")
            })
        })
    }

    async fn send(
        &self,
        request: request::Builder,
        body: String,
    ) -> Result<Bytes, Box<dyn Error + Send + Sync>> {
        let (uri, tls) = match self {
            Endpoint::File(path) => return Ok(tokio::fs::read(path).await?.into()),
            Endpoint::Http(uri, tls) => (uri, tls),
        };
        let request = request
            .uri(uri)
            .header("accept", "application/json")
            .header("user-agent", "ottla")
            .body(Full::<Bytes>::from(body))?;
        let client = Client::builder(TokioExecutor::new());
        let response = match tls {
            None => client.build_http().request(request),
            Some(tls) => {
                let connector = HttpsConnectorBuilder::new().with_tls_config((**tls).clone());
                client
                    .build(connector.https_only().enable_http1().build())
                    .request(request)
            }
        };
        let response = response.await?;
        if !response.status().is_success() {
            return Err(format!("HTTP status {}", response.status()).into());
        }
        Ok(Limited::new(response.into_body(), BODY_BYTES_MAX)
            .collect()
            .await?
            .to_bytes())
    }
}

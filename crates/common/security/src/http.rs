//! A minimal HTTP client, and the `file:`, `http:` or `https:` URLs of an OAuth identity provider.

use std::{
    error::Error,
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::{
    Response, StatusCode, Uri,
    http::{request, uri::InvalidUri},
};
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use rustls::ClientConfig;
use tokio::net::TcpStream;

use crate::{
    error::{AuthError, SettingError},
    properties::Properties,
    stream::Stream,
    tls,
};
use ottla_types::with_causes;

const TIMEOUT: Duration = Duration::from_secs(10);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

type BoxError = Box<dyn Error + Send + Sync>;

/// Why an HTTP request has no usable response. The error includes no header or body, which may be
/// secret.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("the URL has no host")]
    NoHost,
    #[error("the address has no port")]
    NoPort,
    #[error("the URL must start with http:// or https://")]
    UnknownScheme,
    /// The URL has no scheme, and the credentials would be sent in clear text.
    #[error("write http:// to send the credentials without TLS")]
    CredentialsWithoutTls,
    #[error(transparent)]
    Url(#[from] InvalidUri),
    #[error(transparent)]
    Request(#[from] hyper::http::Error),
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// No token could be obtained.
    #[error(transparent)]
    Credentials(#[from] AuthError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Handshake(#[from] hyper::Error),
    /// Connecting or reading the body failed.
    #[error(transparent)]
    Transport(#[from] BoxError),
    /// The connection failed before the response began.
    #[error("{cause}")]
    Exchange { cause: String },
    #[error("the response is not HTTP; does the server use https?")]
    NotHttp,
    #[error("HTTP status {0}")]
    Status(StatusCode),
    #[error("timed out")]
    TimedOut,
}

/// Sends one request on a new connection. The caller sets the timeout.
pub(crate) async fn send(
    uri: &Uri,
    tls: Option<Arc<ClientConfig>>,
    request: request::Builder,
    body: String,
    response_bytes_max: usize,
) -> Result<Response<Bytes>, HttpError> {
    let host = uri.host().ok_or(HttpError::NoHost)?;
    let port = uri.port_u16().map(|port| format!(":{port}"));
    let authority = format!("{host}{}", port.unwrap_or_default());
    let query = uri.query().map(|query| format!("?{query}"));
    let request = request
        .uri(format!("{}{}", uri.path(), query.unwrap_or_default()))
        .header("host", authority)
        .header("user-agent", "ottla")
        .header("connection", "close")
        .body(body)?;
    let stream = connect(uri, tls).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response = async move {
        let response = sender.send_request(request).await;
        let response = response.map_err(|error| match error.source() {
            Some(cause) => HttpError::Exchange {
                cause: cause.to_string(),
            },
            None => HttpError::NotHttp,
        })?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, response_bytes_max).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    tokio::join!(response, connection).0
}

async fn connect(uri: &Uri, tls: Option<Arc<ClientConfig>>) -> Result<Stream, BoxError> {
    let host = uri.host().ok_or(HttpError::NoHost)?;
    let port = uri
        .port_u16()
        .unwrap_or(if tls.is_some() { 443 } else { 80 });
    let socket = TcpStream::connect(format!("{host}:{port}")).await?;
    socket.set_nodelay(true)?;
    Ok(match tls {
        Some(config) => tls::connect(config, host, socket).await?,
        None => Stream::Plain(socket),
    })
}

/// Opens the connections of hyper's pooling client. `https:` trusts the system's authorities.
#[derive(Clone, Debug, Default)]
pub struct HttpConnector(Arc<OnceLock<Result<Arc<ClientConfig>, SettingError>>>);

impl tower_service::Service<Uri> for HttpConnector {
    type Response = TokioIo<Stream>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let load = || tls::client_config(&Properties::default()).map(Arc::new);
        let tls = (uri.scheme_str() == Some("https")).then(|| self.0.get_or_init(load).clone());
        Box::pin(async move {
            let stream = tokio::time::timeout(TIMEOUT, connect(&uri, tls.transpose()?)).await??;
            Ok(TokioIo::new(stream))
        })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Why an [`Endpoint`] cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("request timed out")]
    TimedOut,
    #[error("{}", with_causes(.0))]
    Failed(HttpError),
}

/// The location of a key set or a token.
pub(crate) enum Endpoint {
    File(String),
    Http(Uri, Option<Arc<ClientConfig>>),
}

impl Endpoint {
    /// Reads the URL in the config `key`. As in Kafka, the `ssl.*` settings for an `https:` URL
    /// come from the JAAS `options`.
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
                Ok(Endpoint::Http(uri, Some(Arc::new(tls))))
            }
            _ => Err(properties.error(key, "must be a file:, http: or https: URL")),
        }
    }

    /// Returns the file's contents or the body of a successful response.
    pub(crate) fn fetch(
        &self,
        request: request::Builder,
        body: String,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, FetchError>> + Send + '_>> {
        Box::pin(async move {
            let result = tokio::time::timeout(TIMEOUT, self.read(request, body)).await;
            result
                .map_err(|_| FetchError::TimedOut)?
                .map_err(FetchError::Failed)
        })
    }

    async fn read(&self, request: request::Builder, body: String) -> Result<Bytes, HttpError> {
        let (uri, tls) = match self {
            Endpoint::File(path) => {
                let bytes = tokio::fs::read(path).await?;
                return Ok(ottla_text::read(&bytes[..], usize::MAX)?.into());
            }
            Endpoint::Http(uri, tls) => (uri, tls.clone()),
        };
        let request = request.header("accept", "application/json");
        let response = send(uri, tls, request, body, DOCUMENT_BYTES_MAX).await?;
        if !response.status().is_success() {
            return Err(HttpError::Status(response.status()));
        }
        Ok(response.into_body())
    }
}

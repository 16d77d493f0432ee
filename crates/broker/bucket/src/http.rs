//! Sends the requests of `object_store` through our HTTP connector, in place of reqwest.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use object_store::{
    ClientConfigKey, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
        HttpResponse, HttpResponseBody, HttpService,
    },
};

/// How long an idle connection is kept. S3 closes idle connections a little later.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub(crate) struct Http {
    client: Client<ottla_security::HttpConnector, HttpRequestBody>,
    /// Whether requests without TLS may be sent.
    allows_http: bool,
}

impl Http {
    pub(crate) fn new() -> Http {
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT);
        Http {
            client: builder.build(ottla_security::HttpConnector::default()),
            allows_http: false,
        }
    }
}

impl HttpConnector for Http {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let value = options
            .get_config_value(&ClientConfigKey::AllowHttp)
            .unwrap_or_default();
        // These are the spellings that `object_store` accepts as true.
        let allows_http = ["1", "on", "true", "y", "yes"].contains(&&*value.to_ascii_lowercase());
        Ok(HttpClient::new(Http {
            allows_http,
            ..self.clone()
        }))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !self.allows_http && request.uri().scheme_str() != Some("https") {
            let error = std::io::Error::other("allow_http forbids an endpoint without TLS");
            return Err(HttpError::new(HttpErrorKind::Unknown, error));
        }
        let response = self.client.request(request).await.map_err(|error| {
            let kind = if error.is_connect() {
                HttpErrorKind::Connect
            } else {
                HttpErrorKind::Request
            };
            HttpError::new(kind, error)
        })?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}

//! HTTP requests to nodes and schema registries, with a client's TLS and SASL settings.

use std::{pin::Pin, sync::Arc, time::Duration};

use hyper::{Request, Uri};

use super::ClientSecurity;
use crate::{
    http::{self, HttpError},
    properties::Properties,
    tls,
};

const RESPONSE_BYTES_MAX: usize = 16 << 20;

type Reply = Result<(u16, String), HttpError>;

/// One HTTP request to a node or a schema registry. `json` is its body.
#[derive(Clone, Copy)]
pub struct HttpRequest<'a> {
    pub method: &'a str,
    /// The URL. If it has no scheme, `security.protocol` decides between `http` and `https`.
    pub url: &'a str,
    pub json: &'a str,
    /// Replaces the `Authorization` header that the SASL settings give.
    pub authorization: Option<&'a str>,
    pub timeout: Duration,
}

impl ClientSecurity {
    /// Sends one request on a new connection, and returns the status and body of the response.
    pub fn http<'a>(
        &'a self,
        request: HttpRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
        Box::pin(async move {
            let response = tokio::time::timeout(request.timeout, self.exchange(request)).await;
            response.map_err(|_| HttpError::TimedOut)?
        })
    }

    async fn exchange(&self, request: HttpRequest<'_>) -> Result<(u16, String), HttpError> {
        let (scheme, rest) = request.url.split_once("://").unwrap_or(("", request.url));
        let (tls, sasl) = match (scheme, &self.tls) {
            ("", None) if self.sasl.is_some() || request.authorization.is_some() => {
                return Err(HttpError::CredentialsWithoutTls);
            }
            ("" | "http", None) => (None, self.sasl()),
            ("" | "https", Some(tls)) => (Some(tls.current()?), self.sasl()),
            // Never send credentials in clear text that are configured for use with TLS.
            ("http", Some(_)) => (None, None),
            ("https", None) => (
                Some(Arc::new(tls::client_config(&Properties::default())?)),
                None,
            ),
            _ => return Err(HttpError::UnknownScheme),
        };
        let uri: Uri = format!("http://{rest}").parse()?;
        if scheme.is_empty() && uri.port().is_none() {
            return Err(HttpError::NoPort);
        }
        let mut head = Request::builder()
            .method(request.method)
            .header("content-type", "application/json");
        // Health endpoints are public, and probes must not depend on a token endpoint.
        let sasl = sasl.filter(|_| !matches!(uri.path(), "/healthz" | "/readyz"));
        if let Some(authorization) = request.authorization {
            head = head.header("authorization", authorization);
        } else if let Some(sasl) = sasl {
            head = head.header("authorization", sasl.http_authorization().await?);
        }
        let json = request.json.to_owned();
        let response = http::send(&uri, tls, head, json, RESPONSE_BYTES_MAX).await?;
        let body = String::from_utf8_lossy(response.body()).into_owned();
        Ok((response.status().as_u16(), body))
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// Serves one request with the given response. Returns the client's result and the raw request.
    async fn serve_once(response: &str) -> (Reply, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = HttpRequest {
            method: "POST",
            url: &format!("{}/a?b", listener.local_addr().unwrap()),
            json: "",
            authorization: None,
            timeout: Duration::from_secs(30),
        };
        let served = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; 1000];
            let read = stream.read(&mut request).await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8_lossy(&request[..read]).into_owned()
        };
        let security = ClientSecurity::default();
        tokio::join!(security.http(request), served)
    }

    #[tokio::test]
    async fn an_http_response_returns_its_status_and_a_non_http_response_is_an_error() {
        let (response, request) = serve_once("HTTP/1.1 503 No\r\na: b\r\n\r\n[1,2]").await;
        assert_eq!(response.unwrap(), (503, "[1,2]".to_owned()));
        assert!(request.starts_with("POST /a?b HTTP/1.1\r\n"), "{request}");
        assert!(serve_once("garbage").await.0.is_err());
    }
}

//! An HTTP client for nodes and schema registries, with the settings of `--command-config`.

use std::{error::Error, time::Duration};

use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioIo;
use ottla_client::ClientSecurity;
use serde::de::DeserializeOwned;
use tokio::{
    net::TcpStream,
    runtime::{Builder, Runtime},
};

use crate::{command_config::CommandConfig, failure::Outcome, text::one_line};

/// Maximum size of an HTTP response.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// A blocking client.
pub(crate) struct HttpClient {
    runtime: Runtime,
    security: ClientSecurity,
    timeout: Duration,
}

impl HttpClient {
    pub(crate) fn new(config: &CommandConfig, timeout: Duration) -> Outcome<HttpClient> {
        Ok(HttpClient {
            runtime: Builder::new_current_thread().enable_all().build()?,
            security: config.load()?.1,
            timeout,
        })
    }

    /// Returns the body of a 200 response. A URL without a scheme follows `security.protocol`.
    pub(crate) fn request(&self, method: &str, url: &str) -> Result<String, String> {
        let request = Request {
            method,
            url,
            json: "",
            authorization: None,
        };
        match self
            .runtime
            .block_on(send(&self.security, request, self.timeout))?
        {
            (200, body) => Ok(body),
            (status, body) => Err(one_line(&format!("{status}: {}", body.trim()))),
        }
    }

    /// Sends a request to `node` (`[SCHEME://]HOST:PORT`) and parses the JSON response.
    pub(crate) fn request_json<T: DeserializeOwned>(
        &self,
        node: &str,
        method: &str,
        path: &str,
    ) -> Result<T, String> {
        let body = self.request(method, &format!("{}{path}", node.trim_end_matches('/')))?;
        serde_json::from_str(&body).map_err(|error| format!("invalid response: {error}"))
    }
}

pub(crate) struct Request<'a> {
    pub(crate) method: &'a str,
    pub(crate) url: &'a str,
    pub(crate) json: &'a str,
    /// Replaces the `Authorization` header that the SASL settings give.
    pub(crate) authorization: Option<&'a str>,
}

/// Sends one request on a new connection, and returns the status and body of the response.
pub(crate) async fn send(
    security: &ClientSecurity,
    request: Request<'_>,
    timeout: Duration,
) -> Result<(u16, String), String> {
    let response = tokio::time::timeout(timeout, Box::pin(exchange(security, request))).await;
    response
        .map_err(|_| "timed out")?
        .map_err(|error| error.to_string())
}

async fn exchange(
    configured: &ClientSecurity,
    request: Request<'_>,
) -> Result<(u16, String), Box<dyn Error + Send + Sync>> {
    let (scheme, rest) = request.url.split_once("://").unwrap_or(("", request.url));
    let security = match (scheme, configured.protocol().uses_tls()) {
        ("", false) if configured.sasl().is_some() || request.authorization.is_some() => {
            return Err("write http:// to send the credentials without TLS".into());
        }
        ("", _) | ("http", false) | ("https", true) => configured.clone(),
        // Never send credentials in clear text that are configured for use with TLS.
        ("http", true) => ClientSecurity::default(),
        ("https", false) => {
            ClientSecurity::from_properties(&[("security.protocol", "SSL")].into_iter().collect())?
        }
        _ => return Err("the URL must start with http:// or https://".into()),
    };
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = match (
        address.rsplit_once(':').filter(|_| !address.ends_with(']')),
        scheme,
    ) {
        (Some(parts), _) => parts,
        (None, "http") => (address, "80"),
        (None, "https") => (address, "443"),
        (None, _) => return Err("the address has no port".into()),
    };
    let mut head = hyper::Request::builder()
        .method(request.method)
        .uri(format!("/{path}"))
        .header("host", address)
        .header("content-type", "application/json")
        .header("connection", "close");
    // Health endpoints are public, and probes must not depend on a token endpoint.
    let sasl = security
        .sasl()
        .filter(|_| !matches!(path, "healthz" | "readyz" | "readyz?serving"));
    if let Some(authorization) = request.authorization {
        head = head.header("authorization", authorization);
    } else if let Some(sasl) = sasl {
        head = head.header("authorization", sasl.http_authorization().await?);
    }
    let socket = TcpStream::connect(format!("{host}:{port}")).await?;
    let stream = TokioIo::new(security.connect(host, socket).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    let response = async move {
        let response = sender
            .send_request(head.body(request.json.to_owned())?)
            .await;
        let response = response.map_err(|error| match error.source() {
            Some(cause) => cause.to_string(),
            None => "the response is not HTTP; does the node use https?".to_owned(),
        })?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
            .collect()
            .await?;
        Ok((
            status,
            String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        ))
    };
    tokio::join!(response, connection).0
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::TcpListener,
    };

    use super::*;

    fn client() -> HttpClient {
        HttpClient::new(&CommandConfig::default(), Duration::from_secs(5)).unwrap()
    }

    /// Serves one request with the given response. Returns the client's result and the raw request.
    fn serve_once(response: &'static str) -> (Result<Vec<i32>, String>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = vec![0; 1000];
            let read = stream.read(&mut request).unwrap();
            stream.write_all(response.as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..read]).into_owned()
        });
        (
            client().request_json(&address, "POST", "/scrub"),
            served.join().unwrap(),
        )
    }

    #[test]
    fn responses_are_parsed_as_json_or_reported_as_errors() {
        let (response, request) = serve_once("HTTP/1.1 200 OK\r\na: b\r\n\r\n[1,2]\n");
        assert_eq!(response, Ok(vec![1, 2]));
        assert!(request.starts_with("POST /scrub HTTP/1.1\r\n"), "{request}");
        let (response, _) = serve_once("HTTP/1.1 503 Service Unavailable\r\n\r\nno broker\n");
        assert_eq!(response, Err("503: no broker".to_owned()));
        assert!(serve_once("garbage").0.is_err());
        assert!(
            client()
                .request_json::<u8>("127.0.0.1:1", "GET", "/")
                .is_err()
        );
    }
}

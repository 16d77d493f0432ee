//! A minimal blocking client for a node's HTTP endpoints, with the settings of `--command-config`.

use std::{error::Error, time::Duration};

use ottla_client::ClientSecurity;
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::{Builder, Runtime},
};

use crate::{command_config::CommandConfig, failure::Outcome, text::one_line};

/// Maximum size of an HTTP response.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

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
        let exchange =
            async { tokio::time::timeout(self.timeout, self.exchange(method, url)).await };
        let response = self
            .runtime
            .block_on(exchange)
            .map_err(|_| "timed out")?
            .map_err(|error| error.to_string())?;
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response
            .split_once("\r\n\r\n")
            .ok_or("the response is not HTTP; does the node use https?")?;
        match head.split(' ').nth(1).unwrap_or("no status") {
            "200" => Ok(body.to_owned()),
            status => Err(one_line(&format!("{status}: {}", body.trim()))),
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

    async fn exchange(&self, method: &str, url: &str) -> Result<Vec<u8>, Box<dyn Error>> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let security = match (scheme, self.security.protocol().uses_tls()) {
            ("", false) if self.security.sasl().is_some() => {
                return Err("write http:// to send the credentials without TLS".into());
            }
            ("", _) | ("http", false) | ("https", true) => self.security.clone(),
            // Never send credentials in clear text that are configured for use with TLS.
            ("http", true) => ClientSecurity::default(),
            ("https", false) => ClientSecurity::from_properties(
                &[("security.protocol", "SSL")].into_iter().collect(),
            )?,
            _ => return Err("the URL must start with http:// or https://".into()),
        };
        let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, _) = address.rsplit_once(':').ok_or("the address has no port")?;
        let mut request = format!("{method} /{path} HTTP/1.1\r\nhost: {address}\r\n");
        // Health endpoints are public, and probes must not depend on a token endpoint.
        if let Some(sasl) = security
            .sasl()
            .filter(|_| !matches!(path, "healthz" | "readyz"))
        {
            request += &format!("authorization: {}\r\n", sasl.http_authorization().await?);
        }
        request += "content-length: 0\r\nconnection: close\r\n\r\n";
        let mut stream = security
            .connect(host, TcpStream::connect(address).await?)
            .await?;
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut response = Vec::new();
        stream
            .take(RESPONSE_BYTES_MAX)
            .read_to_end(&mut response)
            .await?;
        Ok(response)
    }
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

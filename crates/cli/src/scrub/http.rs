//! A minimal HTTP client for a node's JSON endpoints.

use std::{
    io::{Read as _, Write as _},
    net::{TcpStream, ToSocketAddrs as _},
    time::Duration,
};

use serde::de::DeserializeOwned;

/// Timeout for connecting and for each read.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of an HTTP response.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// Sends a request to `node` (`HOST:PORT`, optionally with `http://`) and parses the JSON response.
pub(super) fn request_json<T: DeserializeOwned>(
    node: &str,
    method: &str,
    path: &str,
) -> Result<T, String> {
    let host = node.strip_prefix("http://").unwrap_or(node);
    let host = host.trim_end_matches('/');
    let addresses = host.to_socket_addrs().map_err(|error| error.to_string())?;
    let mut last = "the host name did not resolve".to_owned();
    for address in addresses {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(stream) => return exchange(stream, host, method, path),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}

fn exchange<T: DeserializeOwned>(
    mut stream: TcpStream,
    host: &str,
    method: &str,
    path: &str,
) -> Result<T, String> {
    let mut response = Vec::new();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {host}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
    );
    let result = stream
        .set_read_timeout(Some(TIMEOUT))
        .and_then(|()| stream.write_all(request.as_bytes()))
        .and_then(|()| stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response));
    result.map_err(|error| error.to_string())?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response
        .split_once("\r\n\r\n")
        .ok_or("the response is not HTTP")?;
    match head.split(' ').nth(1) {
        Some("200") => {
            serde_json::from_str(body).map_err(|error| format!("invalid response: {error}"))
        }
        status => Err(format!(
            "{}: {}",
            status.unwrap_or("no status"),
            crate::text::one_line(body.trim())
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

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
            request_json(&address, "POST", "/scrub"),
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
        assert!(request_json::<u8>("127.0.0.1:1", "GET", "/").is_err());
    }
}

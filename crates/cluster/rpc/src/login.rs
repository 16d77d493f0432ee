//! The SASL exchange that precedes HTTP/2 between nodes.
//!
//! The client sends the HTTP/2 preface, which routes the connection on a port shared with Kafka
//! clients, then its mechanism and its SASL messages. The server responds to each message. A frame
//! is one byte for its kind, a big-endian `u16` length and the payload. After the last SASL message
//! the server sends the session lifetime and the client starts HTTP/2, with a second preface.
//!
//! Kafka's SaslAuthenticate requests would need Kafka's codecs in the controller. The price of our
//! own frames is that generic gRPC tools and HTTP/2 proxies cannot use a SASL listener.

use std::{io, time::Duration};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

pub(crate) use ottla_security::HTTP2_PREFACE as PREFACE;
use ottla_security::{ClientExchange, Mechanism, Stream};

/// The kind of a login frame. An HTTP/2 SETTINGS frame starts with a zero byte, so it matches none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The name of the client's SASL mechanism.
    Mechanism = b'M',
    /// A SASL message in either direction.
    Message = b'S',
    /// The session lifetime in milliseconds, as decimal text; empty if the session never expires.
    Lifetime = b'L',
    /// The reason why the server is closing the connection.
    Rejection = b'R',
}

/// Runs the client side of a login, starting with the exchange's first `message`. Returns the
/// session lifetime, if it is limited.
pub(crate) async fn log_in(
    stream: &mut Stream,
    mechanism: Mechanism,
    mut exchange: ClientExchange,
    mut message: Vec<u8>,
) -> io::Result<Option<Duration>> {
    stream.write_all(PREFACE).await?;
    send(stream, Kind::Mechanism, mechanism.name().as_bytes()).await?;
    loop {
        send(stream, Kind::Message, &message).await?;
        let response = receive(stream, Kind::Message).await?;
        match exchange.step(&response).map_err(rejected)? {
            Some(next) => message = next,
            None => break,
        }
    }
    let lifetime = receive(stream, Kind::Lifetime).await?;
    Ok(String::from_utf8_lossy(&lifetime)
        .parse()
        .ok()
        .map(Duration::from_millis))
}

/// Reads the start of a client's SASL login. Returns its mechanism name and its first message.
///
/// # Errors
/// The stream ends early or does not start with a login.
pub async fn receive_login(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<(Vec<u8>, Vec<u8>)> {
    receive_preface(stream).await?;
    let mechanism = receive(stream, Kind::Mechanism).await?;
    Ok((mechanism, receive(stream, Kind::Message).await?))
}

pub(crate) async fn receive_preface(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    for expected in PREFACE.chunks(4) {
        if stream.read_u32().await?.to_be_bytes() != expected {
            return Err(rejected("expected gRPC; the peer uses another protocol"));
        }
    }
    Ok(())
}

pub(crate) async fn send(stream: &mut Stream, kind: Kind, payload: &[u8]) -> io::Result<()> {
    let length =
        u16::try_from(payload.len()).map_err(|_| rejected("the SASL message exceeds 64 KiB"))?;
    let frame = [&[kind as u8][..], &length.to_be_bytes(), payload].concat();
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Reads a frame of the `expected` kind and returns its payload.
pub(crate) async fn receive(
    stream: &mut (impl AsyncRead + Unpin),
    expected: Kind,
) -> io::Result<Vec<u8>> {
    let kind = stream.read_u8().await?;
    if kind != expected as u8 && kind != Kind::Rejection as u8 {
        return Err(rejected(
            "expected a SASL login; the peer uses another security protocol",
        ));
    }
    let mut payload = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut payload).await?;
    if kind == Kind::Rejection as u8 {
        return Err(rejected(format!(
            "rejected by the peer: {:.256}",
            String::from_utf8_lossy(&payload)
        )));
    }
    Ok(payload)
}

/// Returns the error for a failed login. It has the same kind as a rejected TLS handshake.
pub(crate) fn rejected(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

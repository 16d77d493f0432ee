//! The two tasks of a connection: one writes requests, the other reads responses.

use std::{io::IoSlice, sync::Arc};

use bytes::{Buf, Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, UnixStream},
    sync::mpsc,
    time::Instant,
};

use ottla_security::{ClientSecurity, Stream};
use ottla_wire::{Frame, next_frame, take_correlation_id};

use super::{Outgoing, Shared, sasl};
use crate::{config::LocalBroker, error::RequestError};

/// Maximum number of queued requests that are written together.
const ROUND_MAX: usize = 32;
/// Maximum number of slices in one vectored write.
const SLICES_MAX: usize = 64;

pub(super) type Reader = Box<dyn AsyncRead + Send + Unpin>;
pub(super) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// Opens a TCP connection and performs the TLS handshake, if any.
pub(super) async fn connect(
    address: &str,
    security: &ClientSecurity,
) -> Result<(Reader, Writer), RequestError> {
    let connecting = async {
        let socket = TcpStream::connect(address).await?;
        // Disable Nagle's algorithm, because frames are always written whole.
        socket.set_nodelay(true)?;
        let (host, _) = address.rsplit_once(':').unwrap_or_default();
        security.connect(host, socket).await
    };
    match connecting.await {
        // Unlike the generic split, this one needs no lock.
        Ok(Stream::Plain(socket)) => {
            let (reader, writer) = socket.into_split();
            Ok((Box::new(reader), Box::new(writer)))
        }
        Ok(stream) => {
            let (reader, writer) = tokio::io::split(stream);
            Ok((Box::new(reader), Box::new(writer)))
        }
        Err(error) => {
            let (address, reason) = (address.to_owned(), error.to_string());
            Err(match error.kind() {
                std::io::ErrorKind::InvalidData => RequestError::Authentication { address, reason },
                _ => RequestError::Connect { address, reason },
            })
        }
    }
}

/// Opens a connection to the broker in this process.
pub(super) fn connect_local(broker: &LocalBroker) -> std::io::Result<(Reader, Writer)> {
    let (ours, theirs) = UnixStream::pair()?;
    let queued = broker.sockets.try_send(theirs.into_std()?);
    queued.map_err(|_| std::io::ErrorKind::ConnectionRefused)?;
    let (reader, writer) = ours.into_split();
    Ok((Box::new(reader), Box::new(writer)))
}

/// Writes queued requests until the connection closes. From `renew_at` on, logs in again first.
pub(super) async fn write(
    mut socket: Writer,
    mut queue: mpsc::Receiver<Outgoing>,
    shared: Arc<Shared>,
    security: ClientSecurity,
    mut renew_at: Option<Instant>,
) {
    let mut round = Vec::with_capacity(ROUND_MAX);
    loop {
        tokio::select! {
            biased;
            () = shared.ended.cancelled() => break,
            taken = queue.recv_many(&mut round, ROUND_MAX) => if taken == 0 { break },
        }
        let mut chunks: Vec<Bytes> = Vec::with_capacity(round.len());
        let mut waiters = Vec::new();
        for outgoing in round.drain(..) {
            chunks.extend(outgoing.chunks);
            waiters.extend(outgoing.written);
        }
        let writing = async {
            if renew_at.is_some_and(|at| Instant::now() >= at) {
                let login = sasl::log_in(&mut socket, &shared, &security).await;
                renew_at = login.map_err(std::io::Error::other)?;
            }
            write_all(&mut socket, chunks).await
        };
        let done = tokio::select! {
            biased;
            () = shared.ended.cancelled() => break,
            done = writing => done,
        };
        if let Err(error) = done {
            for written in waiters {
                let _ = written.send(Err(shared.disconnected(&error.to_string())));
            }
            shared.end(&error.to_string());
            break;
        }
        for written in waiters {
            let _ = written.send(Ok(Bytes::new()));
        }
    }
    shared.end("the client closed the connection");
}

pub(super) async fn write_all(socket: &mut Writer, chunks: Vec<Bytes>) -> std::io::Result<()> {
    let mut chunks = std::collections::VecDeque::from(chunks);
    while !chunks.is_empty() {
        let slices: Vec<IoSlice<'_>> = chunks
            .iter()
            .take(SLICES_MAX)
            .map(|chunk| IoSlice::new(chunk))
            .collect();
        let mut written = socket.write_vectored(&slices).await?;
        if written == 0 {
            return Err(std::io::ErrorKind::WriteZero.into());
        }
        while let Some(first) = chunks.front_mut() {
            if written < first.len() {
                first.advance(written);
                break;
            }
            written -= first.len();
            chunks.pop_front();
        }
    }
    socket.flush().await
}

/// Reads responses until the connection closes.
pub(super) async fn read(mut socket: Reader, limit_bytes: usize, shared: Arc<Shared>) {
    let reason = tokio::select! {
        biased;
        () = shared.ended.cancelled() => "the client closed the connection".to_owned(),
        reason = read_responses(&mut socket, limit_bytes, &shared) => reason,
    };
    shared.end(&reason);
}

async fn read_responses(socket: &mut Reader, limit_bytes: usize, shared: &Shared) -> String {
    let mut buffer = BytesMut::new();
    loop {
        match next_frame(&mut buffer, limit_bytes) {
            Ok(Frame::Whole(frame)) => {
                let mut frame = frame.freeze();
                let Some(correlation_id) = take_correlation_id(&mut frame) else {
                    return "a response without a correlation id".to_owned();
                };
                if !shared.complete(correlation_id, frame) {
                    return format!("response {correlation_id} does not match the oldest request");
                }
            }
            Ok(Frame::Partial { reserve_bytes, .. }) => {
                buffer.reserve(reserve_bytes);
                match socket.read_buf(&mut buffer).await {
                    Ok(0) => return "closed by the broker".to_owned(),
                    Ok(_) => {}
                    Err(error) => return error.to_string(),
                }
            }
            // The first bytes of a TLS alert record (RFC 8446, section 5.1).
            Err(_) if buffer.starts_with(&[0x15, 0x03]) => {
                return "the listener uses TLS: set security.protocol to SSL or SASL_SSL"
                    .to_owned();
            }
            Err(_) if buffer.starts_with(b"HTTP") => {
                return "this is an HTTP port, such as the console's, not a Kafka listener"
                    .to_owned();
            }
            Err(error) => return error.to_string(),
        }
    }
}

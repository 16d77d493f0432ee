//! Opens the socket of a connection, and writes bytes to it.

use std::io::IoSlice;

use bytes::{Buf, Bytes};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, UnixStream},
};

use ottla_security::{ClientSecurity, Stream};

use crate::{config::LocalBroker, error::RequestError};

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
        // Unlike `tokio::io::split`, `TcpStream::into_split` needs no lock.
        Ok(Stream::Plain(socket)) => {
            let (reader, writer) = socket.into_split();
            Ok((Box::new(reader), Box::new(writer)))
        }
        Ok(stream) => {
            let (reader, writer) = tokio::io::split(stream);
            Ok((Box::new(reader), Box::new(writer)))
        }
        Err(error) => {
            let address = address.to_owned();
            let reason = error.to_string();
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

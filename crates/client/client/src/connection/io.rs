//! The two tasks of a connection: one writes requests, the other reads responses.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::{io::AsyncReadExt, sync::mpsc, time::Instant};

use ottla_security::ClientSecurity;
use ottla_wire::{Frame, next_frame, take_correlation_id};

use super::{
    Outgoing, Shared, sasl,
    socket::{Reader, Writer, write_all},
};

/// Maximum number of queued requests that are written together.
const ROUND_MAX: usize = 32;

/// Writes queued requests until the connection closes. Once `renew_at` has passed, re-authenticates
/// before the next write (KIP-368).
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

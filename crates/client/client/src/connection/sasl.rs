//! SASL login and re-authentication (KIP-368).
//!
//! The connection's writer task runs the SASL exchange itself, so no other request can be written
//! in the middle of the exchange.

use std::time::Duration;

use tokio::{sync::oneshot, time::Instant};

use ottla_security::ClientSecurity;
use ottla_wire::{
    Request, StrBytes, decode_response, encode_request,
    messages::{SaslAuthenticateRequest, SaslHandshakeRequest},
};

use super::{
    Shared,
    socket::{Writer, write_all},
};
use crate::error::{RequestError, check};

/// The correlation id reserved for SASL requests. They are written ahead of queued requests, so
/// their responses cannot be matched by order.
pub(super) const CORRELATION_ID: i32 = i32::MAX;
/// The version of SaslHandshake and SaslAuthenticate, which every broker since Kafka 2.2 serves.
const VERSION: i16 = 1;

/// Logs in if the protocol uses SASL. Returns the time from which the session must be renewed.
pub(super) async fn log_in(
    socket: &mut Writer,
    shared: &Shared,
    security: &ClientSecurity,
) -> Result<Option<Instant>, RequestError> {
    let Some(sasl) = security.sasl() else {
        return Ok(None);
    };
    let rejected = |reason| RequestError::Authentication {
        address: shared.address.clone(),
        reason,
    };
    // An unavailable OAuth token endpoint is retriable, unlike a rejected login.
    let (mut exchange, mut message) = sasl
        .start()
        .await
        .map_err(|error| shared.disconnected(&error.reason))?;
    let mechanism = sasl.mechanism().name();
    let request =
        SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
    let response = call(socket, shared, &request).await?;
    check(response.error_code).map_err(|code| {
        let enabled: Vec<&str> = response.mechanisms.iter().map(StrBytes::as_str).collect();
        rejected(format!(
            "{code}: requested {mechanism}, the listener enables {enabled:?}"
        ))
    })?;
    loop {
        let sent_at = Instant::now();
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let response = call(socket, shared, &request).await?;
        check(response.error_code).map_err(|code| {
            rejected(format!(
                "{code}: {}",
                response.error_message.as_deref().unwrap_or_default()
            ))
        })?;
        let Some(next) = exchange
            .step(&response.auth_bytes)
            .map_err(|error| rejected(error.reason))?
        else {
            let lifetime_ms = u64::try_from(response.session_lifetime_ms)
                .ok()
                .filter(|ms| *ms > 0);
            // Re-authenticate after 3/4 of the session's lifetime. A request can wait behind a long
            // fetch or a throttle, and the session must still be valid when the broker reads it.
            return Ok(
                lifetime_ms.and_then(|ms| sent_at.checked_add(Duration::from_millis(ms / 4 * 3)))
            );
        };
        message = next;
    }
}

async fn call<R: Request>(
    socket: &mut Writer,
    shared: &Shared,
    request: &R,
) -> Result<R::Response, RequestError> {
    let mut frame = encode_request(VERSION, &shared.client_id, request)?;
    frame.set_correlation_id(CORRELATION_ID);
    let (sender, response) = oneshot::channel();
    shared.pending.lock().sasl_response = Some(sender);
    write_all(socket, frame.into_chunks())
        .await
        .map_err(|error| shared.disconnected(&error.to_string()))?;
    tokio::select! {
        // A broker closes the connection right after a rejection, so check the response first.
        biased;
        Ok(body) = response => Ok(decode_response::<R>(VERSION, body)?),
        () = shared.ended.cancelled() => {
            let reason = shared.pending.lock().end.clone();
            Err(shared.disconnected(&reason.unwrap_or_default()))
        }
    }
}

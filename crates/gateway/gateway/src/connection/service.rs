//! The interface between a connection and the handlers of its requests.

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use tokio::time::Instant;

use ottla_budget::Budget;
use ottla_ledger::Tenant;
use ottla_wire::{Api, Chunk};

use super::memory::MemoryPermit;
use crate::outbox::FileSlice;

/// Handles the request frames of one connection.
pub(crate) trait Service: Send {
    type File: FileSlice;

    /// Returns who is charged for the connection's requests, or `None` before the login.
    fn tenant(&self) -> Option<&Tenant>;

    /// Returns an upper bound on the memory used by a frame plus its decoded request.
    fn decoded_bytes_max(&self, frame: &BytesMut) -> usize {
        frame.len()
    }

    /// Returns the frame size limit that applies until the client has logged in.
    fn login_bytes_max(&self) -> Option<usize> {
        None
    }

    /// Returns the time at which the connection is closed if its login is still incomplete.
    fn login_deadline(&self) -> Option<Instant> {
        None
    }

    /// Called when an asynchronous admission has finished, before the next frame is read.
    fn on_admitted(&mut self) {}

    /// Called when no more requests will be read. Requests in flight still run.
    fn on_closing(&mut self) {}

    /// Returns the time until which a quota suspends reading (KIP-219). Each throttle is returned
    /// only once.
    fn take_mute(&mut self) -> Option<Instant> {
        None
    }

    /// Returns the API of the last frame, or `None` if it had no valid request header.
    fn last_api(&self) -> Option<Api> {
        None
    }

    /// Returns the budget from which the last request must hold a slot while its response is built,
    /// if its API has such a budget.
    fn last_slot_budget(&self) -> Option<&Budget> {
        None
    }

    /// Starts handling a complete request frame, whose memory `permit` covers.
    fn call(&mut self, frame: BytesMut, permit: &MemoryPermit) -> Call<Self::File>;
}

/// Whether a request that a connection has read is admitted, waits for admission, or is rejected.
pub enum Call<F> {
    /// The request is admitted. The future is polled after all earlier requests have completed.
    Admitted(PendingResponse<F>),
    /// Admission is asynchronous. The connection reads no further request until it finishes.
    Admitting(Admission<F>),
    /// The request is malformed or unsupported; close the connection without a response.
    Rejected,
}

/// Yields the pending response of an admitted request, or `None` to close the connection before a later
/// request can overtake this one.
pub(crate) type Admission<F> = BoxFuture<'static, Option<PendingResponse<F>>>;

pub(crate) type PendingResponse<F> = BoxFuture<'static, Response<F>>;

/// What a connection sends, or does instead, when a request has completed.
pub enum Response<F> {
    /// No response is sent, as for a Produce request with acks=0.
    Nothing,
    /// A response frame in a single buffer.
    Bytes(Bytes),
    /// A response frame made of memory chunks and file ranges.
    Chunks(Vec<Chunk<F>>),
    /// A response frame after which the connection is closed, as after a failed login.
    Last(Bytes),
    /// Close the connection, after an internal error or a failed Produce request with acks=0.
    Close,
}

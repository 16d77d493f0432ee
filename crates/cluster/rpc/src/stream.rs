//! A gRPC stream that carries record batches without copying them.
//!
//! tonic's codec copies each message when sending and again when receiving. This module speaks the
//! same protocol over tonic's transport, but passes large fields to HTTP/2 by reference and slices
//! received fields out of the read buffers.
//!
//! With tonic's codec, those copies would be a large part of a busy cluster's CPU time. A received
//! batch keeps its whole read buffer alive, so a follower must drop it right after appending it.

mod client;
mod pieces;
mod receive;
mod send;
mod service;

pub use client::replicate;
pub use receive::Messages;
pub use service::{Replicate, ReplicateService};

/// The maximum HTTP/2 frame size, large enough for a producer batch of the default maximum size.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 2 << 20;

/// The size of the gRPC message prefix: a compression flag and a 4-byte length.
const PREFIX_BYTES: usize = 5;

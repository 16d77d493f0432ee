//! The Kafka wire protocol for brokers and clients: framing, headers and codecs, without I/O.
//!
//! The build script generates the [`messages`] from Kafka's definitions. The Produce
//! request and the Fetch response also have hand-written codecs that avoid copying records. [`Api`]
//! covers all of Kafka's client APIs, so serving or sending another needs no change in this crate.
//! `admin.in` adds Ottla's own APIs in the same notation (crates/gateway/admin/src/service.rs).
//!
//! The `kafka-protocol` crate lags behind Kafka's releases, and its generic codecs are compiled
//! again in each crate that uses them. To follow a new Kafka release, run `generate_schemas.py`,
//! which writes `schemas.in`. A broker serves a new version only once its route table lists it, but
//! our client sends the newest that both sides know, so review `highest_sent`.
//!
//! # Invariants
//! * A length received from a peer never sizes an allocation before the data has arrived
//!   (guarantee `malformed-input-rejected`). [`next_frame`] enforces this for frames and
//!   `bounds.rs` for arrays.

#![deny(clippy::indexing_slicing)]

use ottla_workspace_hack as _;

mod api;
mod bounds;
mod client;
mod codec;
mod error_code;
mod fetch;
pub mod forwarding;
mod frame;
mod header;
mod message;
pub mod messages;
mod produce;
mod produce_encode;
mod request;
mod response;
mod schema;
mod share_fetch;
mod string;
pub mod testing;
mod value;

pub use api::{Api, ApiVisitor, CLIENT_SOFTWARE_NAME, Request};
pub use client::{
    ClientCodecError, RequestFrame, decode_embedded, decode_response, encode_request, negotiate,
    take_correlation_id,
};
pub use codec::{Chunk, FormatError};
pub use error_code::ErrorCode;
pub use fetch::{
    CurrentLeader, EpochEnd, FetchPartitionResponse, FetchResponse, FetchTopicResponse,
    NodeEndpoint, Records,
};
pub use frame::{Frame, FrameError, next_frame};
pub use header::{HeaderError, HeaderSummary, RequestHeader, take_header};
pub use message::{DecodeError, ErrorSite, InvalidMessage, Message, Versions, supported_versions};
pub use produce::{EXPECTED_OFFSET_TAG, ProducePartition, ProduceRequest, ProduceTopic, TopicKey};
pub use produce_encode::{ProduceRequestData, ProduceTopicData};
pub use request::{decode_request, decoded_bytes_max, decoded_bytes_of_frame};
pub use response::{EncodeError, encode_response};
pub use share_fetch::{ShareFailure, ShareFetchResponse, SharePartitionResponse};
pub use string::StrBytes;

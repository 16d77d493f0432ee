//! Kafka's v2 record batch: parsing, validation, offset assignment, building and decoding.
//!
//! Everything below the gateway works on whole batches. A batch is validated once, and the leader
//! writes its base offset and leader epoch in place (the CRC covers neither). The same bytes then
//! go to the segment file, the followers and the consumers.
//!
//! # Invariants
//! * Lengths, counts and codecs in a batch are untrusted. Every read is bounds-checked, every
//!   decompression has a size limit (guarantees `malformed-input-rejected`, `bounded-resources`),
//!   and no input causes a panic.
//! * [`stamp`] never changes a byte that the CRC covers.
//!
//! Start with [`BatchHeader`], then [`validate_client_batch`].

#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod admit;
mod batches;
mod budget;
mod builder;
mod compact;
mod compression;
mod control;
mod decode;
mod header;
mod primitives;
mod recode;
mod record;
mod rules;
mod stamp;
mod stream;
mod validate;
mod varint;

pub use admit::{Compression, admit_client_batch, admit_client_batch_in_place};
pub use batches::{Batches, batches, check_crc};
pub use budget::DecompressionBudget;
pub use builder::BatchBuilder;
pub use compact::{KeyedRecord, OpenBatch, clear_transactional, emptied_batch};
pub use compression::{compress, decompress};
pub use control::{
    ControlType, EndTransaction, control_type, end_transaction, end_transaction_marker,
};
pub use decode::{OwnedHeader, OwnedRecord, decode_records};
pub use header::{
    Attributes, BATCH_OVERHEAD, BatchError, BatchHeader, Codec, TimestampType, next_sequence,
};
pub use primitives::{FormatError, Reader};
pub use recode::first_record_since;
pub use record::{Header, Record, RecordIter};
pub use rules::{InvalidBatch, ProduceRules, RecordError};
pub use stamp::{stamp, stamp_log_append_time, stamp_max_timestamp};
pub use stream::{BadBatch, StreamCheck};
pub use validate::validate_client_batch;
pub use varint::{read_i64 as read_varlong, write_i64 as write_varlong};

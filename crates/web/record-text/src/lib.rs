//! A record as one line of JSON, and back: the form of `ottla consume -o json`, of
//! `ottla produce --input json`, of the console's downloads and of exported topics.
//!
//! [`Line`] writes a record, and [`InputRecord`] reads one. The fields are described in
//! `docs/guide/records.md`.
//!
//! # Invariants
//! * A line that is read back gives the same bytes. Where the readable form of a key or value would
//!   not, the line has the bytes in base64 as well.
//! * A line whose readable form and bytes disagree is refused.
//! * No I/O: the caller looks up the schemas.

mod error;
mod framing;
mod part;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub use error::TextError;
pub use framing::{Id, encode, identifier};
pub use part::{Part, header};
pub use read::{Field, InputRecord, Timestamp, read_header};
pub use write::{Form, Line, write_header};

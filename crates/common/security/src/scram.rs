//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677).
//!
//! As in Kafka, there is no channel binding, and names and passwords are not normalized.

mod exchange;
mod keys;
mod users;

pub(crate) use exchange::{ClientFirst, ServerFirst};
pub use keys::{ITERATIONS, credential, key_bytes, random_text, salted_password};
pub(crate) use users::Directory;
pub use users::{Proof, initial_user_entry, initial_users, is_initial_credential};

//! The web console: server-rendered pages on a broker's HTTP port.
//!
//! Start at `router.rs`. Every request passes `guard.rs`, which gives its handler a `Context`.
//!
//! # Invariants
//! * Records are read and changes are made through a Kafka client that acts as the user, so the
//!   brokers apply their ACLs, quotas and audit log (crates/gateway/gateway/src/forwarding.rs).
//! * Only POST requests change anything, and only from the console's own origin.
//! * All links are relative, and no page has inline scripts or styles.

mod assets;
mod conditions;
mod context;
mod error;
mod format;
mod guard;
mod login;
mod messages;
mod node;
mod pages;
mod router;
mod state;

pub use conditions::Conditions;
pub use guard::is_same_origin;
pub use node::{BucketState, Credentials, HttpClient, NoMetadata, Node, Refusal};
pub use router::router;
pub use state::ConsoleConfig;

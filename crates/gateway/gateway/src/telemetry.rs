//! The clients that are connected to a broker, and the metrics that they push (KIP-714). No I/O.
//!
//! Start at `clients.rs`.
//!
//! # Invariants
//! * All state of a client belongs to its connection and ends with it, as in Kafka. So no client can
//!   read or change another's by naming its instance id.
//! * Only subscribed metrics are kept, and their memory is charged to the client's tenant
//!   (guarantee `tenant-fairness`).

mod clients;
mod identity;
mod instance;
mod otlp;
mod series;
mod subscriptions;

pub use clients::{Client, Clients, Connected, Listing, Risk};
pub use identity::Identity;
pub use instance::{Push, TelemetryError};
pub use series::{Sample, SeriesName};
pub use subscriptions::Offer;

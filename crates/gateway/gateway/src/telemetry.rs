//! The clients that are connected to a broker, and the metrics that they push (KIP-714). No I/O.
//!
//! Start at `clients.rs`.
//!
//! # Invariants
//! * A client's telemetry state belongs to its connection and ends with it, as in Kafka. So a
//!   client cannot read or change another client's state by sending that client's instance id.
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

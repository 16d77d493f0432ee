//! Fuzz targets for every decoder of untrusted bytes.
//!
//! A decoder may reject its input, but must not panic or exceed its memory bound ([`allocations`]),
//! and every decoded value must survive an encode/decode round trip.
//!
//! [`TARGETS`] lists the targets, and [`seeds`] generates valid inputs for them.

pub mod allocations;
pub mod mutate;
pub mod seeds;
pub mod targets;

/// A fuzz target's name and the function that runs one input.
pub type Target = (&'static str, fn(&[u8]));

/// All fuzz targets by name.
pub const TARGETS: &[Target] = &[
    ("frames", targets::frames::run),
    ("requests", targets::requests::run),
    ("sasl", targets::sasl::run),
    ("tokens", targets::tokens::run),
    ("certificates", targets::certificates::run),
    ("produce", targets::produce::run),
    ("responses", targets::responses::run),
    ("batches", targets::batches::run),
    ("segments", targets::segments::run),
    ("config", targets::config::run),
    ("rpc", targets::rpc::run),
    ("metadata", targets::metadata::run),
    ("groups", targets::groups::run),
    ("schemas", targets::schemas::run),
    ("payloads", targets::payloads::run),
];

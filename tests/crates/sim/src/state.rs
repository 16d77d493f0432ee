//! The state of the simulated actors, which `World` holds.
//!
//! Nothing here knows the `World`. The modules that act on this state are above it.

pub(crate) mod bucket;
pub(crate) mod clients;
pub(crate) mod controllers;
pub(crate) mod faults;
pub(crate) mod groups;
mod keys;
pub(crate) mod mirrors;
pub(crate) mod replicas;
pub(crate) mod streams;
pub(crate) mod transactions;

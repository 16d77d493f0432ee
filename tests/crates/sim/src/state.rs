//! The state of the simulated actors, which `World` holds.
//!
//! These modules do not depend on `World`. The modules that act on this state are in a higher
//! layer.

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

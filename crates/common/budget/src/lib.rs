//! Leases of limited resources, for what a request or connection holds (guarantee
//! `tenant-fairness`).
//!
//! A [`Budget`] shares an [`ottla_ledger::Ledger`] between threads, and lets tenants wait for their
//! turn. `docs/reference/limits.md` lists the resources.

mod background;
mod budget;
mod memory_limit;

pub use background::{STACK_BYTES, background};
pub use budget::{Budget, Lease};
pub use memory_limit::memory_limit;

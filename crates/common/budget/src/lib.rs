//! Shares a limited resource between tenants, so that none can take it from the others (guarantee
//! `tenant-fairness`).
//!
//! Everything that a client can make a node hold is charged to a [`Tenant`]. [`Ledger`] has the
//! rule and no I/O, for state machines and for state that is stored. [`Budget`] adds leases and
//! waiting, for what a request or connection holds. `docs/reference/limits.md` lists the resources.

use ottla_workspace_hack as _;

mod background;
mod budget;
mod ledger;
mod memory_limit;
mod tenant;

pub use background::{STACK_BYTES, background};
pub use budget::{Budget, Lease};
pub use ledger::{Exhausted, Ledger, Usage};
pub use memory_limit::memory_limit;
pub use tenant::Tenant;

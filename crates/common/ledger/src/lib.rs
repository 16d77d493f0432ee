//! Shares a limited resource between tenants, so that none can take it from the others (guarantee
//! `tenant-fairness`).
//!
//! Everything that a client can make a node hold is charged to a [`Tenant`]. [`Ledger`] has the
//! rule. It is pure, for state machines and for state that is stored. `ottla-budget` adds leases and
//! waiting. `docs/reference/limits.md` lists the resources.

use ottla_workspace_hack as _;

mod ledger;
mod tenant;

pub use ledger::{Exhausted, Ledger, Usage};
pub use tenant::Tenant;

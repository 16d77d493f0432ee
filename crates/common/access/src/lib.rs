//! Access control as pure data and functions: ACLs, the authorizer and client quotas.
//!
//! [`Acls`] and [`Quotas`] are part of the cluster metadata. Every port of a node, and the CLI,
//! evaluates them with this crate. Start at [`Authorizer::authorize`].
//!
//! # Invariants
//! * Decisions equal those of Kafka's `StandardAuthorizer` (KIP-801).
//! * Authorizing one operation allocates nothing and takes time logarithmic in the number of ACLs.

use ottla_workspace_hack as _;

mod acl;
mod acls;
mod authorizer;
mod filter;
mod meter;
mod quotas;

pub use acl::{
    Acl, AclError, Operation, PatternType, Permission, Resource, ResourceType, UnknownName,
};
pub use acls::Acls;
pub use authorizer::{Authorizer, Decision, MIRROR_TOPIC_PREFIX, Subject};
pub use filter::{AclFilter, PatternFilter};
pub use meter::{Burst, RateMeter};
pub use quotas::{ClientQuota, EntityName, QuotaEntity, QuotaError, QuotaKind, QuotaValue, Quotas};

//! The authenticated identity of a peer.

use std::{fmt, sync::Arc, time::Duration};

use crate::scram::Proof;

const USER_PREFIX: &str = "User:";

/// An identity in the form that ACLs use, such as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    /// Returns `User:ANONYMOUS`, the principal of an unauthenticated connection.
    pub fn anonymous() -> Principal {
        Principal::user("ANONYMOUS")
    }

    /// Returns `User:<name>`.
    pub fn user(name: &str) -> Principal {
        Principal(format!("{USER_PREFIX}{name}").into())
    }

    /// Returns the principal including its type, such as `User:alice`.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name without the principal type.
    #[inline]
    pub fn name(&self) -> &str {
        &self.0[USER_PREFIX.len()..]
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The result of a successful authentication: who the peer is, and for how long that holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub principal: Principal,
    /// Time until the client must authenticate again (KIP-368); `None` is unlimited.
    pub lifetime: Option<Duration>,
    /// The credential of a SCRAM exchange, which can be revoked while the connection is open.
    pub scram: Option<Box<Proof>>,
}

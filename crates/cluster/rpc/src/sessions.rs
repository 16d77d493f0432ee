//! The expiry of SASL sessions between nodes.
//!
//! A broken connection signals a dead node (docs/internals/replication.md#fast-failover), so a node
//! must not reconnect to log in again. Instead, a login on a second connection renews all sessions
//! of that principal and address.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_security::{Login, Principal};

/// The login that the connections of one principal from one address share.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) principal: Principal,
    pub(crate) address: IpAddr,
    expires_at: Option<Mutex<Instant>>,
}

impl Session {
    pub(crate) fn is_expired(&self) -> bool {
        self.expires_at
            .as_ref()
            .is_some_and(|at| *at.lock() <= Instant::now())
    }
}

/// The expiring sessions of one listener.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<HashMap<(Principal, IpAddr), Weak<Session>>>);

impl Sessions {
    /// Starts or renews the session of a successful login.
    pub(crate) fn open(&self, login: Login, address: IpAddr) -> Arc<Session> {
        let deadline = login.lifetime.map(|lifetime| Instant::now() + lifetime);
        let new = Arc::new(Session {
            principal: login.principal.clone(),
            address,
            expires_at: deadline.map(Mutex::new),
        });
        let Some(deadline) = deadline else { return new };
        let mut sessions = self.0.lock();
        sessions.retain(|_, session| session.strong_count() > 0);
        let entry = sessions.entry((login.principal, address)).or_default();
        let session = entry.upgrade().unwrap_or(new);
        *entry = Arc::downgrade(&session);
        if let Some(expires_at) = &session.expires_at {
            let mut expires_at = expires_at.lock();
            *expires_at = deadline.max(*expires_at);
        }
        session
    }
}

//! A bounded table of HTTP logins, found by a session token or an `Authorization` header.
//!
//! Only a keyed hash of each secret is stored, so lookups reveal nothing through their timing.

use std::{
    cmp::Reverse,
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use aws_lc_rs::hmac;
use ottla_ledger::{Ledger, Tenant, Usage};
use ottla_security::{Login, Principal, scram::random_text};
use ottla_types::{ScramUser, ScramUsers};
use parking_lot::Mutex;
use tokio::time::Instant;

const SESSIONS_MAX: usize = 1024;

/// Logins that end when they expire or the user's SCRAM credentials change.
pub(crate) struct Sessions {
    resource: &'static str,
    key: hmac::Key,
    lifetime_max: Duration,
    open: Mutex<HashMap<Vec<u8>, Session>>,
    evictions: AtomicU64,
}

struct Session {
    login: Arc<HttpLogin>,
    tenant: Tenant,
    /// When the entry leaves the table, which may be before its login ends.
    expires: Instant,
}

/// A verified login, with what can end it.
pub(crate) struct HttpLogin {
    pub(crate) principal: Principal,
    expires: Option<Instant>,
    credentials: Option<ScramUser>,
    is_logged_out: AtomicBool,
}

impl HttpLogin {
    /// Returns whether the login has not expired or been logged out, and its user's SCRAM credentials are unchanged.
    pub(crate) fn holds(&self, users: &ScramUsers) -> bool {
        users.users.get(self.principal.name()) == self.credentials.as_ref()
            && !self.is_logged_out.load(Ordering::Relaxed)
            && self.expires.is_none_or(|expires| Instant::now() < expires)
    }
}

impl Sessions {
    pub(crate) fn new(resource: &'static str, lifetime_max: Duration) -> Sessions {
        Sessions {
            resource,
            key: hmac::Key::new(hmac::HMAC_SHA256, random_text().as_bytes()),
            open: Mutex::default(),
            evictions: AtomicU64::new(0),
            lifetime_max,
        }
    }

    /// Stores a login that was verified against `users`. At the limit, evicts the session that
    /// expires first among the sessions of the user who has the most.
    pub(crate) fn open(&self, secret: &str, login: &Login, users: &ScramUsers) -> Arc<HttpLogin> {
        let mut open = self.open.lock();
        let now = Instant::now();
        open.retain(|_, session| now < session.expires);
        if open.len() >= SESSIONS_MAX {
            let ledger = self.ledger(&open);
            let first = open.iter().min_by_key(|(_, session)| {
                (Reverse(ledger.held(&session.tenant)), session.expires)
            });
            if let Some(hash) = first.map(|(hash, _)| hash.clone()) {
                open.remove(&hash);
                self.evictions.fetch_add(1, Ordering::Relaxed);
            }
        }
        let verified = Arc::new(HttpLogin {
            principal: login.principal.clone(),
            expires: login
                .lifetime
                .and_then(|lifetime| now.checked_add(lifetime)),
            credentials: users.users.get(login.principal.name()).cloned(),
            is_logged_out: AtomicBool::new(false),
        });
        let session = Session {
            login: Arc::clone(&verified),
            tenant: Tenant::named(login.principal.as_str()),
            expires: now
                + login
                    .lifetime
                    .unwrap_or(Duration::MAX)
                    .min(self.lifetime_max),
        };
        open.insert(self.hash(secret), session);
        verified
    }

    /// Returns the login of a session that is still valid.
    pub(crate) fn get(&self, secret: &str, users: &ScramUsers) -> Option<Arc<HttpLogin>> {
        let open = self.open.lock();
        let session = open.get(&self.hash(secret))?;
        let is_valid = session.login.holds(users) && Instant::now() < session.expires;
        is_valid.then(|| Arc::clone(&session.login))
    }

    pub(crate) fn close(&self, secret: &str) {
        if let Some(session) = self.open.lock().remove(&self.hash(secret)) {
            session.login.is_logged_out.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            refusals: self.evictions.load(Ordering::Relaxed),
            ..self.ledger(&self.open.lock()).usage()
        }
    }

    fn ledger(&self, open: &HashMap<Vec<u8>, Session>) -> Ledger {
        let owners = open.values().map(|session| &session.tenant);
        Ledger::counting(self.resource, SESSIONS_MAX, owners)
    }

    fn hash(&self, secret: &str) -> Vec<u8> {
        hmac::sign(&self.key, secret.as_bytes()).as_ref().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_expire_and_one_user_cannot_evict_another() {
        let sessions = Sessions::new("sessions", Duration::from_secs(600));
        let users = ScramUsers::default();
        let open = |secret: &str, name: &str, lifetime| {
            sessions.open(
                secret,
                &Login {
                    principal: Principal::user(name),
                    lifetime,
                    scram: None,
                },
                &users,
            );
        };
        open("closed", "alice", None);
        let running = sessions.get("closed", &users).unwrap();
        sessions.close("closed");
        assert!(!running.holds(&users));
        open("kept", "alice", None);
        open("expired", "alice", Some(Duration::ZERO));
        assert!(sessions.get("expired", &users).is_none());
        (0..=SESSIONS_MAX).for_each(|number| open(&number.to_string(), "mallory", None));
        assert_eq!(
            sessions.get("kept", &users).unwrap().principal,
            Principal::user("alice")
        );
        assert_eq!(sessions.usage().largest, SESSIONS_MAX - 1);
        assert_eq!(sessions.usage().refusals, 2);

        for name in (0..=SESSIONS_MAX).map(|number| format!("user-{number}")) {
            open(&name, &name, None);
        }
        assert_eq!(sessions.open.lock().len(), SESSIONS_MAX);
    }
}

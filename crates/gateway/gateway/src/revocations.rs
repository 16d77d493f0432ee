//! Ends the sessions of a SCRAM credential when it is deleted (guarantee `access-control`).
//!
//! Changing a password ends no session, so that passwords can be rotated while clients run. A
//! credential that is created again is another one, because it has another creation index. Below
//! feature level 5 it has none, and only a flag tells that this broker has seen the deletion.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use ottla_broker::MetadataCache;
use ottla_security::{Login, Principal};
use ottla_types::{ScramMechanism, ScramUsers};

/// A user's credential, and the metadata index of its creation.
type Credential = (Principal, ScramMechanism, Option<u64>);

/// Tells whether the credential of some sessions has been deleted.
pub(crate) struct Revocation {
    credential: Credential,
    is_flagged: AtomicBool,
}

impl Revocation {
    /// Also looks at the current `users`, because the flag is set a moment after they change.
    pub(crate) fn is_revoked(&self, users: &ScramUsers) -> bool {
        self.is_flagged.load(Relaxed) || !exists(users, &self.credential)
    }
}

/// A revocation flag for each SCRAM credential that a client has logged in with. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Revocations {
    metadata: MetadataCache,
    flags: Arc<Mutex<BTreeMap<Credential, Arc<Revocation>>>>,
}

impl Revocations {
    pub(crate) fn new(metadata: MetadataCache) -> Revocations {
        Revocations {
            flags: Arc::default(),
            metadata,
        }
    }

    /// Returns a flag that is set once the login's credential is deleted. Returns `None` if the
    /// login used no SCRAM credential from `users`, against which it was verified.
    pub(crate) fn watch(&self, login: &Login, users: &ScramUsers) -> Option<Arc<Revocation>> {
        let proof = login.scram.as_ref().filter(|proof| proof.is_stored)?;
        let user = users.users.get(login.principal.name())?;
        let created = user.created.get(&proof.mechanism).copied();
        let credential = (login.principal.clone(), proof.mechanism, created);
        // `watch` and `run` both load the image while holding the lock, so that neither acts on an
        // older image than the other has seen.
        let mut flags = self.flags.lock();
        let is_deleted = !exists(self.metadata.load_full().scram(), &credential);
        let new = Arc::new(Revocation {
            credential: credential.clone(),
            is_flagged: AtomicBool::new(is_deleted),
        });
        if is_deleted {
            return Some(new);
        }
        Some(Arc::clone(flags.entry(credential).or_insert(new)))
    }

    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let mut changes = self.metadata.changes();
        let mut users = Arc::default();
        while let Some(Ok(())) = shutdown.run_until_cancelled(changes.changed()).await {
            let mut flags = self.flags.lock();
            let image = self.metadata.load_full();
            if !Arc::ptr_eq(&users, &image.scram) {
                users = Arc::clone(&image.scram);
                flags.retain(|credential, revocation| {
                    let is_kept = exists(&users, credential);
                    revocation.is_flagged.store(!is_kept, Relaxed);
                    is_kept
                });
            }
        }
    }
}

fn exists(users: &ScramUsers, (principal, mechanism, created): &Credential) -> bool {
    let user = users.users.get(principal.name());
    user.is_some_and(|user| {
        user.credentials.contains_key(mechanism) && user.created.get(mechanism) == created.as_ref()
    })
}

//! Ends the sessions of a SCRAM credential when it is deleted (guarantee `access-control`).
//!
//! Changing a password ends no session, so that passwords can be rotated while clients run. Each
//! request checks only a revocation flag, which stays set even if the user is created again.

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

type Credential = (Principal, ScramMechanism);

/// A revocation flag for each SCRAM credential that a client has logged in with. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Revocations {
    metadata: MetadataCache,
    flags: Arc<Mutex<BTreeMap<Credential, Arc<AtomicBool>>>>,
}

impl Revocations {
    pub(crate) fn new(metadata: MetadataCache) -> Revocations {
        Revocations {
            flags: Arc::default(),
            metadata,
        }
    }

    /// Returns a flag that is set once the login's credential is deleted. Returns `None` if the
    /// login used no SCRAM credential from the cluster metadata.
    pub(crate) fn watch(&self, login: &Login) -> Option<Arc<AtomicBool>> {
        let proof = login.scram.as_ref().filter(|proof| proof.is_stored)?;
        let credential = (login.principal.clone(), proof.mechanism);
        // `watch` and `run` both load the image while holding the lock, so that neither acts on an
        // older image than the other has seen.
        let mut flags = self.flags.lock();
        Some(if exists(self.metadata.load_full().scram(), &credential) {
            Arc::clone(flags.entry(credential).or_default())
        } else {
            Arc::new(AtomicBool::new(true))
        })
    }

    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let mut changes = self.metadata.changes();
        let mut users = Arc::default();
        while let Some(Ok(())) = shutdown.run_until_cancelled(changes.changed()).await {
            let mut flags = self.flags.lock();
            let image = self.metadata.load_full();
            if !Arc::ptr_eq(&users, &image.scram) {
                users = Arc::clone(&image.scram);
                flags.retain(|credential, revoked| {
                    revoked.store(!exists(&users, credential), Relaxed);
                    !revoked.load(Relaxed)
                });
            }
        }
    }
}

fn exists(users: &ScramUsers, (principal, mechanism): &Credential) -> bool {
    let user = users.users.get(principal.name());
    user.is_some_and(|user| user.credentials.contains_key(mechanism))
}

//! Changes to SCRAM credentials (KIP-554).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use ottla_types::{BrokerId, ScramCredential, ScramMechanism, ScramUser};

use crate::error::CommandError;

/// A change to one user's SCRAM credentials (KIP-554).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScramChange {
    Upsert(ScramMechanism, ScramCredential),
    /// Deletes a credential, which must exist.
    Delete(ScramMechanism),
    /// Creates a user from a node's static config, unless the user exists or was once created this
    /// way.
    Initialize(BTreeMap<ScramMechanism, ScramCredential>),
    /// Notes that a broker's static config has a new credential. If the broker had another before, the
    /// user gets the new one, unless a request has replaced or deleted the one from the configs.
    ///
    /// A credential that was replaced this way never returns, so a broker that starts with an old
    /// config undoes nothing.
    List(BrokerId, ScramMechanism, ScramCredential),
}

impl ScramChange {
    /// Returns the user's entry after the change; `None` removes it.
    pub(crate) fn apply(
        &self,
        before: Option<&ScramUser>,
    ) -> Result<Option<ScramUser>, CommandError> {
        let mut user = before.cloned().unwrap_or_default();
        match self {
            Self::Upsert(mechanism, credential) => {
                user.credentials.insert(*mechanism, credential.clone());
            }
            Self::Delete(mechanism) => {
                user.credentials
                    .remove(mechanism)
                    .ok_or(CommandError::UnknownCredential)?;
            }
            Self::Initialize(credentials) => {
                user.initial = true;
                if before.is_none() {
                    user.credentials.clone_from(credentials);
                }
            }
            Self::List(broker_id, mechanism, credential) => {
                let is_from_config = user.credentials.get(mechanism).is_some_and(|stored| {
                    let mut listed = user.listed.values();
                    listed.any(|listed| listed.get(mechanism) == Some(stored))
                });
                let own = user.listed.entry(*broker_id).or_default();
                let previous = own.insert(*mechanism, credential.clone());
                let mut retired = user.retired.get(mechanism).into_iter().flatten();
                if is_from_config
                    && previous.is_some_and(|previous| previous != *credential)
                    && !retired.any(|retired| retired == credential)
                    && let Some(old) = user.credentials.insert(*mechanism, credential.clone())
                    && old != *credential
                {
                    user.retired.entry(*mechanism).or_default().push(old);
                }
            }
        }
        Ok((user.initial || !user.credentials.is_empty()).then_some(user))
    }
}

//! Applies changes to SCRAM credentials.

use ottla_types::{ScramUser, SecretBytes};

use super::MetadataDelta;
use crate::decision::Decision;
use crate::{Outcome, Record, ScramChange};

impl MetadataDelta<'_> {
    pub(super) fn alter_scram(
        &mut self,
        changes: &[(String, ScramChange)],
        decoy_key: &SecretBytes,
    ) -> Outcome {
        let results = changes.iter().map(|(name, change)| {
            let user = change.apply(self.image.scram.users.get(name))?;
            if self.image.scram.decoy_key.is_none() {
                self.emit(Record::ScramDecoyKey(decoy_key.clone()));
            }
            self.emit_scram_user(name, user);
            Ok(())
        });
        Outcome::AlteredScram(results.collect())
    }

    /// Replaces a user, and notes which of its credentials are new. A broker that skips the image
    /// without the credential can then still tell a deletion from a change of the password.
    pub(super) fn emit_scram_user(&mut self, name: &str, mut user: Option<ScramUser>) {
        if let Some(user) = &mut user
            && Decision::RecordCredentialCreation.applies_at(self.image.level())
        {
            let before = self.image.scram.users.get(name);
            let created = user.credentials.keys().filter_map(|mechanism| {
                let index = match before.filter(|old| old.credentials.contains_key(mechanism)) {
                    Some(old) => *old.created.get(mechanism)?,
                    None => self.image.index,
                };
                Some((*mechanism, index))
            });
            user.created = created.collect();
        }
        self.emit(Record::ScramUser(name.to_owned(), user));
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::Level;
    use ottla_types::{BrokerId, ScramCredential, ScramMechanism::Sha256};

    use super::*;
    use crate::{CommandError, Image};

    fn credential(password: u8) -> ScramCredential {
        ScramCredential {
            salt: vec![password],
            iterations: 4096,
            stored_key: SecretBytes::default(),
            server_key: SecretBytes::default(),
        }
    }

    fn image_at(level: Level) -> Image {
        let mut image = Image::default();
        image.features.insert(Level::FEATURE.to_owned(), level.0);
        image
    }

    /// Applies a change as a command of its own, and returns the user.
    fn alter(image: &mut Image, change: ScramChange) -> ScramUser {
        MetadataDelta::new(image).alter_scram(&[("a".to_owned(), change)], &SecretBytes(vec![1]));
        image.index += 1;
        image.scram.users.get("a").cloned().unwrap_or_default()
    }

    #[test]
    fn a_credential_that_is_created_again_differs_from_one_that_is_changed() {
        let upsert = |password| ScramChange::Upsert(Sha256, credential(password));
        let mut image = image_at(Level::V4);
        assert!(alter(&mut image, upsert(1)).created.is_empty());
        image.features = image_at(Level::V5).features;
        let mut created = vec![alter(&mut image, upsert(2)).created];
        assert!(created[0].is_empty());
        for _ in 0..2 {
            alter(&mut image, ScramChange::Delete(Sha256));
            let new = alter(&mut image, upsert(1)).created;
            assert!(!created.contains(&new));
            assert_eq!(alter(&mut image, upsert(2)).created, new);
            created.push(new);
        }
    }

    #[test]
    fn only_a_change_of_a_brokers_config_replaces_a_password_and_only_one_from_the_configs() {
        let list =
            |broker, password| ScramChange::List(BrokerId(broker), Sha256, credential(password));
        let initialize = ScramChange::Initialize([(Sha256, credential(1))].into());
        let mut image = image_at(Level::V5);
        for (change, expected) in [
            (initialize, Some(1)),
            (list(1, 1), Some(1)),
            (list(2, 1), Some(1)),
            (list(1, 2), Some(2)),
            // An unchanged and a new broker with the old config.
            (list(2, 1), Some(2)),
            (list(3, 1), Some(2)),
            // A changed broker is replaced by one with the old config.
            (list(1, 1), Some(2)),
            (ScramChange::Upsert(Sha256, credential(3)), Some(3)),
            (list(1, 2), Some(3)),
            // The config catches up with the request, and so decides again.
            (list(1, 3), Some(3)),
            (list(1, 4), Some(4)),
            (ScramChange::Delete(Sha256), None),
            (list(1, 5), None),
        ] {
            let user = alter(&mut image, change.clone());
            let stored = user.credentials.get(&Sha256);
            assert_eq!(stored, expected.map(credential).as_ref(), "{change:?}");
        }
    }

    #[test]
    fn a_deleted_initial_scram_user_is_not_recreated_even_after_a_snapshot() {
        let key = SecretBytes(vec![1]);
        let credential = ScramCredential {
            salt: vec![2],
            iterations: 4096,
            stored_key: key.clone(),
            server_key: key.clone(),
        };
        let initialize = ScramChange::Initialize([(Sha256, credential)].into());
        let delete = ScramChange::Delete(Sha256);
        let changes = [&initialize, &delete, &initialize, &delete]
            .map(|change| ("admin".to_owned(), change.clone()));
        let mut image = Image::default();
        let mut restored = Image::default();
        let outcome = MetadataDelta::new(&mut image).alter_scram(&changes, &key);
        assert_eq!(
            outcome,
            Outcome::AlteredScram(vec![
                Ok(()),
                Ok(()),
                Ok(()),
                Err(CommandError::UnknownCredential)
            ])
        );
        image
            .to_records()
            .iter()
            .for_each(|record| restored.apply(record));
        assert_eq!(restored, image);
    }
}

//! Applies changes to SCRAM credentials.

use ottla_types::SecretBytes;

use super::MetadataDelta;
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
            self.emit(Record::ScramUser(name.clone(), user));
            Ok(())
        });
        Outcome::AlteredScram(results.collect())
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{ScramCredential, ScramMechanism::Sha256};

    use super::*;
    use crate::{CommandError, Image};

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

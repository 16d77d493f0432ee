//! Stores the users of `ottla.scram.initial.users` in the cluster metadata.

use std::time::Duration;

use tokio::time::Instant;

use ottla_broker::BrokerHandle;
use ottla_metadata::{Command, Outcome, ScramChange};
use ottla_security::scram;
use ottla_types::SecretBytes;

use crate::state::Admin;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Returns once this broker's metadata marks all configured users as initialized.
pub(crate) async fn store(admin: &Admin, broker: &BrokerHandle) {
    loop {
        let image = broker.image();
        let missing = admin.initial_users.iter().filter(|(name, _)| {
            !image
                .scram()
                .users
                .get(*name)
                .is_some_and(|user| user.initial)
        });
        let changes: Vec<_> = missing
            .map(|(name, user)| {
                (
                    name.clone(),
                    ScramChange::Initialize(user.credentials.clone()),
                )
            })
            .collect();
        if changes.is_empty() {
            return;
        }
        let decoy_key = SecretBytes(scram::random_text().into_bytes());
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        match broker
            .execute(Command::AlterScram { changes, decoy_key }, deadline)
            .await
        {
            Ok((index, Outcome::AlteredScram(_))) => {
                broker.wait_for_image(index, deadline).await;
            }
            failure => {
                tracing::warn!(?failure, "store the initial scram users");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
}

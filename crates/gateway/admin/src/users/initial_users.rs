//! Stores the users of `ottla.scram.initial.users` in the cluster metadata, and the changes of their
//! passwords in that key.

use std::time::Duration;

use tokio::time::Instant;

use ottla_broker::BrokerHandle;
use ottla_config::ServerConfig;
use ottla_metadata::{Command, Image, Outcome, ScramChange};
use ottla_security::{Properties, scram};
use ottla_types::{BrokerId, Level, ScramCredential, ScramMechanism, SecretBytes};

use crate::state::Admin;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Returns once this broker's metadata has all that its configuration says about users.
pub(crate) async fn store(admin: &Admin, broker: &BrokerHandle, config: &ServerConfig) {
    let properties = config.security_properties();
    let missing = missing_users(admin, &broker.image());
    execute(broker, missing).await;
    let changed = changed_entries(admin, &broker.image(), config.node_id, &properties);
    execute(broker, changed).await;
    warn_of_unused_entries(admin, &broker.image(), &properties);
}

fn missing_users(admin: &Admin, image: &Image) -> Vec<(String, ScramChange)> {
    let users = &image.scram().users;
    let listed = admin.initial_users.iter();
    listed
        .filter(|(name, _)| !users.get(*name).is_some_and(|user| user.initial))
        .map(|(name, user)| {
            let change = ScramChange::Initialize(user.credentials.clone());
            (name.clone(), change)
        })
        .collect()
}

/// Returns the entries that differ from those of this broker's last start.
fn changed_entries(
    admin: &Admin,
    image: &Image,
    broker_id: BrokerId,
    properties: &Properties,
) -> Vec<(String, ScramChange)> {
    if image.level() < Level::V5 {
        return Vec::new();
    }
    let changed = entries(admin).filter_map(|(name, mechanism, configured)| {
        let user = image.scram().users.get(name)?;
        let is_same = |credential: &&ScramCredential| {
            scram::is_initial_credential(properties, name, mechanism, credential)
        };
        let earlier = user.listed.get(&broker_id);
        let earlier = earlier.and_then(|listed| listed.get(&mechanism));
        if earlier.filter(is_same).is_some() {
            return None;
        }
        // Keep the salt of a password that is stored already.
        let stored = user.credentials.get(&mechanism).filter(is_same);
        // A new password for the nodes would lock out all nodes that have not restarted with it.
        if stored.is_none() && admin.own_credentials.contains(&(name.clone(), mechanism)) {
            return None;
        }
        let mut retired = user.retired.get(&mechanism).into_iter().flatten();
        let known = stored.or_else(|| retired.find(is_same));
        let credential = known.unwrap_or(configured).clone();
        let change = ScramChange::List(broker_id, mechanism, credential);
        Some((name.clone(), change))
    });
    changed.collect()
}

fn warn_of_unused_entries(admin: &Admin, image: &Image, properties: &Properties) {
    for (name, mechanism, _) in entries(admin) {
        let user = image.scram().users.get(name);
        if let Some(stored) = user.and_then(|user| user.credentials.get(&mechanism))
            && !scram::is_initial_credential(properties, name, mechanism, stored)
        {
            let remedy = if admin.own_credentials.contains(&(name.clone(), mechanism)) {
                "the nodes log in with it: to change their password, switch them to a new user"
            } else {
                "correct the key, or change the password with `ottla user set`"
            };
            tracing::warn!(
                user = name,
                mechanism = mechanism.name(),
                remedy,
                "the user has another password than the one in ottla.scram.initial.users"
            );
        }
    }
}

fn entries(admin: &Admin) -> impl Iterator<Item = (&String, ScramMechanism, &ScramCredential)> {
    admin.initial_users.iter().flat_map(|(name, user)| {
        let credentials = user.credentials.iter();
        credentials.map(move |(mechanism, credential)| (name, *mechanism, credential))
    })
}

/// Returns once this broker's metadata has the changes, which must be safe to apply twice.
async fn execute(broker: &BrokerHandle, changes: Vec<(String, ScramChange)>) {
    if changes.is_empty() {
        return;
    }
    let decoy_key = SecretBytes(scram::random_text().into_bytes());
    let command = Command::AlterScram { changes, decoy_key };
    loop {
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        match broker.execute(command.clone(), deadline).await {
            Ok((index, Outcome::AlteredScram(_))) => {
                broker.wait_for_image(index, deadline).await;
                if broker.image().index >= index {
                    return;
                }
            }
            failure => {
                tracing::warn!(?failure, "store the initial scram users");
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
}

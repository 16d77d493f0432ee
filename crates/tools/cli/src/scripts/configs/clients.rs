//! `kafka-configs` for users, clients and IP addresses: quotas and SCRAM credentials.

use ottla_client::{Admin, QuotaEntity, ScramMechanism};

use super::request::{Changes, Entity, Kind};
use crate::scripts::{
    error::{Error, Result},
    java::{double, say},
};

const ITERATIONS_DEFAULT: u16 = 4096;

/// The quota entity types in the order of printing, with their printed names.
const TYPES: [(&str, &str); 3] = [
    ("user", "user-principal"),
    ("client-id", "client-id"),
    ("ip", "ip"),
];

fn entity_type(kind: Kind) -> &'static str {
    if kind == Kind::Client {
        "client-id"
    } else {
        kind.singular()
    }
}

/// Returns `Some` if `entities` can have SCRAM credentials: `Some(Some(name))` for one named user,
/// and `Some(None)` for all users.
fn only_user<'a>(entities: &[Entity<'a>]) -> Option<Option<&'a str>> {
    match entities {
        [
            Entity {
                kind: Kind::User,
                name,
            },
        ] if *name != Some("") => Some(*name),
        _ => None,
    }
}

fn mechanism(key: &str) -> Option<ScramMechanism> {
    (1..=2)
        .filter_map(ScramMechanism::from_code)
        .find(|mechanism| mechanism.name() == key)
}

pub(super) async fn describe(admin: &Admin, entities: &[Entity<'_>]) -> Result {
    for (found, quotas) in admin.quotas().await? {
        let matches = |wanted: &Entity<'_>| {
            let name = found.get(entity_type(wanted.kind));
            name.is_some_and(|name| {
                wanted
                    .name
                    .is_none_or(|wanted| wanted == name.as_deref().unwrap_or_default())
            })
        };
        if found.len() != entities.len() || !entities.iter().all(matches) {
            continue;
        }
        let parts = TYPES.iter().filter_map(|(key, label)| {
            Some(match found.get(*key)? {
                Some(name) => format!("{label} '{name}'"),
                None => format!("the default {label}"),
            })
        });
        let quotas = Vec::from_iter(
            quotas
                .iter()
                .map(|(key, value)| format!("{key}={}", double(*value))),
        );
        say(&format!(
            "Quota configs for {} are {}",
            Vec::from_iter(parts).join(", "),
            quotas.join(", ")
        ))?;
    }
    let Some(wanted) = only_user(entities) else {
        return Ok(());
    };
    for (user, credentials) in admin.scram_users().await? {
        if wanted.is_none_or(|wanted| wanted == user) {
            let credentials = credentials
                .iter()
                .map(|(mechanism, count)| format!("{}=iterations={count}", mechanism.name()));
            let credentials = Vec::from_iter(credentials).join(", ");
            say(&format!(
                "SCRAM credential configs for user-principal '{user}' are {credentials}"
            ))?;
        }
    }
    Ok(())
}

pub(super) async fn alter(admin: &Admin, entities: &[Entity<'_>], changes: &Changes) -> Result {
    if changes.keys().any(|key| mechanism(key).is_some()) {
        let Some(Some(user)) = only_user(entities) else {
            return Err(Error::usage(
                "Only a single named user can have SCRAM credentials.",
            ));
        };
        return alter_credentials(admin, user, changes).await;
    }
    let entity = QuotaEntity::from_iter(entities.iter().map(|entity| {
        let name = entity.name.filter(|name| !name.is_empty());
        (entity_type(entity.kind).to_owned(), name.map(str::to_owned))
    }));
    let mut operations = Vec::from_iter(changes.delete.iter().map(|key| (key.clone(), None)));
    for (key, value) in &changes.set {
        let invalid = |_| Error::Usage(format!("Cannot parse quota configuration value for {key}"));
        operations.push((key.clone(), Some(value.parse().map_err(invalid)?)));
    }
    if !changes.delete.is_empty() {
        let old = admin.quotas().await?.remove(&entity).unwrap_or_default();
        changes.check_deletions(&|key| old.contains_key(key))?;
    }
    Ok(admin.alter_quotas(&entity, &operations).await?)
}

async fn alter_credentials(admin: &Admin, user: &str, changes: &Changes) -> Result {
    let mechanism = |key: &str| {
        mechanism(key).ok_or_else(|| {
            Error::Usage(format!(
                "Cannot alter both {key} and SCRAM credentials simultaneously."
            ))
        })
    };
    let deletions: Vec<_> = changes
        .delete
        .iter()
        .map(|key| mechanism(key))
        .collect::<Result<_>>()?;
    let mut additions = Vec::new();
    for (key, value) in &changes.set {
        let mechanism = mechanism(key)?;
        // The message must not show the password.
        let invalid = || {
            Error::Usage(format!(
                "Invalid credential property {key}: use [iterations=N,password=PASSWORD], with N from 4096"
            ))
        };
        additions.push((mechanism, credential(value).ok_or_else(invalid)?));
    }
    // Add first, so that a failure cannot leave the user without any credential.
    for (mechanism, (iterations, password)) in additions {
        admin
            .set_scram_password(user, mechanism, password, iterations)
            .await?;
    }
    for mechanism in deletions {
        admin.delete_scram_password(user, mechanism).await?;
    }
    Ok(())
}

/// Parses `[iterations=N,]password=PASSWORD`.
fn credential(text: &str) -> Option<(u16, &str)> {
    let (iterations, rest) = match text.strip_prefix("iterations=") {
        None => (ITERATIONS_DEFAULT, text),
        Some(rest) => match rest.split_once(',')? {
            ("-1", rest) => (ITERATIONS_DEFAULT, rest),
            (count, rest) => (count.parse().ok()?, rest),
        },
    };
    let password = rest.strip_prefix("password=")?;
    (iterations >= ITERATIONS_DEFAULT && !password.is_empty()).then_some((iterations, password))
}

//! `kafka-configs` for topics, brokers, groups and client metrics.

use std::collections::BTreeSet;

use ottla_client::{Admin, AlterConfig, BrokerId, ConfigChange, ConfigEntry, ConfigResource};

use super::request::{Changes, Entity, Kind};
use crate::scripts::{
    error::{Error, Result},
    java::say,
};

/// Kafka's names of the config sources, by id.
const SOURCES: [&str; 9] = [
    "UNKNOWN",
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
    "DYNAMIC_BROKER_LOGGER_CONFIG",
    "DYNAMIC_CLIENT_METRICS_CONFIG",
    "DYNAMIC_GROUP_CONFIG",
];

/// Returns the config resource of an entity, and the id in [`SOURCES`] of the configs that are set
/// on that resource itself.
fn resource(kind: Kind, name: &str) -> Result<(ConfigResource, i8)> {
    Ok(match (kind, name.to_owned()) {
        (Kind::Broker, name) if name.is_empty() => (ConfigResource::BrokerDefaults, 3),
        (Kind::Broker, name) => {
            let invalid = |_| {
                Error::Usage(format!(
                    "The entity name for brokers must be a valid integer broker id, but it is: {name}"
                ))
            };
            (
                ConfigResource::Broker(BrokerId(name.parse().map_err(invalid)?)),
                2,
            )
        }
        (Kind::Topic, name) if !name.is_empty() => (ConfigResource::Topic(name), 1),
        (Kind::ClientMetrics, name) if !name.is_empty() => (ConfigResource::ClientMetrics(name), 7),
        (Kind::Group, name) if !name.is_empty() => (ConfigResource::Group(name), 8),
        _ => {
            return Err(Error::Usage(format!(
                "There is no default entity of {}.",
                kind.plural()
            )));
        }
    })
}

pub(super) async fn alter(admin: &Admin, kind: Kind, name: &str, changes: &Changes) -> Result {
    let (resource, _) = resource(kind, name)?;
    let mut operations = AlterConfig::new();
    operations.extend(
        changes
            .delete
            .iter()
            .map(|key| (key.clone(), ConfigChange::Delete)),
    );
    operations.extend(
        changes
            .set
            .iter()
            .map(|(key, value)| (key.clone(), ConfigChange::Set(value.clone()))),
    );
    Ok(admin.alter_configs(&resource, &operations, false).await?)
}

pub(super) async fn describe(admin: &Admin, entity: &Entity<'_>, all: bool) -> Result {
    let kind = entity.kind;
    let names = match entity.name {
        None => names(admin, kind).await?,
        Some(name) => {
            resource(kind, name)?;
            if !all && !names(admin, kind).await?.iter().any(|known| known == name) {
                let kind = kind.singular();
                return say(&format!(
                    "The {kind} '{name}' doesn't exist and doesn't have dynamic config."
                ));
            }
            vec![name.to_owned()]
        }
    };
    for name in names {
        let (resource, own_source) = resource(kind, &name)?;
        say(&match (name.as_str(), all) {
            ("", _) => format!("Default configs for {} in the cluster are:", kind.plural()),
            (_, true) => format!("All configs for {} {name} are:", kind.singular()),
            (_, false) => format!("Dynamic configs for {} {name} are:", kind.singular()),
        })?;
        for (key, entry) in admin.describe_configs(&resource).await? {
            if all || entry.source == own_source {
                say(&line(&key, &entry))?;
            }
        }
    }
    Ok(())
}

async fn names(admin: &Admin, kind: Kind) -> Result<Vec<String>> {
    if kind == Kind::Topic {
        return Ok(admin
            .describe_topics(None)
            .await?
            .topics
            .keys()
            .map(ToString::to_string)
            .collect());
    }
    if kind == Kind::Broker {
        let ids = BTreeSet::from_iter(admin.broker_ids().await?);
        return Ok(ids
            .iter()
            .map(BrokerId::to_string)
            .chain([String::new()])
            .collect());
    }
    let mut names = BTreeSet::new();
    if kind == Kind::Group {
        names.extend(admin.list_groups().await?.into_keys());
    }
    for resource in admin.list_config_resources().await? {
        if let (Kind::Group, ConfigResource::Group(name))
        | (Kind::ClientMetrics, ConfigResource::ClientMetrics(name)) = (kind, resource)
        {
            names.insert(name);
        }
    }
    Ok(names.into_iter().collect())
}

fn line(key: &str, entry: &ConfigEntry) -> String {
    let synonyms = entry.synonyms.iter().map(|synonym| {
        let source = usize::try_from(synonym.source)
            .ok()
            .and_then(|id| SOURCES.get(id));
        let value = synonym.value.as_deref().unwrap_or("null");
        format!("{}:{}={value}", source.unwrap_or(&SOURCES[0]), synonym.name)
    });
    format!(
        "  {key}={} sensitive={} synonyms={{{}}}",
        entry.value.as_deref().unwrap_or("null"),
        entry.is_sensitive,
        Vec::from_iter(synonyms).join(", ")
    )
}

//! Decides where a share group's dead letters go (KIP-1191).
//!
//! # Invariants
//! * If the dead-letter topic is missing or unsuitable, the dead letter waits. Kafka drops it
//!   instead (guarantee `share-group-delivery`).
//! * Brokers write dead letters on behalf of the *owner*: the client that last changed the group's
//!   dead-letter configs. The owner's permissions are checked for every batch.

use std::collections::BTreeMap;

use ottla_access::{Operation, Resource, Subject};
use ottla_broker::ClusterConfigs;
use ottla_config::{
    DEAD_LETTER_CREATION, DEAD_LETTER_PAIRS, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, ServerConfig,
};
use ottla_coordinator_runtime::share::DeadLetterTopic;
use ottla_metadata::{AlterConfigOp, ConfigAlteration, ConfigResource, CreateTopic, Image};

use crate::translate::{
    config_layers::{default_topic_size, group_settings},
    lookup::fresh_topic_id,
};

const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The hidden group config that stores the owner as `ADDRESS PRINCIPAL`. Ottla 0.2 stored one owner
/// per topic pair, under this key plus `.SOURCE:TARGET`.
const OWNER: &str = "ottla.share.dead.letter.owner";

/// Why a topic cannot receive the dead letters of a share group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeadLetterTopicError {
    #[error("topic {name} does not exist, and {DEAD_LETTER_CREATION} is false")]
    Missing { name: String },
    #[error(
        "whoever named the dead-letter topic lacks {operation} on topic {topic}: grant it, or set {DEAD_LETTER_TOPIC}"
    )]
    NotAuthorized { operation: Operation, topic: String },
    #[error("the name of topic {name} lacks {DEAD_LETTER_PREFIX}={prefix}")]
    LacksPrefix { name: String, prefix: String },
    #[error("topic {name} lacks {TOPIC_ENABLE}=true")]
    NotEnabled { name: String },
    #[error("topic {name} is compacted, which would discard dead letters")]
    Compacted { name: String },
}

/// Returns the dead-letter topic for the records of `source`, or why it cannot be written now.
pub(crate) fn target(
    image: &Image,
    server: &ServerConfig,
    group_id: &str,
    source: &str,
) -> Result<Option<DeadLetterTopic>, DeadLetterTopicError> {
    let settings = group_settings(image, server, group_id);
    let stored = image.configs_of(&ConfigResource::Group(group_id.to_owned()));
    let owner_in = |key: &str| {
        let (address, principal) = stored?.get(key)?.split_once(' ')?;
        Some(Subject {
            principal,
            address: address.parse().ok()?,
        })
    };
    let name = settings.text(DEAD_LETTER_TOPIC);
    let mut target = DeadLetterTopic {
        name: name.to_owned(),
        copies_record: settings.flag(COPY_RECORD),
        creation: None,
    };
    if name.is_empty() {
        let pairs = settings
            .list(DEAD_LETTER_PAIRS)
            .filter_map(|pair| pair.split_once(':'));
        let Some((_, name)) = pairs.filter(|pair| pair.0 == source).last() else {
            return Ok(None);
        };
        target.name = name.to_owned();
        target.copies_record = true;
        authorize(
            image,
            server,
            owner_in(&format!("{OWNER}.{source}:{name}")),
            source,
            &target,
        )?;
        return Ok(Some(target));
    }
    if name == source {
        // The record is already in the dead-letter topic, and a copy of it would fail again.
        return Ok(None);
    }
    // Only configs copied by a mirror have no owner. They need no authorization, because on the
    // source cluster it was enough that the topic accepts dead letters.
    let owner = owner_in(OWNER);
    if owner.is_some() {
        authorize(image, server, owner, source, &target)?;
    }
    check_name(image, server, name)?;
    if image.topic(name).is_some() {
        check_topic(image, server, name)?;
    } else if settings.flag(DEAD_LETTER_CREATION) {
        if let Some((authorizer, owner)) = server.authorizer.as_ref().zip(owner) {
            let decide =
                |resource| authorizer.authorize(&image.acls, owner, Operation::Create, resource);
            if !decide(Resource::CLUSTER).is_allowed() {
                require(
                    decide(Resource::topic(name)).is_allowed(),
                    Operation::Create,
                    name,
                )?;
            }
        }
        let (partitions, replication_factor) = default_topic_size(image, server);
        target.creation = Some(creation(name, partitions, replication_factor, owner));
    } else {
        return Err(DeadLetterTopicError::Missing {
            name: name.to_owned(),
        });
    }
    Ok(Some(target))
}

fn authorize(
    image: &Image,
    server: &ServerConfig,
    owner: Option<Subject<'_>>,
    source: &str,
    target: &DeadLetterTopic,
) -> Result<(), DeadLetterTopicError> {
    let Some(authorizer) = &server.authorizer else {
        return Ok(());
    };
    let read = target.copies_record.then_some((Operation::Read, source));
    for (operation, topic) in read.into_iter().chain([(Operation::Write, &*target.name)]) {
        let decide =
            |owner| authorizer.authorize(&image.acls, owner, operation, Resource::topic(topic));
        require(
            owner.is_some_and(|owner| decide(owner).is_allowed()),
            operation,
            topic,
        )?;
    }
    Ok(())
}

fn require(
    is_allowed: bool,
    operation: Operation,
    topic: &str,
) -> Result<(), DeadLetterTopicError> {
    is_allowed
        .then_some(())
        .ok_or_else(|| DeadLetterTopicError::NotAuthorized {
            operation,
            topic: topic.to_owned(),
        })
}

/// Checks that a dead-letter topic has the cluster's prefix.
///
/// # Errors
/// Fails if the name lacks the prefix.
pub fn check_name(
    image: &Image,
    server: &ServerConfig,
    name: &str,
) -> Result<(), DeadLetterTopicError> {
    let settings = group_settings(image, server, "");
    let prefix = settings.text(DEAD_LETTER_PREFIX);
    name.starts_with(prefix)
        .then_some(())
        .ok_or_else(|| DeadLetterTopicError::LacksPrefix {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
        })
}

fn check_topic(
    image: &Image,
    server: &ServerConfig,
    name: &str,
) -> Result<(), DeadLetterTopicError> {
    let config = ClusterConfigs::new(image, server).topic(image.topic_configs(name).as_deref());
    if !config.accepts_dead_letters {
        Err(DeadLetterTopicError::NotEnabled {
            name: name.to_owned(),
        })
    } else if config.cleanup_policy.compact || image.internal_topics.contains_key(name) {
        Err(DeadLetterTopicError::Compacted {
            name: name.to_owned(),
        })
    } else {
        Ok(())
    }
}

fn creation(
    name: &str,
    partitions: i32,
    replication_factor: Option<i16>,
    owner: Option<Subject<'_>>,
) -> CreateTopic {
    let configs = [
        (TOPIC_ENABLE, "true"),
        ("message.timestamp.type", "CreateTime"),
        ("cleanup.policy", "delete"),
    ];
    let tenant = owner.map(|owner| ottla_ledger::Tenant::of(owner.principal, owner.address));
    CreateTopic {
        name: name.to_owned(),
        topic_id: fresh_topic_id(),
        partitions: Some(partitions),
        replication_factor,
        assignments: BTreeMap::new(),
        configs: configs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        seed: rand::random(),
        owner: tenant.map(|tenant| tenant.to_string()).unwrap_or_default(),
    }
}

/// Updates the hidden owner config for a change of a group's configs. A client that sets a
/// dead-letter config becomes the owner, and deleting the config deletes its owner. Clients cannot
/// set the owner directly.
///
/// Setting a dead-letter topic also removes the `SOURCE:TARGET` pairs that Ottla 0.2 stored.
pub fn record_owner(image: &Image, owner: Subject<'_>, alteration: &mut ConfigAlteration) {
    let ConfigAlteration { resource, ops } = alteration;
    if !matches!(resource, ConfigResource::Group(_)) {
        return;
    }
    ops.retain(|(key, _)| !key.starts_with(OWNER));
    let stored = image.configs_of(resource);
    let op = |name: &str| ops.iter().find(|(key, _)| key == name).map(|(_, op)| op);
    let is_deleted = |name| matches!(op(name), Some(AlterConfigOp::Delete));
    let is_set = |name| op(name).is_some() && !is_deleted(name);
    let has_topic = stored.is_some_and(|configs| configs.contains_key(DEAD_LETTER_TOPIC));
    let mut owners = Vec::new();
    if is_deleted(DEAD_LETTER_TOPIC) {
        owners.push((OWNER.to_owned(), AlterConfigOp::Delete));
    } else if is_set(DEAD_LETTER_TOPIC) || (has_topic && is_set(COPY_RECORD)) {
        let owner = format!("{} {}", owner.address, owner.principal);
        owners.push((OWNER.to_owned(), AlterConfigOp::Set(owner)));
    }
    let has = |name: &str| stored.is_some_and(|configs| configs.contains_key(name));
    let replaces_pairs = is_set(DEAD_LETTER_TOPIC) && has(DEAD_LETTER_PAIRS);
    if replaces_pairs && op(DEAD_LETTER_PAIRS).is_none() {
        owners.push((DEAD_LETTER_PAIRS.to_owned(), AlterConfigOp::Delete));
    }
    if replaces_pairs && op(COPY_RECORD).is_none() && !has(COPY_RECORD) {
        owners.push((
            COPY_RECORD.to_owned(),
            AlterConfigOp::Set("true".to_owned()),
        ));
    }
    if replaces_pairs || is_deleted(DEAD_LETTER_PAIRS) {
        let keys = stored.into_iter().flat_map(BTreeMap::keys);
        let of_pairs = keys.filter(|key| key.starts_with(OWNER) && *key != OWNER);
        owners.extend(of_pairs.map(|key| (key.clone(), AlterConfigOp::Delete)));
    }
    ops.extend(owners);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn setting_a_dead_letter_topic_replaces_legacy_pairs_and_keeps_copying_records() {
        let resource = ConfigResource::Group("g".to_owned());
        let mut image = Image::default();
        let stored = BTreeMap::from([(DEAD_LETTER_PAIRS.to_owned(), "a:b".to_owned())]);
        image.configs = Arc::new([(Arc::new(resource.clone()), Arc::new(stored))].into());
        let ops = vec![(
            DEAD_LETTER_TOPIC.to_owned(),
            AlterConfigOp::Set("dlq.b".to_owned()),
        )];
        let mut alteration = ConfigAlteration { resource, ops };
        let owner = Subject {
            principal: "User:a",
            address: [10, 0, 0, 1].into(),
        };
        record_owner(&image, owner, &mut alteration);
        let ops = BTreeMap::from_iter(alteration.ops);
        assert_eq!(ops[DEAD_LETTER_PAIRS], AlterConfigOp::Delete);
        assert_eq!(ops[COPY_RECORD], AlterConfigOp::Set("true".to_owned()));
    }
}

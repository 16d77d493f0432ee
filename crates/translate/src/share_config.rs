//! Converts group configs to the settings of share partitions, and parses the dead-letter config.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_access::{Operation, Resource, Subject};
use ottla_broker::Isolation;
use ottla_config::{GroupSettings, ServerConfig};
use ottla_coordinator_runtime::{
    PeerStreams,
    groups::GroupsHandle,
    share::{OffsetReset, ShareConfig, ShareHandle, ShareRules},
};
use ottla_metadata::{AlterConfigOp, ConfigAlteration, ConfigResource, Image};
use ottla_types::validate_topic_name;

use crate::{config_layers::group_settings, topic_names::is_internal};

/// The group config that lists `SOURCE:TARGET` pairs of topics.
pub const DEAD_LETTER_TOPICS: &str = "ottla.share.dead.letter.topics";
/// The prefix of one hidden group config per pair, with the `ADDRESS PRINCIPAL` that set the pair.
const OWNER: &str = "ottla.share.dead.letter.owner.";

pub fn start_shares(
    peers: Arc<PeerStreams>,
    groups: GroupsHandle,
    server: Arc<ServerConfig>,
) -> ShareHandle {
    let sessions_max =
        GroupSettings::new(None, None, None, &server).number("group.share.max.share.sessions");
    let config_of = move |image: &Image, group_id: &str| {
        let stored = image.configs_of(&ConfigResource::Group(group_id.to_owned()));
        let may_copy = |pair: Pair<'_>| may_copy(image, &server, stored, pair);
        share_config(image, &group_settings(image, &server, group_id), may_copy)
    };
    ShareHandle::start(
        peers,
        groups,
        sessions_max.try_into().unwrap_or(usize::MAX),
        Box::new(config_of),
    )
}

fn share_config(
    image: &Image,
    settings: &GroupSettings<'_>,
    may_copy: impl Fn(Pair<'_>) -> bool,
) -> ShareConfig {
    let routes = dead_letter_routes(settings.text(DEAD_LETTER_TOPICS)).flatten();
    ShareConfig {
        rules: ShareRules {
            lock_duration_ms: settings.number("share.record.lock.duration.ms"),
            delivery_limit: settings
                .number("share.delivery.count.limit")
                .try_into()
                .unwrap_or(u8::MAX),
            record_locks_max: settings
                .number("share.partition.max.record.locks")
                .cast_signed(),
            renew_enabled: settings.flag("share.renew.acknowledge.enable"),
            has_dead_letter_topic: false,
        },
        isolation: match settings.text("share.isolation.level") {
            "read_committed" => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        },
        offset_reset: match settings.share_offset_reset() {
            ottla_config::OffsetReset::Earliest => OffsetReset::Earliest,
            ottla_config::OffsetReset::Latest => OffsetReset::Latest,
            ottla_config::OffsetReset::ByDuration(ms) => {
                OffsetReset::ByDuration(ms.try_into().unwrap_or(i64::MAX))
            }
        },
        dead_letter_topics: routes
            .filter_map(|(source, target)| {
                let allowed = may_copy((source, target)).then(|| target.to_owned());
                Some((image.topic(source)?.topic_id, allowed))
            })
            .collect(),
    }
}

/// The names of a source topic and its dead-letter topic.
type Pair<'a> = (&'a str, &'a str);

fn owner_key((source, target): Pair<'_>) -> String {
    format!("{OWNER}{source}:{target}")
}

/// Returns whether the owner of a pair may still read its source and write its target. With an
/// authorizer, a pair without an owner is denied.
fn may_copy(
    image: &Image,
    server: &ServerConfig,
    stored: Option<&BTreeMap<String, String>>,
    (source, target): Pair<'_>,
) -> bool {
    let Some(authorizer) = &server.authorizer else {
        return true;
    };
    let owner = stored.and_then(|stored| {
        let (address, principal) = stored.get(&owner_key((source, target)))?.split_once(' ')?;
        let address = address.parse().ok()?;
        Some(Subject { principal, address })
    });
    owner.is_some_and(|owner| {
        let needed = [(Operation::Read, source), (Operation::Write, target)];
        needed.into_iter().all(|(operation, topic)| {
            let topic = Resource::topic(topic);
            (authorizer.authorize(&image.acls, owner, operation, topic)).is_allowed()
        })
    })
}

/// Makes `owner` the owner of the pairs that an alteration sets or appends, and removes the owners
/// of those that it removes. Clients cannot change the owners in any other way.
pub fn record_owners(image: &Image, owner: Subject<'_>, alteration: &mut ConfigAlteration) {
    let ConfigAlteration { resource, ops } = alteration;
    if !matches!(resource, ConfigResource::Group(_)) {
        return;
    }
    ops.retain(|(key, _)| !key.starts_with(OWNER));
    let Some((_, op)) = ops.iter().find(|(key, _)| key == DEAD_LETTER_TOPICS) else {
        return;
    };
    let keys =
        |value: &str| BTreeSet::from_iter(dead_letter_routes(value).flatten().map(owner_key));
    let stored = image
        .configs_of(resource)
        .into_iter()
        .flat_map(BTreeMap::keys);
    let stored = BTreeSet::from_iter(stored.filter(|key| key.starts_with(OWNER)).cloned());
    let (added, removed) = match op {
        AlterConfigOp::Set(value) => (keys(value), stored),
        AlterConfigOp::Delete => (BTreeSet::new(), stored),
        AlterConfigOp::Append { value, .. } => (keys(value), BTreeSet::new()),
        AlterConfigOp::Subtract { value, .. } => (BTreeSet::new(), &keys(value) & &stored),
    };
    let owner = AlterConfigOp::Set(format!("{} {}", owner.address, owner.principal));
    let removed = removed.difference(&added);
    ops.extend(removed.map(|key| (key.clone(), AlterConfigOp::Delete)));
    ops.extend(added.into_iter().map(|key| (key, owner.clone())));
}

/// Parses a value of [`DEAD_LETTER_TOPICS`] into source and target names, or reasons for rejection.
pub fn dead_letter_routes(value: &str) -> impl Iterator<Item = Result<(&str, &str), String>> {
    value
        .split(',')
        .map(str::trim)
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let invalid =
                |reason: &dyn std::fmt::Display| format!("{DEAD_LETTER_TOPICS}: {pair}: {reason}");
            let (source, target) = pair
                .split_once(':')
                .ok_or_else(|| invalid(&"expected SOURCE:TARGET"))?;
            validate_topic_name(source)
                .and(validate_topic_name(target))
                .map_err(|reason| invalid(&reason))?;
            if source == target || is_internal(target) {
                return Err(invalid(
                    &"the target must be another topic, and not an internal one",
                ));
            }
            Ok((source, target))
        })
}

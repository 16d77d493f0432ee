//! Converts group configs to the settings of share partitions, and parses the dead-letter config.

use std::sync::Arc;

use ottla_broker::Isolation;
use ottla_config::{GroupSettings, ServerConfig};
use ottla_coordinator_runtime::{
    PeerStreams,
    groups::GroupsHandle,
    share::{OffsetReset, ShareConfig, ShareHandle, ShareRules},
};
use ottla_metadata::Image;
use ottla_types::validate_topic_name;

use crate::{config_layers::group_settings, topic_names::is_internal};

/// The group config that lists `SOURCE:TARGET` pairs of topics.
pub(crate) const DEAD_LETTER_TOPICS: &str = "ottla.share.dead.letter.topics";

pub(crate) fn start_shares(
    peers: Arc<PeerStreams>,
    groups: GroupsHandle,
    server: Arc<ServerConfig>,
) -> ShareHandle {
    let sessions_max =
        GroupSettings::new(None, None, None, &server).number("group.share.max.share.sessions");
    let config_of = move |image: &Image, group_id: &str| {
        share_config(image, &group_settings(image, &server, group_id))
    };
    ShareHandle::start(
        peers,
        groups,
        sessions_max.try_into().unwrap_or(usize::MAX),
        Box::new(config_of),
    )
}

fn share_config(image: &Image, settings: &GroupSettings<'_>) -> ShareConfig {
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
            .filter_map(|(source, target)| Some((image.topic(source)?.topic_id, target.to_owned())))
            .collect(),
    }
}

/// Parses a value of [`DEAD_LETTER_TOPICS`] into source and target names, or reasons for rejection.
pub(crate) fn dead_letter_routes(
    value: &str,
) -> impl Iterator<Item = Result<(&str, &str), String>> {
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

//! Converts group configs to the settings of share partitions.

use std::sync::Arc;

use ottla_broker::Isolation;
use ottla_config::{DEAD_LETTER_PAIRS, DEAD_LETTER_TOPIC, GroupSettings, ServerConfig};
use ottla_coordinator_runtime::{
    PeerStreams,
    groups::GroupsHandle,
    share::{OffsetReset, ShareConfig, ShareHandle, ShareRules},
};
use ottla_metadata::Image;

use crate::translate::{config_layers::group_settings, dead_letters};

pub fn start_shares(
    peers: Arc<PeerStreams>,
    groups: GroupsHandle,
    server: Arc<ServerConfig>,
) -> ShareHandle {
    let sessions_max =
        GroupSettings::new(None, None, None, &server).number("group.share.max.share.sessions");
    let config_of = move |image: &Image, group_id: &str| share_config(image, &server, group_id);
    ShareHandle::start(
        peers,
        groups,
        sessions_max.try_into().unwrap_or(usize::MAX),
        Box::new(config_of),
    )
}

fn share_config(image: &Image, server: &Arc<ServerConfig>, group_id: &str) -> ShareConfig {
    let settings = group_settings(image, server, group_id);
    let server = Arc::clone(server);
    let group_id = group_id.to_owned();
    let targets = [DEAD_LETTER_TOPIC, DEAD_LETTER_PAIRS].map(|key| settings.text(key));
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
            has_dead_letter_topic: targets != [""; 2],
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
        dead_letter_topic: Box::new(move |image, source| {
            Ok(dead_letters::target(image, &server, &group_id, source)?)
        }),
    }
}

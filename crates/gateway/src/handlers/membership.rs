//! What the heartbeat and describe APIs of consumer, share and streams groups have in common.

use std::{collections::BTreeSet, sync::Arc};

use uuid::Uuid;

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::{
    DescribeMembership, GroupError, GroupType, MemberHeartbeat, MemberSettings, Membership, Unit,
    Units,
};
use ottla_metadata::Image;
use ottla_types::TopicId;
use ottla_wire::{
    ErrorCode, StrBytes,
    messages::{GroupId, TopicName},
};

use super::controller_call::{Rejection, denial, reject};
use crate::{config_layers::group_settings, context::RequestContext, error_code};

/// Maximum number of topics that a member may name, which bounds the memory for their set.
const SUBSCRIBED_MAX: usize = 100_000;

/// Returns INVALID_REQUEST with the message of the first condition that holds.
pub(super) fn reject_if<const N: usize>(faults: [(bool, &str); N]) -> Result<(), Rejection> {
    match faults.into_iter().find(|(holds, _)| *holds) {
        Some((_, message)) => reject(ErrorCode::InvalidRequest, message),
        None => Ok(()),
    }
}

pub(super) fn rejection(error: GroupError) -> Rejection {
    (error_code::group(&error), error.to_string())
}

/// Fails with UNSUPPORTED_VERSION if a feature level or the broker's config disables the protocol.
fn check_enabled(
    cx: &RequestContext,
    image: &Image,
    group_type: GroupType,
) -> Result<(), Rejection> {
    const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
    let feature = match group_type {
        GroupType::Classic | GroupType::Consumer => "group.version",
        GroupType::Share => "share.version",
        GroupType::Streams => "streams.version",
    };
    let name = group_type.as_str();
    let protocols = cx
        .config()
        .server
        .statics()
        .value(PROTOCOLS)
        .unwrap_or_default();
    let disabled_by = if image.features.get(feature).is_none_or(|level| *level < 1) {
        feature
    } else if group_type != GroupType::Share && !protocols.contains(name) {
        PROTOCOLS
    } else {
        return Ok(());
    };
    reject(
        ErrorCode::UnsupportedVersion,
        format!("{name} groups are disabled by {disabled_by}"),
    )
}

/// Validates the fields that every heartbeat has. Returns them with the group's configs, and the
/// heartbeat interval in milliseconds.
pub(super) fn heartbeat(
    cx: &RequestContext,
    group_type: GroupType,
    group_id: &str,
    member_id: &str,
    epoch: i32,
    rack_id: Option<&StrBytes>,
) -> Result<(MemberHeartbeat, i32), Rejection> {
    let image = cx.image();
    check_enabled(cx, &image, group_type)?;
    reject_if([
        (group_id.trim().is_empty(), "the group id is empty"),
        (member_id.trim().is_empty(), "the member id is empty"),
        (
            rack_id.is_some_and(|rack| rack.trim().is_empty()),
            "the rack id is empty",
        ),
    ])?;
    let configs = group_settings(&image, &cx.config().server, group_id);
    let number =
        |prefix: &str, key: &str| configs.number(&[prefix, group_type.as_str(), ".", key].concat());
    let beat = MemberHeartbeat {
        group_id: group_id.to_owned(),
        group_type,
        member_id: member_id.to_owned(),
        epoch,
        rack_id: rack_id.map(ToString::to_string),
        client_id: cx.client_id().to_owned(),
        client_host: cx.client_host(),
        settings: MemberSettings {
            session_timeout_ms: number("", "session.timeout.ms"),
            assignment_interval_ms: number("", "assignment.interval.ms"),
            size_max: number("group.", "max.size")
                .try_into()
                .unwrap_or(usize::MAX),
        },
        ..MemberHeartbeat::default()
    };
    Ok((
        beat,
        number("", "heartbeat.interval.ms")
            .try_into()
            .unwrap_or(i32::MAX),
    ))
}

/// Authorizes the topics that a heartbeat subscribes to. One denial fails the whole request.
pub(super) fn subscribed(
    cx: &RequestContext,
    names: Option<&[TopicName]>,
) -> Result<Option<Arc<BTreeSet<String>>>, Rejection> {
    let listed = names.unwrap_or_default();
    reject_if([(listed.len() > SUBSCRIBED_MAX, "too many subscribed topics")])?;
    for name in listed {
        cx.authorize_item(Resource::topic(name)).map_err(denial)?;
    }
    Ok(names.map(|names| Arc::new(names.iter().map(|name| name.to_string()).collect())))
}

/// Authorizes and fetches each distinct group of a describe request.
pub(super) async fn describe(
    cx: &RequestContext,
    group_type: GroupType,
    mut group_ids: Vec<GroupId>,
) -> Vec<(GroupId, Result<Membership, Rejection>)> {
    // Skip duplicate group ids, so that a small request cannot produce a huge response.
    let mut seen = BTreeSet::new();
    group_ids.retain(|group_id| seen.insert(group_id.clone()));
    let mut groups = Vec::new();
    for group_id in group_ids {
        let group = describe_one(cx, group_type, group_id.to_string()).await;
        groups.push((group_id, group));
    }
    groups
}

async fn describe_one(
    cx: &RequestContext,
    group_type: GroupType,
    group_id: String,
) -> Result<Membership, Rejection> {
    check_enabled(cx, &cx.image(), group_type)?;
    cx.authorize_item(Resource::group(&group_id))
        .map_err(denial)?;
    cx.groups()
        .call(DescribeMembership {
            group_id,
            group_type,
        })
        .await
        .map_err(rejection)
}

/// Converts an assignment to one row per existing topic. Fails if the client may not describe one.
pub(super) fn topic_rows<T>(
    cx: &RequestContext,
    units: &Units,
    row: impl Fn(Uuid, TopicName, Vec<i32>) -> T,
) -> Result<Vec<T>, Rejection> {
    let image = cx.image();
    let mut rows = Vec::new();
    for (source, partitions) in Unit::by_source(units.iter().copied()) {
        let id = Uuid::from_u128(source);
        if let Some(topic) = TopicId::new(id).and_then(|id| image.topics.get(&id)) {
            cx.authorize_item(Resource::topic(&topic.name))
                .map_err(denial)?;
            rows.push(row(id, TopicName(topic.name.clone().into()), partitions));
        }
    }
    Ok(rows)
}

pub(super) fn topic_names(names: &BTreeSet<String>) -> Vec<TopicName> {
    names
        .iter()
        .map(|name| TopicName(name.clone().into()))
        .collect()
}

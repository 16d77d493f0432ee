//! Code shared by the heartbeat handlers of consumer, share and streams groups.

use std::{collections::BTreeSet, sync::Arc};

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::{GroupError, GroupType, MemberHeartbeat, MemberSettings};
use ottla_wire::{ErrorCode, StrBytes, messages::TopicName};

use crate::{
    context::RequestContext,
    translate::{Rejection, config_layers::group_settings, denial, error_code, lookup, reject},
};

/// Maximum number of topics that a member may subscribe to by name, to bound the request's memory.
const SUBSCRIBED_MAX: usize = 100_000;

/// Returns INVALID_REQUEST with the message of the first condition that holds.
pub(super) fn reject_if<const N: usize>(faults: [(bool, &str); N]) -> Result<(), Rejection> {
    match faults.into_iter().find(|(holds, _)| *holds) {
        Some((_, message)) => reject(ErrorCode::InvalidRequest, message),
        None => Ok(()),
    }
}

pub(super) fn rejection(error: GroupError) -> Rejection {
    Rejection::new(error_code::group(&error), error)
}

/// Validates and converts the fields that the heartbeats of all group types have, and adds the
/// group's configs. Also returns the heartbeat interval in milliseconds.
pub(super) fn heartbeat(
    cx: &RequestContext,
    group_type: GroupType,
    group_id: &str,
    member_id: &str,
    epoch: i32,
    rack_id: Option<&StrBytes>,
) -> Result<(MemberHeartbeat, i32), Rejection> {
    let image = cx.image();
    lookup::group_protocol(&image, &cx.config().server, group_type)?;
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
        |prefix: &str, key: &str| configs.number(&[prefix, group_type.name(), ".", key].concat());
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

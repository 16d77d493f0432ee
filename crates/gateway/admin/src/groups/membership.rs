//! Code shared by the describe APIs of consumer, share and streams groups.

use std::collections::BTreeSet;

use uuid::Uuid;

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::{DescribeMembership, GroupType, Membership, Unit, Units};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, error_code, first_by, lookup},
};
use ottla_types::TopicId;
use ottla_wire::messages::{GroupId, TopicName};

/// Authorizes and fetches each distinct group of a describe request.
pub(super) async fn describe(
    cx: &RequestContext,
    group_type: GroupType,
    mut group_ids: Vec<GroupId>,
) -> Vec<(GroupId, Result<Membership, Rejection>)> {
    // Skip duplicate group ids, so that a small request cannot produce a huge response.
    group_ids.retain(first_by(Clone::clone));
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
    lookup::group_protocol(&cx.image(), &cx.config().server, group_type)?;
    cx.authorize_item(Resource::group(&group_id))
        .map_err(denial)?;
    cx.groups()
        .call(DescribeMembership {
            group_id,
            group_type,
        })
        .await
        .map_err(|error| Rejection::new(error_code::group(&error), error))
}

/// Converts an assignment to one row per existing topic. Fails if the client may not describe one
/// of the topics.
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

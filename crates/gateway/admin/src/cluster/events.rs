//! DescribeEvents: returns the events in this broker's history that the caller may see
//! (crates/broker/events/src/lib.rs).

use std::collections::BTreeMap;

use ottla_access::{Operation, Resource};
use ottla_events::{Event, Subject};
use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_wire::messages::{
    DescribeEventsRequest, DescribeEventsResponse,
    describe_events_response::{ClusterEvent, EventPartitions},
};

use crate::Admin;

pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeEventsRequest,
) -> Result<DescribeEventsResponse, Rejection> {
    let history = &Admin::of(cx).events;
    let mut response = DescribeEventsResponse::default()
        .with_brokers(cx.image().brokers.keys().map(|id| id.get()).collect())
        .with_trimmed_ms(history.trimmed_ms());
    let kinds = ottla_events::Kind::ALL.into_iter().filter(|kind| {
        request.kinds.is_empty()
            || request
                .kinds
                .iter()
                .any(|name| name.as_str() == kind.name())
    });
    let kinds = Vec::from_iter(kinds);
    let events = history.all();
    let matching = events.iter().rev().filter(|event| {
        event.time_ms >= request.since_ms
            && kinds.contains(&event.kind)
            && (request.node < 0 || event.nodes.contains(&request.node))
    });
    // The limit applies separately to each combination of kind, severity and principal, so that a
    // flood of similar events cannot hide other events.
    let mut counts = BTreeMap::new();
    for event in matching {
        let count = counts
            .entry((event.kind, event.severity, &event.principal))
            .or_insert(0);
        if *count < request.limit
            && let Some(row) = row(cx, &request, event, &mut response.unnamed_topics)
        {
            response.events.push(row);
            *count += 1;
        }
    }
    response.events.reverse();
    Ok(response)
}

/// Converts an event to a response row. Returns `None` if the request's topic or group filter or
/// the caller's ACLs exclude the event.
fn row(
    cx: &RequestContext,
    request: &DescribeEventsRequest,
    event: &Event,
    unnamed_topics: &mut bool,
) -> Option<ClusterEvent> {
    let topic: &str = &request.topic;
    let group: &str = &request.group;
    let sees_topic = |name: &str| {
        group.is_empty()
            && (topic.is_empty() || topic == name)
            && cx.allows_item(Resource::topic(name))
    };
    let sees_cluster = || topic.is_empty() && group.is_empty() && cx.allows_item(Resource::CLUSTER);
    let mut row = ClusterEvent::default();
    let mut configs = Resource::CLUSTER;
    match &event.subject {
        Subject::Cluster if sees_cluster() => {}
        Subject::Topic(name) if sees_topic(name) => {
            row.topic = name.clone().into();
            configs = Resource::topic(name);
        }
        Subject::Group(name)
            if topic.is_empty()
                && (group.is_empty() || group == name)
                && cx.allows_item(Resource::group(name)) =>
        {
            row.group = name.clone().into();
        }
        Subject::Partitions if group.is_empty() => {
            let mut others = event.other_partitions;
            for (name, count, example) in &event.partitions {
                if sees_topic(name) {
                    let named = EventPartitions::default().with_topic(name.clone().into());
                    row.partitions
                        .push(named.with_count(*count).with_example(*example));
                } else {
                    others = others.saturating_add(*count);
                }
            }
            if sees_cluster() {
                row.other_partitions = others;
            } else if row.partitions.is_empty() {
                *unnamed_topics |= event.other_partitions > 0;
                return None;
            }
        }
        _ => return None,
    }
    let mut message = event.message.clone();
    let sees_configs = |resource| cx.allows(Operation::DescribeConfigs, resource);
    let sees_details = || {
        if event.partitions.is_empty() {
            return sees_configs(configs)
                && (row.group.is_empty() || sees_configs(Resource::group(&row.group)));
        }
        let mut topics = event.partitions.iter();
        topics.all(|(name, ..)| cx.allows_item(Resource::topic(name)))
    };
    if !event.details.is_empty() && sees_details() {
        message.push_str(&event.details);
    }
    Some(
        row.with_id(event.id.clone().into())
            .with_time_ms(event.time_ms)
            .with_late(event.is_late)
            .with_kind(event.kind.name().into())
            .with_severity(event.severity.name().into())
            .with_nodes(event.nodes.clone())
            .with_principal(event.principal.clone().into())
            .with_message(message.into()),
    )
}

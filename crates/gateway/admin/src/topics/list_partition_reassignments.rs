//! ListPartitionReassignments: lists the reassignments in progress (KIP-455).

use std::collections::BTreeSet;

use ottla_gateway::{RequestContext, translate::lookup::wire_ids};
use ottla_metadata::TopicImage;
use ottla_wire::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
    list_partition_reassignments_response::{
        OngoingPartitionReassignment, OngoingTopicReassignment,
    },
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = cx.image();
    let topics: Vec<OngoingTopicReassignment> = match &request.topics {
        None => image
            .topics
            .values()
            .filter_map(|topic| ongoing(topic, None))
            .collect(),
        Some(requested) => {
            let found = requested.iter().filter_map(|requested| {
                let wanted = requested.partition_indexes.iter().copied().collect();
                ongoing(image.topic(&requested.name)?, Some(&wanted))
            });
            found.collect()
        }
    };
    ListPartitionReassignmentsResponse::default()
        .with_topics(topics)
        .with_error_message(None)
}

/// Returns a topic's ongoing reassignments, or `None` if it has none.
fn ongoing(topic: &TopicImage, wanted: Option<&BTreeSet<i32>>) -> Option<OngoingTopicReassignment> {
    let moving = topic.partitions.iter().filter(|(index, state)| {
        wanted.is_none_or(|wanted| wanted.contains(&index.get())) && state.is_reassigning()
    });
    let rows: Vec<OngoingPartitionReassignment> = moving
        .map(|(index, state)| {
            OngoingPartitionReassignment::default()
                .with_partition_index(index.get())
                .with_replicas(wire_ids(state.replicas()))
                .with_adding_replicas(wire_ids(state.adding_replicas()))
                .with_removing_replicas(wire_ids(state.removing_replicas()))
        })
        .collect();
    let name = TopicName(topic.name.clone().into());
    let topic = OngoingTopicReassignment::default().with_name(name);
    (!rows.is_empty()).then(|| topic.with_partitions(rows))
}

//! DescribeTopicPartitions: returns paginated partition state, including eligible leader replicas
//! (KIP-966).

use std::collections::BTreeSet;

use ottla_access::Resource;
use ottla_gateway::{
    RequestContext,
    translate::{
        error_code,
        lookup::{self, wire_ids},
        topic_names,
    },
};
use ottla_metadata::{Image, PartitionRecord, TopicImage};
use ottla_types::PartitionIndex;
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
        describe_topic_partitions_response::{
            Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
        },
    },
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = cx.image();
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let limit = limit
        .min(cx.config().server.network.max_request_partition_size_limit)
        .max(1);
    let (from_topic, from_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };
    // Topics are returned in name order. An empty topic list selects all topics.
    let names: BTreeSet<&str> = if request.topics.is_empty() {
        image
            .topic_ids
            .keys()
            .map(String::as_str)
            .filter(|name| cx.allows_item(Resource::topic(name)))
            .collect()
    } else {
        request
            .topics
            .iter()
            .map(|topic| topic.name.as_str())
            .collect()
    };
    let cursor_is_known =
        request.cursor.is_none() || request.topics.is_empty() || names.contains(from_topic);
    if !cursor_is_known || from_partition < 0 {
        let names = request.topics.iter().map(|topic| topic.name.as_str());
        let names = names.chain(request.topics.is_empty().then_some(from_topic));
        let rows = names.map(|name| unknown(name, ErrorCode::InvalidRequest));
        return DescribeTopicPartitionsResponse::default().with_topics(rows.collect());
    }
    let mut page = Page {
        left: limit,
        topics: Vec::new(),
        next: None,
    };
    for name in names.into_iter().filter(|name| *name >= from_topic) {
        if let Err(code) = cx.authorize_item(Resource::topic(name)) {
            page.topics.push(unknown(name, code));
            continue;
        }
        let first = if name == from_topic {
            from_partition
        } else {
            0
        };
        page.add(&image, &cx.peer.listener, name, first);
        if page.next.is_some() {
            break;
        }
    }
    for row in &mut page.topics {
        if row.error_code != ErrorCode::TopicAuthorizationFailed.code()
            && let Some(name) = &row.name
        {
            row.topic_authorized_operations = cx.authorized_operations(true, Resource::topic(name));
        }
    }
    DescribeTopicPartitionsResponse::default()
        .with_topics(page.topics)
        .with_next_cursor(page.next)
}

/// One response page: a limited number of partitions and the cursor for the next page.
struct Page {
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    next: Option<Cursor>,
}

impl Page {
    fn add(&mut self, image: &Image, listener: &str, name: &str, first: i32) {
        let Some(topic) = image.topic(name) else {
            let code = match ottla_types::validate_topic_name(name) {
                Ok(()) => ErrorCode::UnknownTopicOrPartition,
                Err(error) => error_code::topic_name(error),
            };
            self.topics.push(unknown(name, code));
            return;
        };
        let cursor = |partition: i32| {
            let name = TopicName(name.to_owned().into());
            Cursor::default()
                .with_topic_name(name)
                .with_partition_index(partition)
        };
        if self.left == 0 {
            self.next = Some(cursor(first));
            return;
        }
        let mut rows = Vec::new();
        for (index, state) in topic.partitions.range(PartitionIndex(first)..) {
            if self.left == 0 {
                self.next = Some(cursor(index.get()));
                break;
            }
            self.left -= 1;
            rows.push(partition(image, listener, *index, state));
        }
        self.topics.push(described(topic, rows));
    }
}

fn unknown(name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(name.to_owned().into())))
        .with_error_code(code.code())
}

fn described(
    topic: &TopicImage,
    rows: Vec<DescribeTopicPartitionsResponsePartition>,
) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(topic.name.clone().into())))
        .with_topic_id(topic.topic_id.uuid())
        .with_is_internal(topic_names::is_internal(&topic.name))
        .with_partitions(rows)
}

fn partition(
    image: &Image,
    listener: &str,
    index: PartitionIndex,
    state: &PartitionRecord,
) -> DescribeTopicPartitionsResponsePartition {
    let (leader_id, code) = lookup::leader(image, state.leader(), listener);
    let is_in_sync = |id: &&_| lookup::is_in_sync(image, state, **id);
    let (in_sync, down): (Vec<_>, Vec<_>) = state.isr().iter().partition(is_in_sync);
    DescribeTopicPartitionsResponsePartition::default()
        .with_error_code(code.code())
        .with_partition_index(index.get())
        .with_leader_id(leader_id)
        .with_leader_epoch(state.leader_epoch().get())
        .with_replica_nodes(wire_ids(state.replicas()))
        .with_isr_nodes(wire_ids(in_sync))
        .with_eligible_leader_replicas(Some(wire_ids(state.elr().iter().chain(down))))
        .with_last_known_elr(Some(wire_ids(state.last_known_elr().iter())))
        .with_offline_replicas(lookup::offline_replicas(image, state))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use ottla_types::{BrokerId, TopicId};
    use uuid::Uuid;

    use super::*;
    use ottla_gateway::translate::testing::image_of_brokers;

    fn image() -> Image {
        let mut image = image_of_brokers(1, &[]);
        let state: PartitionRecord = ottla_metadata::StoredPartition {
            replicas: vec![BrokerId(1)],
            isr: vec![BrokerId(1)],
            leader: Some(BrokerId(1)),
            ..Default::default()
        }
        .try_into()
        .unwrap();
        for (number, name) in [(1, "a"), (2, "b")] {
            let topic_id = TopicId::new(Uuid::from_u128(number)).unwrap();
            let partitions: BTreeMap<_, _> = (0..3)
                .map(|index| (PartitionIndex(index), Arc::new(state.clone())))
                .collect();
            let topic = TopicImage {
                topic_id,
                name: name.into(),
                partitions,
                owner: String::new(),
            };
            image.topics.insert(topic_id, Arc::new(topic));
            image.topic_ids.insert(name.into(), topic_id);
        }
        image
    }

    #[test]
    fn a_full_page_returns_a_cursor() {
        let image = image();
        let mut page = Page {
            left: 4,
            topics: Vec::new(),
            next: None,
        };
        page.add(&image, "CLIENTS", "a", 0);
        assert!(page.next.is_none());
        page.add(&image, "CLIENTS", "b", 0);
        assert_eq!(page.topics[1].partitions.len(), 1);
        let next = page.next.unwrap();
        assert_eq!((next.topic_name.as_str(), next.partition_index), ("b", 1));

        let mut rest = Page {
            left: 4,
            topics: Vec::new(),
            next: None,
        };
        rest.add(&image, "CLIENTS", "b", 1);
        assert_eq!(rest.topics[0].partitions.len(), 2);
        assert!(rest.next.is_none());
    }

    #[test]
    fn the_cursor_at_a_topic_boundary_names_the_next_topic() {
        let image = image();
        let mut page = Page {
            left: 3,
            topics: Vec::new(),
            next: None,
        };
        page.add(&image, "CLIENTS", "a", 0);
        page.add(&image, "CLIENTS", "b", 0);
        assert_eq!(page.topics.len(), 1);
        assert_eq!(page.next.unwrap().topic_name.as_str(), "b");
    }
}

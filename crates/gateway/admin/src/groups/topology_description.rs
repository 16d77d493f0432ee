//! StreamsGroupTopologyDescriptionUpdate stores a topology description (KIP-1331). This module also
//! converts a stored description for StreamsGroupDescribe.

use std::sync::Arc;

use ottla_coordinator_runtime::groups::{
    GroupType,
    streams::{Description, DescriptionUpdate, Node},
};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, error_code, lookup, reject},
};
use ottla_wire::{
    ErrorCode, StrBytes,
    messages::{
        StreamsGroupTopologyDescriptionUpdateRequest as Request,
        StreamsGroupTopologyDescriptionUpdateResponse as Response, TopicName,
        streams_group_describe_response as described,
        streams_group_topology_description_update_request as sent,
    },
};

const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

pub(crate) async fn handle(cx: &RequestContext, request: Request) -> Response {
    let (code, message) = update(cx, &request)
        .await
        .err()
        .map(Rejection::into_parts)
        .unzip();
    Response::default()
        .with_error_code(code.map_or(0, ErrorCode::code))
        .with_error_message(message.map(Into::into))
}

async fn update(cx: &RequestContext, request: &Request) -> Result<(), Rejection> {
    lookup::group_protocol(&cx.image(), &cx.config().server, GroupType::Streams)?;
    let sent::TopologyDescription {
        subtopologies,
        global_stores,
        ..
    } = &request.topology_description;
    let subtopologies = subtopologies.iter().map(|subtopology| {
        (
            subtopology.subtopology_id.to_string(),
            subtopology.nodes.iter().map(node).collect(),
        )
    });
    let stores = global_stores
        .iter()
        .map(|store| [&store.source, &store.processor].map(node));
    let description = Description {
        subtopologies: subtopologies.collect(),
        global_stores: stores.collect(),
    };
    let is_store =
        |[source, processor]: &[Node; 2]| (source.kind, processor.kind) == (SOURCE, PROCESSOR);
    let problem = if request.group_id.is_empty() || request.member_id.is_empty() {
        "the group id or the member id is empty"
    } else if description
        .nodes()
        .any(|node| !(SOURCE..=SINK).contains(&node.kind))
    {
        "a node has an unknown type"
    } else if !description.global_stores.iter().all(is_store) {
        "a global store must have a source and a processor"
    } else {
        let update = DescriptionUpdate {
            group_id: request.group_id.to_string(),
            member_id: request.member_id.to_string(),
            topology_epoch: request.topology_epoch,
            description: Arc::new(description),
        };
        let updated = cx.groups().call_as(&cx.peer.tenant, update).await;
        return updated.map_err(|error| Rejection::new(error_code::group(&error), error));
    };
    reject(ErrorCode::InvalidRequest, problem)
}

/// Converts a topology node from the request, keeping only the fields that apply to its type.
fn node(sent: &sent::TopologyDescriptionNode) -> Node {
    let names = |names: &[StrBytes]| names.iter().map(ToString::to_string).collect();
    let mut node = Node {
        name: sent.name.to_string(),
        kind: sent.node_type,
        successors: names(&sent.successors),
        ..Node::default()
    };
    match node.kind {
        SOURCE => {
            node.source_topics = sent
                .source_topics
                .iter()
                .map(|topic| topic.to_string())
                .collect()
        }
        SINK => node.sink_topic = sent.sink_topic.as_ref().map(|topic| topic.to_string()),
        _ => node.stores = names(&sent.stores),
    }
    node
}

pub(super) fn describe(description: &Description) -> described::TopologyDescription {
    let subtopologies = description.subtopologies.iter().map(|(id, nodes)| {
        described::TopologyDescriptionSubtopology::default()
            .with_subtopology_id(id.clone().into())
            .with_nodes(nodes.iter().map(node_row).collect())
    });
    let stores = description.global_stores.iter().map(|[source, processor]| {
        described::TopologyDescriptionGlobalStore::default()
            .with_source(node_row(source))
            .with_processor(node_row(processor))
    });
    described::TopologyDescription::default()
        .with_subtopologies(subtopologies.collect())
        .with_global_stores(stores.collect())
}

fn node_row(node: &Node) -> described::TopologyDescriptionNode {
    let node = node.clone();
    let topic = |name: String| TopicName(name.into());
    described::TopologyDescriptionNode::default()
        .with_name(node.name.into())
        .with_node_type(node.kind)
        .with_source_topics(node.source_topics.into_iter().map(topic).collect())
        .with_sink_topic(node.sink_topic.map(topic))
        .with_stores(node.stores.into_iter().map(Into::into).collect())
        .with_successors(node.successors.into_iter().map(Into::into).collect())
}

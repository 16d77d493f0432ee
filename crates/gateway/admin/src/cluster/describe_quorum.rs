//! DescribeQuorum: returns the active controller's view of the metadata quorum.

use std::collections::BTreeMap;

use ottla_broker::{QuorumDescription, QuorumReplica};
use ottla_gateway::{
    RequestContext,
    translate::{error_code, topic_names::METADATA_TOPIC},
};
use ottla_metadata::ControllerAddress;
use ottla_types::WallClockMs;
use ottla_wire::{
    ErrorCode,
    messages::{
        BrokerId, DescribeQuorumRequest, DescribeQuorumResponse,
        describe_quorum_request::TopicData as RequestedTopic,
        describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData},
    },
};

/// Shorter than the request timeout of Kafka's tools, so that they show the error instead of timing
/// out themselves.
const TIMEOUT_MS: i32 = 10_000;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let quorum = match cx.describe_quorum(cx.deadline(TIMEOUT_MS)).await {
        Ok(quorum) => quorum,
        Err(error) => {
            let code = error_code::controller(&error);
            let response = DescribeQuorumResponse::default().with_error_code(code.code());
            return response.with_error_message(Some(error.to_string().into()));
        }
    };
    let version = cx.version();
    let now = cx.clock().wall();
    let topics = request
        .topics
        .iter()
        .map(|topic| describe(topic, &quorum, version, now));
    let response = DescribeQuorumResponse::default().with_topics(topics.collect());
    let mut rows = response.topics.iter().flat_map(|topic| &topic.partitions);
    if version < 2 || rows.all(|row| row.error_code != 0) {
        return response;
    }
    let (name, _) = &cx.config().server.listeners.controller;
    let nodes =
        controllers(cx, Some(&quorum))
            .into_iter()
            .map(|(id, ControllerAddress { host, port })| {
                let listener = Listener::default()
                    .with_name(name.clone().into())
                    .with_host(host.into())
                    .with_port(port);
                let node = Node::default().with_node_id(BrokerId(id.get()));
                node.with_listeners(vec![listener])
            });
    response.with_nodes(nodes.collect())
}

/// Returns the controllers' addresses. A controller that is configured as a voter is listed even if
/// it is not in the quorum, for example after it has lost its disk.
pub(super) fn controllers(
    cx: &RequestContext,
    quorum: Option<&QuorumDescription>,
) -> BTreeMap<ottla_types::BrokerId, ControllerAddress> {
    let image = cx.image();
    let configured = cx.config().server.quorum.voters().iter();
    let wanted = image
        .quorum
        .wanted(configured.clone().map(|voter| voter.id));
    let configured = configured.filter(|voter| wanted.contains(&voter.id));
    let configured = configured.map(|voter| {
        (
            voter.id,
            ControllerAddress {
                host: voter.host.clone(),
                port: voter.port,
            },
        )
    });
    let members = quorum
        .iter()
        .flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
    let members = members.filter_map(|member| Some((member.node_id, member.address.clone()?)));
    // If no voters are configured, the quorum knows this node only by its socket address, so prefer
    // its advertised address.
    let server = &cx.config().server;
    let own = server
        .listeners
        .controllers
        .first()
        .and_then(|listener| listener.advertised.clone());
    let own = own.filter(|(_, port)| *port != 0 && server.quorum.voters().is_empty());
    // Later addresses in this chain override earlier addresses, because a voter may have moved
    // since it was added.
    let added = image.quorum.added.clone().into_iter();
    added
        .chain(configured)
        .chain(members)
        .chain(own.map(|(host, port)| (cx.node_id(), ControllerAddress { host, port })))
        .collect()
}

fn describe(
    requested: &RequestedTopic,
    quorum: &QuorumDescription,
    version: i16,
    now: WallClockMs,
) -> TopicData {
    let rows = requested.partitions.iter().map(|partition| {
        let row = PartitionData::default().with_partition_index(partition.partition_index);
        if requested.topic_name.as_str() != METADATA_TOPIC || partition.partition_index != 0 {
            return row.with_error_code(ErrorCode::UnknownTopicOrPartition.code());
        }
        let states = |replicas: &[QuorumReplica]| {
            replicas
                .iter()
                .map(|replica| state(replica, version, now))
                .collect()
        };
        row.with_leader_id(BrokerId(quorum.leader.get()))
            .with_leader_epoch(i32::try_from(quorum.term).unwrap_or(i32::MAX))
            .with_high_watermark(index(quorum.committed_index))
            .with_current_voters(states(&quorum.voters))
            .with_observers(states(&quorum.observers))
    });
    TopicData::default()
        .with_topic_name(requested.topic_name.clone())
        .with_partitions(rows.collect())
}

fn state(replica: &QuorumReplica, version: i16, now: WallClockMs) -> ReplicaState {
    let last_contact = replica.last_answer_ms_ago.map_or(-1, |ago| {
        now.0.saturating_sub(i64::try_from(ago).unwrap_or(i64::MAX))
    });
    let row = ReplicaState::default()
        .with_replica_id(BrokerId(replica.node_id.get()))
        .with_log_end_offset(replica.log_end_index.map_or(-1, index))
        .with_last_fetch_timestamp(last_contact)
        .with_last_caught_up_timestamp(last_contact);
    if version >= 2 {
        row.with_replica_directory_id(replica.directory_id)
    } else {
        row
    }
}

fn index(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

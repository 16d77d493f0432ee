//! Metadata: returns brokers, topics and partition leaders from the local metadata image.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;
use uuid::Uuid;

use ottla_access::{Operation, Resource};
use ottla_metadata::{Image, PartitionRecord, TopicImage};
use ottla_types::{BrokerId, PartitionIndex, TopicId};
use ottla_wire::{
    ErrorCode, TopicKey,
    messages::{
        self, MetadataRequest, MetadataResponse, TopicName,
        metadata_request::MetadataRequestTopic,
        metadata_response::{
            MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
        },
    },
};

use crate::{
    context::RequestContext,
    translate::{
        endpoints::{controller_id, endpoint, live_endpoint},
        error_code, lookup, topic_names,
    },
};

mod brokers;

use brokers::{advertised_brokers, is_still_listed};

/// Delay before checking for dead leaders. A client can notice a broker crash and request metadata
/// before this broker sees its own replication stream break.
const FAILURE_DETECTION_DELAY: Duration = Duration::from_millis(3);
/// Maximum time to hold a Metadata response while a suspected dead leader is replaced. Responding
/// without a leader would make clients back off for longer.
const ELECTION_WAIT: Duration = Duration::from_millis(500);
/// Interval for rechecking suspected dead leaders when no metadata update arrives.
const SUSPICION_POLL: Duration = Duration::from_millis(20);

/// Maximum time to hold a Metadata response until any broker is unfenced after a cluster restart.
const FIRST_BROKER_WAIT: Duration = Duration::from_secs(5);

pub(super) async fn handle(cx: &RequestContext, request: MetadataRequest) -> MetadataResponse {
    wait_for_live_broker(cx).await;
    let leaders = leaders(&cx.image(), &request, cx.version(), |name| {
        is_visible(cx, name)
    });
    // Only a leader that this broker replicates from can be suspected to be dead.
    if leaders
        .into_iter()
        .any(|leader| cx.broker().follows(leader))
    {
        tokio::time::sleep(FAILURE_DETECTION_DELAY).await;
        let _ = tokio::time::timeout(ELECTION_WAIT, wait_for_elections(cx, &request)).await;
    }
    let image = cx.image();
    let version = cx.version();
    let listener = cx.peer.listener.as_str();
    cx.listener_gaps().on_metadata_request(&image, listener);
    let brokers = advertised_brokers(&image, cx.broker().broker_id(), listener, |broker| {
        is_still_listed(cx, &request, broker)
    });
    let brokers = brokers.into_iter().filter_map(|broker| {
        let endpoint = endpoint(broker, listener)?;
        let row = MetadataResponseBroker::default()
            .with_node_id(messages::BrokerId(broker.broker_id.get()))
            .with_host(endpoint.host.clone().into())
            .with_port(endpoint.port.into());
        let rack = broker.rack.clone().filter(|_| version >= 1);
        Some(row.with_rack(rack.map(Into::into)))
    });
    let mut response = MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(image.cluster_id.clone().map(Into::into))
        .with_controller_id(messages::BrokerId(controller_id(
            &image,
            cx.broker().broker_id(),
            listener,
        )))
        .with_topics(topics(cx, &image, &request));
    if (8..=10).contains(&version) {
        response.cluster_authorized_operations = cx.authorized_operations(
            request.include_cluster_authorized_operations,
            Resource::CLUSTER,
        );
    }
    response
}

/// Waits until a live broker exists on the client's listener. A client that receives an empty
/// broker list forgets all the brokers it knew.
async fn wait_for_live_broker(cx: &RequestContext) {
    let has_broker = |image: &Image| {
        let mut live = image.live_brokers();
        live.any(|broker| endpoint(broker, &cx.peer.listener).is_some())
    };
    let deadline = Instant::now() + FIRST_BROKER_WAIT;
    cx.broker().image_until(has_broker, deadline).await;
}

/// Waits until no requested topic has a leader that is suspected to be dead.
async fn wait_for_elections(cx: &RequestContext, request: &MetadataRequest) {
    let is_settled = |image: &Image| {
        let suspects = BTreeSet::from_iter(suspects(cx, image));
        suspects.is_empty()
            || suspects.is_disjoint(&leaders(image, request, cx.version(), |name| {
                is_visible(cx, name)
            }))
    };
    // A suspicion also ends without a metadata change, when the replication stream reconnects.
    let next_poll = || Instant::now() + SUSPICION_POLL;
    while !cx.broker().image_until(is_settled, next_poll()).await {}
}

pub(super) fn is_visible(cx: &RequestContext, topic: &str) -> bool {
    cx.allows_item(Resource::topic(topic))
}

/// Returns the leaders of all partitions of the requested topics. Denied topics are skipped, so
/// that the response time does not reveal whether they exist.
fn leaders(
    image: &Image,
    request: &MetadataRequest,
    version: i16,
    is_visible: impl Fn(&str) -> bool,
) -> BTreeSet<BrokerId> {
    let mut leaders = BTreeSet::new();
    for topic in requested(image, request, version).filter(|topic| is_visible(&topic.name)) {
        leaders.extend(topic.partitions.values().filter_map(|state| state.leader()));
    }
    leaders
}

/// Returns the existing topics that the request asks for.
pub(super) fn requested<'a>(
    image: &'a Image,
    request: &'a MetadataRequest,
    version: i16,
) -> Box<dyn Iterator<Item = &'a Arc<TopicImage>> + 'a> {
    match &request.topics {
        Some(requested) if version > 0 || !requested.is_empty() => {
            let topics = requested.iter().filter_map(|requested| {
                match (TopicId::new(requested.topic_id), &requested.name) {
                    (Some(id), _) => image.topics.get(&id),
                    (None, Some(name)) => image.topic(name),
                    (None, None) => None,
                }
            });
            Box::new(topics)
        }
        Some(_) | None => Box::new(image.topics.values()),
    }
}

/// Returns the registered brokers that are suspected to have crashed.
fn suspects(cx: &RequestContext, image: &Image) -> Vec<BrokerId> {
    let brokers = image.brokers.keys();
    brokers
        .filter(|broker| cx.broker().is_suspect(**broker))
        .copied()
        .collect()
}

fn topics(
    cx: &RequestContext,
    image: &Image,
    request: &MetadataRequest,
) -> Vec<MetadataResponseTopic> {
    // Omit suspected dead leaders, or the client would use a dead address until its next metadata
    // refresh.
    let suspects = suspects(cx, image);
    let with_operations = |mut row: MetadataResponseTopic| {
        let is_denied = row.error_code == ErrorCode::TopicAuthorizationFailed.code();
        if let Some(name) = &row.name {
            let requested = request.include_topic_authorized_operations && !is_denied;
            let operations = cx.authorized_operations(requested, Resource::topic(name));
            row.topic_authorized_operations = operations;
        }
        row
    };
    let describe = |topic: &TopicImage| {
        with_operations(describe(
            image,
            topic,
            cx.version(),
            &cx.peer.listener,
            &suspects,
        ))
    };
    match request
        .topics
        .as_ref()
        .filter(|topics| cx.version() > 0 || !topics.is_empty())
    {
        None => {
            let visible = image
                .topics
                .values()
                .filter(|topic| is_visible(cx, &topic.name));
            visible.map(|topic| describe(topic)).collect()
        }
        Some(requested) => {
            // If any topic in the request has an id, all topic names are ignored.
            let by_id = requested.iter().any(|topic| !topic.topic_id.is_nil());
            let rows = deduplicate(requested, by_id).into_iter().map(|topic| {
                match find(cx, image, request, topic, by_id) {
                    Ok(topic) => describe(&topic),
                    Err(error) => with_operations(error_row(topic, error)),
                }
            });
            rows.collect()
        }
    }
}

/// Removes duplicate topics, as Kafka does, so that a small request cannot produce a huge response.
/// Names are ignored when topics are requested by id.
fn deduplicate(requested: &[MetadataRequestTopic], by_id: bool) -> Vec<&MetadataRequestTopic> {
    let mut seen = BTreeSet::new();
    let mut first = Vec::with_capacity(requested.len());
    for topic in requested {
        let name = topic.name.as_deref().filter(|_| !by_id);
        if seen.insert((topic.topic_id, name)) {
            first.push(topic);
        }
    }
    first
}

fn find(
    cx: &RequestContext,
    image: &Image,
    request: &MetadataRequest,
    requested: &MetadataRequestTopic,
    by_id: bool,
) -> Result<Arc<TopicImage>, ErrorCode> {
    // Topic ids appear in responses from version 10, but lookup by id requires version 12.
    if cx.version() < 12 && (by_id || requested.name.is_none()) {
        return Err(ErrorCode::InvalidRequest);
    }
    if by_id {
        return cx.topic(image, &TopicKey::Id(requested.topic_id)).cloned();
    }
    let name = requested.name.as_deref().ok_or(ErrorCode::InvalidRequest)?;
    cx.authorize_named_topic(Operation::Describe, name)?;
    if let Some(topic) = image.topic(name) {
        return Ok(Arc::clone(topic));
    }
    ottla_types::validate_topic_name(name).map_err(error_code::topic_name)?;
    let allowed = request.allow_auto_topic_creation || cx.version() < 4;
    if allowed
        && cx.config().server.topics.auto_create_topics_enable
        && name != topic_names::METADATA_TOPIC
    {
        if !cx.allows(Operation::Create, Resource::CLUSTER) {
            cx.authorize(Operation::Create, Resource::topic(name))?;
        }
        // Skip the automatic creation if the tenant has too many in progress. The client retries.
        if let Ok(slot) = cx
            .shared
            .budgets
            .auto_creations
            .try_acquire(&cx.peer.tenant, 1)
            && let Some(creation) = cx.shared.admin.auto_create(cx, name)
        {
            cx.shared.tasks.spawn(async move {
                creation.await;
                drop(slot);
            });
        }
    }
    Err(ErrorCode::UnknownTopicOrPartition)
}

fn error_row(requested: &MetadataRequestTopic, error: ErrorCode) -> MetadataResponseTopic {
    let name = requested.name.clone();
    let row = MetadataResponseTopic::default().with_error_code(error.code());
    match error {
        // An unknown or denied topic id is returned with a null name, which version 12+ allows.
        ErrorCode::UnknownTopicId => row.with_topic_id(requested.topic_id).with_name(None),
        ErrorCode::TopicAuthorizationFailed if !requested.topic_id.is_nil() => {
            row.with_topic_id(requested.topic_id).with_name(None)
        }
        _ => row
            .with_is_internal(
                name.as_ref()
                    .is_some_and(|name| topic_names::is_internal(name)),
            )
            .with_topic_id(Uuid::nil())
            .with_name(Some(name.unwrap_or_default())),
    }
}

fn describe(
    image: &Image,
    topic: &TopicImage,
    version: i16,
    listener: &str,
    suspects: &[BrokerId],
) -> MetadataResponseTopic {
    let partitions = topic
        .partitions
        .iter()
        .map(|(index, state)| partition(image, *index, state, version, listener, suspects));
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(topic.name.clone().into())))
        .with_topic_id(topic.topic_id.uuid())
        .with_is_internal(topic_names::is_internal(&topic.name))
        .with_partitions(partitions.collect())
}

fn partition(
    image: &Image,
    index: PartitionIndex,
    state: &PartitionRecord,
    version: i16,
    listener: &str,
    suspects: &[BrokerId],
) -> MetadataResponsePartition {
    let reachable = |broker: &BrokerId| live_endpoint(image, *broker, listener).is_some();
    let known = state.leader().filter(|leader| !suspects.contains(leader));
    let (leader_id, error) = lookup::leader(image, known, listener);
    // Metadata v0 omits replicas that are missing from the response's broker list.
    let is_visible = |broker: &&BrokerId| version > 0 || reachable(broker);
    let error = match error {
        ErrorCode::None if version == 0 && !state.replicas().iter().all(reachable) => {
            ErrorCode::ReplicaNotAvailable
        }
        error => error,
    };
    let in_sync = state
        .isr()
        .iter()
        .filter(|id| lookup::is_in_sync(image, state, **id));
    MetadataResponsePartition::default()
        .with_error_code(error.code())
        .with_partition_index(index.get())
        .with_leader_id(leader_id)
        .with_leader_epoch(state.leader_epoch().get())
        .with_replica_nodes(lookup::wire_ids(state.replicas().iter().filter(is_visible)))
        .with_isr_nodes(lookup::wire_ids(in_sync.filter(is_visible)))
        .with_offline_replicas(lookup::offline_replicas(image, state))
}

#[cfg(test)]
mod tests {
    use ottla_types::LeaderEpoch;

    use super::*;
    use crate::translate::testing::image_of_brokers;

    fn state(leader: Option<i32>) -> PartitionRecord {
        let replicas: Vec<BrokerId> = [1, 2, 3].map(BrokerId).to_vec();
        ottla_metadata::StoredPartition {
            isr: replicas.clone(),
            replicas,
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch::saturating(4),
            ..Default::default()
        }
        .try_into()
        .unwrap()
    }

    #[test]
    fn a_metadata_request_waits_only_for_the_leaders_of_its_topics() {
        let mut image = image_of_brokers(3, &[]);
        for (number, leader) in [(1, Some(1)), (2, Some(2)), (3, None)] {
            let topic = TopicImage {
                topic_id: TopicId::new(Uuid::from_u128(number)).unwrap(),
                name: format!("t{number}"),
                partitions: [(PartitionIndex(0), state(leader).into())].into(),
                owner: String::new(),
            };
            image.topic_ids.insert(topic.name.clone(), topic.topic_id);
            image.topics.insert(topic.topic_id, Arc::new(topic));
        }
        let requested = |names: Option<&[&str]>, version| {
            let topics = names.map(|names| {
                let name = |name: &&str| TopicName((*name).to_owned().into());
                let topic =
                    |requested| MetadataRequestTopic::default().with_name(Some(name(requested)));
                names.iter().map(topic).collect()
            });
            let request = MetadataRequest::default().with_topics(topics);
            let leaders = leaders(&image, &request, version, |_| true);
            leaders.into_iter().map(BrokerId::get).collect::<Vec<_>>()
        };
        assert_eq!(requested(None, 12), [1, 2]);
        assert_eq!(requested(Some(&[]), 12), [0; 0]);
        assert_eq!(
            requested(Some(&[]), 0),
            [1, 2],
            "all, in the oldest version"
        );
        assert_eq!(requested(Some(&["t2", "t3", "none"]), 12), [2]);
    }

    #[test]
    fn duplicate_topics_are_returned_once() {
        let requested = |id, name: &str| {
            MetadataRequestTopic::default()
                .with_topic_id(Uuid::from_u128(id))
                .with_name(Some(TopicName(name.to_owned().into())))
        };
        let by_id = [requested(1, "a"), requested(1, "b"), requested(2, "a")];
        assert_eq!(deduplicate(&by_id, true), [&by_id[0], &by_id[2]]);
        let by_name = [requested(0, "a"), requested(0, "b"), requested(0, "a")];
        assert_eq!(deduplicate(&by_name, false), [&by_name[0], &by_name[1]]);
    }

    #[test]
    fn a_leader_is_reported_only_if_the_client_can_reach_it() {
        let image = image_of_brokers(3, &[2]);
        let row = |leader, version, listener| {
            let state = state(leader);
            partition(&image, PartitionIndex(0), &state, version, listener, &[])
        };
        let healthy = row(Some(1), 13, "CLIENTS");
        assert_eq!(
            (
                healthy.error_code,
                healthy.leader_id.0,
                healthy.leader_epoch
            ),
            (0, 1, 4)
        );
        assert_eq!(healthy.offline_replicas, [messages::BrokerId(2)]);
        for (leader, version, listener, error) in [
            (None, 13, "CLIENTS", ErrorCode::LeaderNotAvailable),
            (Some(2), 13, "CLIENTS", ErrorCode::LeaderNotAvailable),
            (Some(1), 13, "OTHER", ErrorCode::ListenerNotFound),
            (Some(1), 0, "CLIENTS", ErrorCode::ReplicaNotAvailable),
        ] {
            let row = row(leader, version, listener);
            assert_eq!(
                row.error_code,
                error.code(),
                "{leader:?} {version} {listener}"
            );
            if error != ErrorCode::ReplicaNotAvailable {
                assert_eq!(row.leader_id.0, -1);
            }
        }
        let suspect = partition(
            &image,
            PartitionIndex(0),
            &state(Some(1)),
            13,
            "CLIENTS",
            &[BrokerId(1)],
        );
        assert_eq!(
            (suspect.error_code, suspect.leader_id.0),
            (ErrorCode::LeaderNotAvailable.code(), -1)
        );
        let oldest = row(Some(1), 0, "CLIENTS");
        assert_eq!(
            oldest.isr_nodes,
            [messages::BrokerId(1), messages::BrokerId(3)]
        );
    }
}

//! Tests of a consumer that the leader redirects to a follower (KIP-392).

use std::{sync::Arc, time::Duration};

use crate::{
    consuming::{batch, read_to},
    fake_broker::{FakeCluster, Handler, Reply, TOPIC, node_id, respond},
};
use ottla_client::{ClientConfig, Consumer, ConsumerConfig, TopicPartition};
use ottla_wire::{
    decode_request,
    messages::{
        FetchRequest, FetchResponse,
        fetch_response::{FetchableTopicResponse, PartitionData},
    },
};
use parking_lot::Mutex;
use tokio::time::Instant;

const FOLLOWER: usize = 1;

/// Returns a handler for a follower that never responds to fetches. The leader unfences the
/// follower and names it as the preferred read replica, until the follower has received a fetch and
/// is fenced again. `fetches` records the number of Metadata requests at each fetch from the
/// follower.
fn redirecting_leader(fetches: Arc<Mutex<Vec<usize>>>) -> Handler {
    Box::new(move |model, broker, header, body| {
        let request: FetchRequest = decode_request(header.version, body).unwrap();
        if broker == FOLLOWER {
            fetches.lock().push(model.metadata_requests);
            return Reply::Hang;
        }
        let mut data = PartitionData::default().with_high_watermark(1);
        if fetches.lock().is_empty() || model.fenced.is_empty() {
            model.fenced.clear();
            data.preferred_read_replica = node_id(FOLLOWER).into();
        } else {
            data.preferred_read_replica = (-1).into();
            data.records = Some(batch(0, model.leader_epoch).into());
        }
        let topic = FetchableTopicResponse::default()
            .with_topic_id(request.topics[0].topic_id)
            .with_topic(request.topics[0].topic.clone())
            .with_partitions(vec![data]);
        let response = FetchResponse::default().with_responses(vec![topic]);
        respond(header, &response)
    })
}

#[tokio::test]
async fn a_consumer_fetches_from_a_new_preferred_replica_until_that_broker_is_fenced() {
    let cluster = FakeCluster::start(2).await;
    let fetches = Arc::default();
    cluster.model.lock().fenced = vec![FOLLOWER];
    cluster.model.lock().handler = Some(redirecting_leader(Arc::clone(&fetches)));
    let mut config = ConsumerConfig::new(ClientConfig::new(cluster.bootstrap()));
    config.fetch_wait_max = Duration::from_millis(10);
    config.client.stall_probe_after = Duration::from_millis(50);
    let mut consumer = Consumer::new(config).unwrap();
    let partition = TopicPartition::new(TOPIC, 0);
    consumer.assign([partition.clone()]).await;
    consumer.seek(&partition, 0).unwrap();
    let deadline = Instant::now() + Duration::from_secs(10);
    let has_probed = || {
        let count = cluster.model.lock().metadata_requests;
        fetches.lock().first().is_some_and(|at| count >= at + 4)
    };
    while !has_probed() {
        assert!(Instant::now() < deadline, "{:?}", fetches.lock());
        consumer.poll(Duration::from_millis(20)).await.unwrap();
    }
    assert_eq!(fetches.lock().len(), 1, "a slow fetch is not abandoned");
    cluster.model.lock().fenced = vec![FOLLOWER];
    assert_eq!(read_to(&mut consumer, 0).await.unwrap(), [0]);
    consumer.close(Duration::from_secs(5)).await;
}

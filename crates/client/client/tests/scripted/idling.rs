//! Tests that an idle partition does not slow down the consumption of others.

use std::time::Duration;

use crate::{
    consuming::{batch, read_to},
    fake_broker::{FakeCluster, Handler, Reply, TOPIC, respond},
};
use bytes::Bytes;
use ottla_client::{ClientConfig, Consumer, ConsumerConfig, TopicPartition};
use ottla_wire::{
    decode_request,
    messages::{
        FetchRequest, FetchResponse,
        fetch_response::{FetchableTopicResponse, PartitionData},
    },
};

/// The index of the partition that stays empty.
const IDLE: i32 = 1;
/// The end offset of the non-empty partition.
const END: i64 = 30;

/// Returns a handler that never responds to a fetch for only the empty partition.
fn long_polling_broker() -> Handler {
    Box::new(move |model, _, header, body| {
        let request: FetchRequest = decode_request(header.version, body).unwrap();
        let requested = &request.topics[0];
        if requested.partitions.iter().all(|row| row.partition == IDLE) {
            return Reply::Hang;
        }
        let partitions = requested.partitions.iter().map(|row| {
            let mut data = PartitionData::default().with_partition_index(row.partition);
            if row.partition != IDLE {
                let offsets = row.fetch_offset..END.min(row.fetch_offset + 3);
                let batches = offsets.map(|offset| batch(offset, model.leader_epoch));
                data.high_watermark = END;
                data.records = Some(Bytes::from(batches.collect::<Vec<_>>().concat()));
            }
            data
        });
        let topic = FetchableTopicResponse::default()
            .with_topic_id(requested.topic_id)
            .with_topic(requested.topic.clone())
            .with_partitions(partitions.collect());
        let response = FetchResponse::default().with_responses(vec![topic]);
        respond(header, &response)
    })
}

#[tokio::test]
async fn a_long_poll_for_an_idle_partition_does_not_delay_a_busy_partition() {
    let cluster = FakeCluster::start(1).await;
    cluster.model.lock().partitions = 2;
    cluster.model.lock().handler = Some(long_polling_broker());
    let mut config = ConsumerConfig::new(ClientConfig::new(cluster.bootstrap()));
    // Poll fewer records than a fetch returns, so that some stay buffered.
    config.poll_records_max = 2;
    let mut consumer = Consumer::new(config).unwrap();
    let partitions = [0, IDLE].map(|index| TopicPartition::new(TOPIC, index));
    consumer.assign(partitions.clone()).await;
    for partition in &partitions {
        consumer.seek(partition, 0).unwrap();
    }
    let offsets = read_to(&mut consumer, END - 1).await.unwrap();
    assert_eq!(offsets, (0..END).collect::<Vec<_>>());
    consumer.close(Duration::from_secs(5)).await;
}

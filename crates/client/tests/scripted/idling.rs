//! What a partition without new records costs those that are read beside it: nothing.

use std::time::Duration;

use crate::{
    consuming::{batch, read_to},
    fake_broker::{FakeCluster, Handler, Reply, TOPIC, answer},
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

/// The topic's partition that stays empty.
const IDLE: i32 = 1;
/// Where the other one ends.
const END: i64 = 30;

/// A broker that waits for ever if only the empty partition is asked for.
fn patient_broker() -> Handler {
    Box::new(move |model, _, header, body| {
        let request: FetchRequest = decode_request(header.version, body).unwrap();
        let asked = &request.topics[0];
        if asked.partitions.iter().all(|row| row.partition == IDLE) {
            return Reply::Hang;
        }
        let partitions = asked.partitions.iter().map(|row| {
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
            .with_topic_id(asked.topic_id)
            .with_topic(asked.topic.clone())
            .with_partitions(partitions.collect());
        let response = FetchResponse::default().with_responses(vec![topic]);
        answer(header, &response)
    })
}

#[tokio::test]
async fn an_idle_partition_does_not_hold_up_a_busy_one() {
    let cluster = FakeCluster::start(1).await;
    cluster.model.lock().partitions = 2;
    cluster.model.lock().handler = Some(patient_broker());
    let mut config = ConsumerConfig::new(ClientConfig::new(cluster.bootstrap()));
    // Less than an answer brings: some of it stays for the next poll.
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

//! Tests seeking to a timestamp while records are being appended.

use std::time::Duration;

use crate::{
    fake_broker::{FakeCluster, Handler, TOPIC, respond},
    losing::fetch,
};
use ottla_client::{ClientConfig, Consumer, ConsumerConfig, OffsetSpec, TopicPartition};
use ottla_wire::{
    Api, StrBytes, decode_request,
    messages::{
        ListOffsetsRequest, ListOffsetsResponse,
        list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
    },
};

/// Returns a handler whose timestamp lookups find nothing, and whose log grows by five records
/// after each ListOffsets.
fn busy_log(mut end: i64) -> Handler {
    Box::new(move |model, _, header, body| {
        if header.api != Api::ListOffsets {
            return fetch(model, header, body);
        }
        let request: ListOffsetsRequest = decode_request(header.version, body).unwrap();
        let latest = request.topics[0].partitions[0].timestamp == -1;
        let row =
            ListOffsetsPartitionResponse::default().with_offset(if latest { end } else { -1 });
        let mut topic = ListOffsetsTopicResponse::default().with_partitions(vec![row]);
        topic.name.0 = StrBytes::from_static_str(TOPIC);
        end += 5;
        let response = ListOffsetsResponse::default().with_topics(vec![topic]);
        respond(header, &response)
    })
}

#[tokio::test]
async fn records_appended_during_a_timestamp_lookup_are_not_skipped() {
    let cluster = FakeCluster::start(1).await;
    cluster.model.lock().handler = Some(busy_log(100));
    let config = ConsumerConfig::new(ClientConfig::new(cluster.bootstrap()));
    let mut consumer = Consumer::new(config).unwrap();
    let partition = TopicPartition::new(TOPIC, 0);
    consumer.assign([partition.clone()]).await;
    let now = OffsetSpec::Timestamp(1_700_000_000_000);
    consumer.seek_to(&partition, now).unwrap();
    let polled = consumer.poll(Duration::from_secs(10)).await.unwrap();
    assert_eq!(polled.records[0].offset, 100);
    consumer.close(Duration::from_secs(5)).await;
}

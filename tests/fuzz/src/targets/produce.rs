//! Compares the hand-written Produce request decoder with the generated one.

use bytes::BytesMut;

use ottla_wire::{
    Api, ProduceRequest, TopicKey, decode_request, messages::ProduceRequest as Generated,
};

use crate::allocations::within;

/// Runs one input. The first byte selects the Produce version; the rest is the request body.
pub fn run(input: &[u8]) {
    let Some((&version, body)) = input.split_first() else {
        return;
    };
    let versions = Api::Produce.versions();
    let version = versions.min + i16::from(version) % (versions.max - versions.min + 1);
    let copy = BytesMut::from(body);
    // A partition takes at least 5 bytes on the wire and 48 in memory; a topic takes 2 and 80.
    let decoded = within(64 * body.len() + 8 * 1024, || {
        ProduceRequest::decode(copy, version)
    });
    let Ok(ours) = decoded else { return };
    let bytes = bytes::Bytes::copy_from_slice(body);
    let Ok(generated) = decode_request::<Generated>(version, bytes) else {
        return; // The generated decoder is stricter than ours, for example about null arrays.
    };
    assert_eq!(ours.acks, generated.acks);
    assert_eq!(ours.timeout_ms, generated.timeout_ms);
    assert_eq!(
        ours.transactional_id,
        generated.transactional_id.map(|id| id.0)
    );
    assert_eq!(ours.topics.len(), generated.topic_data.len());
    for (ours, generated) in ours.topics.iter().zip(&generated.topic_data) {
        match &ours.topic {
            TopicKey::Name(name) => assert_eq!(name, &generated.name.0),
            TopicKey::Id(id) => assert_eq!(id, &generated.topic_id),
        }
        assert_eq!(ours.partitions.len(), generated.partition_data.len());
        for (ours, generated) in ours.partitions.iter().zip(&generated.partition_data) {
            assert_eq!(ours.index, generated.index);
            assert_eq!(ours.records.as_deref(), generated.records.as_deref());
        }
    }
}

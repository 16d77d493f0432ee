//! The Produce request, encoded as a list of chunks so that record bytes are never copied.

use bytes::{BufMut, Bytes};

use crate::{
    client::{ClientCodecError, RequestFrame, begin_request},
    messages,
    produce::TopicKey,
    string::StrBytes,
};

/// A Produce request (versions 3 to 13) that the client is about to send.
#[derive(Clone, Debug)]
pub struct ProduceRequestData {
    /// The producer's `transactional.id`, or `None` for a non-transactional producer.
    pub transactional_id: Option<StrBytes>,
    /// The required acknowledgements: 0 (none), 1 (leader) or -1 (all in-sync replicas).
    pub acks: i16,
    /// Maximum time in milliseconds that the leader waits for replication.
    pub timeout_ms: i32,
    pub topics: Vec<ProduceTopicData>,
}

/// The batches for one topic in a Produce request that a client sends.
#[derive(Clone, Debug)]
pub struct ProduceTopicData {
    /// The topic name (up to version 12) or topic id (version 13+).
    pub topic: TopicKey,
    /// Pairs of partition index and encoded record batch.
    pub partitions: Vec<(i32, Bytes)>,
}

impl ProduceRequestData {
    /// Encodes the Produce request without copying large batches.
    ///
    /// # Errors
    /// Fails if `version` needs topic ids but names were given (or the reverse), or if the request
    /// exceeds the maximum frame size.
    pub fn encode(&self, version: i16, client_id: &str) -> Result<RequestFrame, ClientCodecError> {
        let mut out = begin_request::<messages::ProduceRequest>(version, client_id);
        out.string(self.transactional_id.as_deref());
        out.buf.put_i16(self.acks);
        out.buf.put_i32(self.timeout_ms);
        out.length(Some(self.topics.len()));
        for topic in &self.topics {
            if matches!(topic.topic, TopicKey::Id(_)) != (version >= 13) {
                let message = "Produce uses topic names up to version 12 and topic ids from 13";
                return Err(ClientCodecError::Encode(message.to_owned()));
            }
            topic.topic.write(&mut out);
            out.length(Some(topic.partitions.len()));
            for (index, records) in &topic.partitions {
                out.buf.put_i32(*index);
                out.bytes(records);
                out.tag_count(0);
            }
            out.tag_count(0);
        }
        out.tag_count(0);
        RequestFrame::finish(out)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use uuid::Uuid;

    use super::*;
    use crate::{Api, Frame, ProduceRequest, codec::INLINE_BYTES_MAX, next_frame, take_header};

    fn data(topic: TopicKey) -> ProduceRequestData {
        let large = Bytes::from(vec![7u8; INLINE_BYTES_MAX + 1]);
        ProduceRequestData {
            transactional_id: None,
            acks: -1,
            timeout_ms: 1500,
            topics: vec![
                ProduceTopicData {
                    topic: topic.clone(),
                    partitions: vec![(3, Bytes::from_static(b"small")), (4, large.clone())],
                },
                ProduceTopicData {
                    topic,
                    partitions: vec![(0, large)],
                },
            ],
        }
    }

    #[test]
    fn every_version_round_trips_through_the_servers_decoder() {
        for version in 3..=13 {
            let topic = if version >= 13 {
                TopicKey::Id(Uuid::from_u128(5))
            } else {
                TopicKey::Name("orders".to_owned().into())
            };
            let data = data(topic);
            let frame = data.encode(version, "me").unwrap();
            let mut bytes = BytesMut::from(&frame.into_chunks().concat()[..]);
            let Ok(Frame::Whole(mut whole)) = next_frame(&mut bytes, 1 << 20) else {
                panic!("not a whole frame")
            };
            assert!(bytes.is_empty());
            let header = take_header(&mut whole).unwrap();
            assert_eq!((header.api, header.version), (Api::Produce, version));
            let decoded = ProduceRequest::decode(whole, version).unwrap();
            assert_eq!((decoded.acks, decoded.timeout_ms), (-1, 1500));
            assert_eq!(decoded.topics.len(), 2);
            for (sent, got) in data.topics.iter().zip(&decoded.topics) {
                assert_eq!(sent.topic, got.topic);
                for ((index, records), partition) in sent.partitions.iter().zip(&got.partitions) {
                    assert_eq!(*index, partition.index);
                    assert_eq!(partition.records.as_deref(), Some(&records[..]));
                }
            }
        }
    }

    #[test]
    fn large_records_are_not_copied() {
        let data = data(TopicKey::Name("t".to_owned().into()));
        let large = data
            .topics
            .last()
            .unwrap()
            .partitions
            .first()
            .unwrap()
            .1
            .clone();
        let chunks = data.encode(12, "me").unwrap().into_chunks();
        let shared = chunks
            .iter()
            .filter(|chunk| chunk.as_ptr() == large.as_ptr());
        assert_eq!(shared.count(), 2);
    }

    #[test]
    fn a_topic_name_is_rejected_in_version_13() {
        let data = data(TopicKey::Name("t".to_owned().into()));
        assert!(data.encode(13, "me").is_err());
    }
}

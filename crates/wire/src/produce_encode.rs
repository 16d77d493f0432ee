//! The Produce request, encoded as a list of chunks so that record bytes are never copied.

use bytes::{BufMut, Bytes};
use kafka_protocol::messages;

use crate::{
    client::{ClientCodecError, RequestFrame, begin_request},
    produce::TopicKey,
};

/// A Produce request of versions 3 to 13, from the client's side.
#[derive(Clone, Debug)]
pub struct ProduceRequestData {
    /// 0, 1 or -1.
    pub acks: i16,
    /// How long the leader may wait for its followers.
    pub timeout_ms: i32,
    /// The topics: names up to version 12, ids from 13.
    pub topics: Vec<ProduceTopicData>,
}

/// One topic of a Produce request.
#[derive(Clone, Debug)]
pub struct ProduceTopicData {
    /// Which one.
    pub topic: TopicKey,
    /// Its partitions and their batches.
    pub partitions: Vec<(i32, Bytes)>,
}

impl ProduceRequestData {
    /// Encodes the request in a version whose way of naming topics is the one used.
    ///
    /// # Errors
    /// A topic is named in the other way, or the request does not fit a frame.
    pub fn encode(&self, version: i16, client_id: &str) -> Result<RequestFrame, ClientCodecError> {
        let mut out = begin_request::<messages::ProduceRequest>(version, client_id);
        out.string(None); // The request has no transactional id.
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
            let back = ProduceRequest::decode(whole, version).unwrap();
            assert_eq!((back.acks, back.timeout_ms), (-1, 1500));
            assert_eq!(back.topics.len(), 2);
            for (sent, got) in data.topics.iter().zip(&back.topics) {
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
    fn a_topic_named_in_the_wrong_way_is_refused() {
        let data = data(TopicKey::Name("t".to_owned().into()));
        assert!(data.encode(13, "me").is_err());
    }
}

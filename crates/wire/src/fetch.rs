//! The Fetch response, encoded by hand as a list of chunks so that record bytes are never copied.
//!
//! `F` is whatever stands for a range of a file: this crate does not know what a log is.

use bytes::{BufMut, Bytes};
use kafka_protocol::protocol::StrBytes;

use crate::{
    api::Api,
    codec::{Chunk, Writer},
    error_code::ErrorCode,
    produce::TopicKey,
    response::{EncodeError, begin_response},
};

/// A Fetch response of versions 4 to 18.
#[derive(Debug)]
pub struct FetchResponse<F> {
    /// How long the client should pause.
    pub throttle_time_ms: i32,
    /// Of the whole request, from version 7: session errors.
    pub error_code: ErrorCode,
    /// The fetch session; 0 for none.
    pub session_id: i32,
    /// Topics in the order of the request.
    pub topics: Vec<FetchTopicResponse<F>>,
    /// Addresses of the leaders named below, from version 16 (KIP-951).
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// One topic of a Fetch response.
#[derive(Debug)]
pub struct FetchTopicResponse<F> {
    /// Name up to version 12, id from 13.
    pub topic: TopicKey,
    /// Its partitions.
    pub partitions: Vec<FetchPartitionResponse<F>>,
}

/// One partition of a Fetch response.
#[derive(Debug)]
pub struct FetchPartitionResponse<F> {
    /// The partition.
    pub partition_index: i32,
    /// What went wrong, if anything.
    pub error_code: ErrorCode,
    /// -1 on errors.
    pub high_watermark: i64,
    /// -1 on errors.
    pub last_stable_offset: i64,
    /// -1 on errors.
    pub log_start_offset: i64,
    /// Largest common epoch and where it ends, from version 12 (KIP-320).
    pub diverging_epoch: Option<EpochEnd>,
    /// Who leads now, from version 12, with errors about leadership.
    pub current_leader: Option<CurrentLeader>,
    /// Aborted transactions (producer id, first offset); `None` for read_uncommitted.
    pub aborted_transactions: Option<Vec<(i64, i64)>>,
    /// Where to read instead; -1 for here. From version 11.
    pub preferred_read_replica: i32,
    /// The records.
    pub records: Records<F>,
}

/// The end of an epoch in the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: i32,
    /// The first offset after it.
    pub end_offset: i64,
}

/// A partition's leader as the answering broker knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// The broker; -1 if there is none.
    pub leader_id: i32,
    /// Its epoch.
    pub leader_epoch: i32,
}

/// A broker's address on the listener of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEndpoint {
    /// The broker.
    pub node_id: i32,
    /// Host.
    pub host: StrBytes,
    /// Port.
    pub port: i32,
    /// Rack.
    pub rack: Option<StrBytes>,
}

/// Where a partition's records are.
#[derive(Debug)]
pub enum Records<F> {
    /// There are none.
    Empty,
    /// In memory.
    Memory(Bytes),
    /// In a file.
    File {
        /// The range.
        slice: F,
        /// Its length.
        bytes: usize,
    },
}

impl<F> Records<F> {
    /// How long they are.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Records::Empty => 0,
            Records::Memory(bytes) => bytes.len(),
            Records::File { bytes, .. } => *bytes,
        }
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<F> FetchResponse<F> {
    /// Encodes the response as a whole frame.
    pub fn encode(self, version: i16, correlation_id: i32) -> Result<Vec<Chunk<F>>, EncodeError> {
        let partitions: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        let mut out = begin_response(64 + partitions * 80, Api::Fetch, version, correlation_id);
        out.tail.reserve_exact(2 * partitions.min(512) + 1);
        out.buf.put_i32(self.throttle_time_ms);
        if version >= 7 {
            out.buf.put_i16(self.error_code.code());
            out.buf.put_i32(self.session_id);
        }
        out.length(Some(self.topics.len()));
        for topic in self.topics {
            topic.topic.write(&mut out);
            out.length(Some(topic.partitions.len()));
            for partition in topic.partitions {
                partition.write(&mut out, version);
            }
            out.tag_count(0);
        }
        let has_endpoints = version >= 16 && !self.node_endpoints.is_empty();
        out.tag_count(has_endpoints.into());
        if has_endpoints {
            out.tag(0, |out| write_endpoints(out, &self.node_endpoints));
        }
        let (head, mut chunks) = out.finish()?;
        chunks.insert(0, Chunk::Bytes(head.freeze()));
        Ok(chunks)
    }
}

impl<F> FetchPartitionResponse<F> {
    fn write(self, out: &mut Writer<F>, version: i16) {
        out.buf.put_i32(self.partition_index);
        out.buf.put_i16(self.error_code.code());
        out.buf.put_i64(self.high_watermark);
        out.buf.put_i64(self.last_stable_offset);
        if version >= 5 {
            out.buf.put_i64(self.log_start_offset);
        }
        out.length(self.aborted_transactions.as_ref().map(Vec::len));
        for (producer_id, first_offset) in self.aborted_transactions.unwrap_or_default() {
            out.buf.put_i64(producer_id);
            out.buf.put_i64(first_offset);
            out.tag_count(0);
        }
        if version >= 11 {
            out.buf.put_i32(self.preferred_read_replica);
        }
        match self.records {
            Records::Empty => out.length(Some(0)),
            Records::Memory(bytes) => out.bytes(&bytes),
            Records::File { slice, bytes } => out.chunk(bytes, Chunk::File { slice, bytes }),
        }
        let (diverging, leader) = (self.diverging_epoch, self.current_leader);
        out.tag_count(usize::from(diverging.is_some()) + usize::from(leader.is_some()));
        if let Some(diverging) = diverging {
            out.tag(0, |out| {
                out.buf.put_i32(diverging.epoch);
                out.buf.put_i64(diverging.end_offset);
                out.tag_count(0);
            });
        }
        if let Some(leader) = leader {
            out.tag(1, |out| {
                out.buf.put_i32(leader.leader_id);
                out.buf.put_i32(leader.leader_epoch);
                out.tag_count(0);
            });
        }
    }
}

fn write_endpoints<F>(out: &mut Writer<F>, endpoints: &[NodeEndpoint]) {
    out.length(Some(endpoints.len()));
    for endpoint in endpoints {
        out.buf.put_i32(endpoint.node_id);
        out.string(Some(&endpoint.host));
        out.buf.put_i32(endpoint.port);
        out.string(endpoint.rack.as_deref());
        out.tag_count(0);
    }
}

//! A zero-copy encoder for the Fetch response, which produces a list of chunks.
//!
//! The type parameter `F` is the caller's handle to a range of a log segment file.

use bytes::{BufMut, Bytes};

use crate::{
    api::Api,
    codec::{Chunk, Writer},
    error_code::ErrorCode,
    produce::TopicKey,
    response::{EncodeError, begin_response},
    string::StrBytes,
};

/// A Fetch response of versions 4 to 18.
#[derive(Debug)]
pub struct FetchResponse<F> {
    /// Time in milliseconds that the client should back off because of a quota violation.
    pub throttle_time_ms: i32,
    /// The top-level error, such as a fetch session error (version 7+).
    pub error_code: ErrorCode,
    /// The fetch session id (KIP-227), or 0 if there is no session.
    pub session_id: i32,
    /// Per-topic fetch results, in request order.
    pub topics: Vec<FetchTopicResponse<F>>,
    /// Addresses of the brokers referenced by `current_leader` fields (version 16+, KIP-951).
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The results for the partitions of one topic in a Fetch response.
#[derive(Debug)]
pub struct FetchTopicResponse<F> {
    /// The topic name (up to version 12) or topic id (version 13+).
    pub topic: TopicKey,
    pub partitions: Vec<FetchPartitionResponse<F>>,
}

/// The records and offsets of one partition in a Fetch response, or its error.
#[derive(Debug)]
pub struct FetchPartitionResponse<F> {
    pub partition_index: i32,
    pub error_code: ErrorCode,
    /// The partition's high watermark, or -1 on error.
    pub high_watermark: i64,
    /// The partition's last stable offset, or -1 on error.
    pub last_stable_offset: i64,
    /// The partition's log start offset, or -1 on error.
    pub log_start_offset: i64,
    /// Set when the fetcher's log diverges: the last common leader epoch and its end offset
    /// (version 12+).
    pub diverging_epoch: Option<EpochEnd>,
    /// The partition's current leader, sent with leadership errors (version 12+, KIP-951).
    pub current_leader: Option<CurrentLeader>,
    /// Aborted transactions (producer id, first offset); `None` for read_uncommitted.
    pub aborted_transactions: Option<Vec<(i64, i64)>>,
    /// The broker that the consumer should fetch from next, or -1 to stay with the responding
    /// broker (version 11+, KIP-392).
    pub preferred_read_replica: i32,
    pub records: Records<F>,
}

/// The point at which a fetcher's log diverges from the leader's, and to which it must truncate
/// (KIP-595).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The last leader epoch that the fetcher and the leader have in common.
    pub epoch: i32,
    /// The first offset after the leader epoch's last record.
    pub end_offset: i64,
}

/// A partition's leader according to the responding broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// The leader's broker id, or -1 if the partition has no leader.
    pub leader_id: i32,
    pub leader_epoch: i32,
}

/// A broker's advertised address on the listener that received the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEndpoint {
    pub node_id: i32,
    pub host: StrBytes,
    pub port: i32,
    pub rack: Option<StrBytes>,
}

/// The record batches of one partition in a response: none, bytes in memory, or a range of a
/// segment file. `F` is the caller's handle to such a range, and `bytes` is its length.
#[derive(Debug)]
pub enum Records<F> {
    Empty,
    Memory(Bytes),
    File { slice: F, bytes: usize },
}

impl<F> Records<F> {
    pub fn len(&self) -> usize {
        match self {
            Records::Empty => 0,
            Records::Memory(bytes) => bytes.len(),
            Records::File { bytes, .. } => *bytes,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn write(self, out: &mut Writer<F>) {
        match self {
            Records::Empty => out.length(Some(0)),
            Records::Memory(bytes) => out.bytes(&bytes),
            Records::File { slice, bytes } => out.chunk(bytes, Chunk::File { slice, bytes }),
        }
    }
}

impl<F> FetchResponse<F> {
    /// Encodes the Fetch response, including its length prefix and header.
    ///
    /// # Errors
    /// The response is too large for a frame, or a value overflows its length prefix.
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
        self.records.write(out);
        let diverging = self.diverging_epoch;
        let leader = self.current_leader;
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

pub(crate) fn write_endpoints<F>(out: &mut Writer<F>, endpoints: &[NodeEndpoint]) {
    out.length(Some(endpoints.len()));
    for endpoint in endpoints {
        out.buf.put_i32(endpoint.node_id);
        out.string(Some(&endpoint.host));
        out.buf.put_i32(endpoint.port);
        out.string(endpoint.rack.as_deref());
        out.tag_count(0);
    }
}

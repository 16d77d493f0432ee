//! A zero-copy encoder for the ShareFetch response (KIP-932). It works like the Fetch encoder.

use bytes::BufMut;
use uuid::Uuid;

use crate::{
    api::Api,
    codec::{Chunk, Writer},
    error_code::ErrorCode,
    fetch::{CurrentLeader, NodeEndpoint, Records, write_endpoints},
    messages::share_fetch_response::AcquiredRecords,
    response::{EncodeError, begin_response},
};

/// An error code with its message, or `None` on success.
pub type ShareFailure = Option<(ErrorCode, String)>;

/// A ShareFetch response of version 1 or 2. `F` is the caller's handle to a file range.
#[derive(Debug)]
pub struct ShareFetchResponse<F> {
    pub error: ShareFailure,
    /// How long the acquired records are locked.
    pub acquisition_lock_timeout_ms: i32,
    /// The partitions to include in the response, by topic id.
    pub topics: Vec<(Uuid, Vec<SharePartitionResponse<F>>)>,
    /// Addresses of the brokers referenced by `current_leader` fields.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The records that a member acquired in one partition, and the errors of its fetch and its
/// acknowledgements.
#[derive(Debug)]
pub struct SharePartitionResponse<F> {
    pub partition_index: i32,
    pub fetch_error: ShareFailure,
    pub acknowledge_error: ShareFailure,
    /// The partition's leader after a leadership error; otherwise zeros, as in Kafka.
    pub current_leader: CurrentLeader,
    /// Whole record batches.
    pub records: Records<F>,
    /// The offsets among the records that are locked for the member.
    pub acquired: Vec<AcquiredRecords>,
}

impl<F> ShareFetchResponse<F> {
    /// Encodes the response, including its length prefix and header.
    ///
    /// # Errors
    /// The response is too large for a frame, or a value overflows its length prefix.
    pub fn encode(
        self,
        version: i16,
        correlation_id: i32,
        throttle_time_ms: i32,
    ) -> Result<Vec<Chunk<F>>, EncodeError> {
        let mut out = begin_response(256, Api::ShareFetch, version, correlation_id);
        out.buf.put_i32(throttle_time_ms);
        write_error(&mut out, self.error);
        out.buf.put_i32(self.acquisition_lock_timeout_ms);
        out.length(Some(self.topics.len()));
        for (topic_id, partitions) in self.topics {
            out.buf.put_slice(topic_id.as_bytes());
            out.length(Some(partitions.len()));
            for partition in partitions {
                partition.write(&mut out);
            }
            out.tag_count(0);
        }
        write_endpoints(&mut out, &self.node_endpoints);
        out.tag_count(0);
        let (head, mut chunks) = out.finish()?;
        chunks.insert(0, Chunk::Bytes(head.freeze()));
        Ok(chunks)
    }
}

impl<F> SharePartitionResponse<F> {
    /// Creates a partition response with no records and no error.
    pub fn new(partition_index: i32) -> SharePartitionResponse<F> {
        SharePartitionResponse {
            partition_index,
            fetch_error: None,
            acknowledge_error: None,
            current_leader: CurrentLeader {
                leader_id: 0,
                leader_epoch: 0,
            },
            records: Records::Empty,
            acquired: Vec::new(),
        }
    }

    fn write(self, out: &mut Writer<F>) {
        out.buf.put_i32(self.partition_index);
        write_error(out, self.fetch_error);
        write_error(out, self.acknowledge_error);
        out.buf.put_i32(self.current_leader.leader_id);
        out.buf.put_i32(self.current_leader.leader_epoch);
        out.tag_count(0);
        self.records.write(out);
        out.length(Some(self.acquired.len()));
        for acquired in self.acquired {
            out.buf.put_i64(acquired.first_offset);
            out.buf.put_i64(acquired.last_offset);
            out.buf.put_i16(acquired.delivery_count);
            out.tag_count(0);
        }
        out.tag_count(0);
    }
}

fn write_error<F>(out: &mut Writer<F>, error: ShareFailure) {
    let (code, message) = error.unzip();
    out.buf.put_i16(code.map_or(0, ErrorCode::code));
    out.string(message.as_deref());
}

//! The timers and messages of producers and consumers.

use ottla_broker::{FetchError, ProduceError, Produced};
use ottla_invariants::BatchFacts;
use ottla_types::PartitionId;

/// A client timer, or a message between a client and a broker.
pub(crate) enum ClientMessage {
    /// A producer's timer fires.
    Wake {
        client: usize,
    },
    /// A produce request arrives at a broker.
    Produce {
        node: usize,
        client: usize,
        connection: u64,
        token: u64,
        batch: Vec<u8>,
        id: PartitionId,
        all: bool,
    },
    Produced {
        node: usize,
        client: usize,
        token: u64,
        result: Result<Produced, ProduceError>,
    },
    Read {
        client: usize,
    },
    Fetch {
        node: usize,
        client: usize,
        token: u64,
    },
    Fetched {
        node: usize,
        client: usize,
        token: u64,
        result: Result<Fetched, FetchError>,
    },
    /// A client requests the partition's latest offset (ListOffsets).
    ListOffsets {
        id: PartitionId,
    },
}

/// A fetch response as seen by a simulated consumer.
pub(crate) struct Fetched {
    /// Whether all batches parse and pass their CRC check.
    pub(crate) is_valid: bool,
    pub(crate) batches: Vec<BatchFacts>,
    pub(crate) high_watermark: i64,
    pub(crate) log_start: i64,
    pub(crate) diverging: bool,
}

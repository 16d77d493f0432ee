//! The state of the producers and consumers, and of the topic that they use.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use futures::future::BoxFuture;

use ottla_broker::{DeleteRecordsError, ProduceError, Produced};
use ottla_types::{Offset, PartitionId};

use super::keys::Keys;
use crate::{
    mix::Feature,
    models::{
        journal::{Journal, Operation},
        promises::Promises,
    },
    params::{Micros, Params},
};

/// State of all simulated producers and consumers.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) producers: Vec<Producer>,
    pub(crate) readers: Vec<Reader>,
    pub(crate) promises: Promises,
    pub(crate) journal: Journal,
    pub(crate) keys: Option<Keys>,
    /// Broken client connections. Further requests on them are dropped.
    pub(crate) broken: BTreeMap<u64, bool>,
    pub(crate) known: BTreeMap<PartitionId, CachedLeader>,
    pub(crate) producer_ids: ProducerIds,
    /// The acknowledged first batch of each producer, in runs with late retries.
    pub(crate) first_batches: BTreeMap<PartitionId, Vec<Vec<u8>>>,
    /// Set at the end of a run: clients finish pending requests but start no new writes.
    pub(crate) stopping: bool,
}

impl Clients {
    /// Creates an empty set of clients. With the feature `history`, their operations are recorded
    /// for the history verifier, which is slow.
    pub(crate) fn new(params: &Params) -> Clients {
        Clients {
            keys: Keys::new(params),
            journal: if params.mix.has(Feature::History) {
                Journal::begin()
            } else {
                Journal::default()
            },
            ..Clients::default()
        }
    }
}

/// A batch without a producer id, which is sent only once.
#[derive(Clone, Copy)]
pub(crate) struct PlainBatch {
    pub(crate) id: PartitionId,
    pub(crate) crc: u32,
}

/// A client request that a broker has not responded to yet.
pub(crate) enum PendingRequest {
    Produce {
        client: usize,
        token: u64,
        pending: BoxFuture<'static, Vec<Result<Produced, ProduceError>>>,
    },
    PlainProduce {
        batch: PlainBatch,
        pending: BoxFuture<'static, Vec<Result<Produced, ProduceError>>>,
    },
    End {
        id: PartitionId,
        operation: Option<Operation>,
        before: i64,
        pending: BoxFuture<'static, Option<Offset>>,
    },
    Delete {
        id: PartitionId,
        pending: BoxFuture<'static, Result<Offset, DeleteRecordsError>>,
    },
}

impl PendingRequest {
    /// Returns whether this is a ListOffsets request for `partition`.
    pub(crate) fn lists_offsets_of(&self, partition: PartitionId) -> bool {
        matches!(self, PendingRequest::End { id, .. } if *id == partition)
    }
}

/// A partition's leader according to the clients' metadata cache.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CachedLeader {
    pub(crate) leader: Option<usize>,
    pub(crate) epoch: i32,
}

/// A batch in the producer's in-flight window.
pub(crate) struct Batch {
    pub(crate) sequence: i32,
    pub(crate) count: i64,
    pub(crate) operation: Option<Operation>,
    pub(crate) bytes: Vec<u8>,
    pub(crate) created_at: Micros,
    /// Request token and send time of the current attempt.
    pub(crate) sent: Option<(u64, Micros)>,
    pub(crate) retry_at: Micros,
    /// Whether the batch is acknowledged. It stays in the in-flight window until all earlier
    /// batches are too.
    pub(crate) acked: bool,
}

/// A producer that writes to one partition.
pub(crate) struct Producer {
    pub(crate) id: PartitionId,
    pub(crate) producer_id: i64,
    pub(crate) next_sequence: i32,
    pub(crate) in_flight: VecDeque<Batch>,
    pub(crate) connection: Option<(usize, u64)>,
    /// Arrival time of the last request sent on the connection, used to keep requests in order.
    pub(crate) last_arrival: Micros,
    /// Whether the producer uses acks=all instead of acks=1.
    pub(crate) all: bool,
}

impl Producer {
    pub(crate) fn new(id: PartitionId, producer_id: i64, all: bool) -> Producer {
        Producer {
            id,
            producer_id,
            next_sequence: 0,
            in_flight: VecDeque::new(),
            connection: None,
            last_arrival: 0,
            all,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }
}

/// The unused part of the current producer id block, and all ids issued so far.
#[derive(Default)]
pub(crate) struct ProducerIds {
    pub(crate) block: std::ops::Range<i64>,
    pub(crate) given: BTreeSet<i64>,
}

/// A consumer of one partition.
pub(crate) struct Reader {
    pub(crate) id: PartitionId,
    pub(crate) position: i64,
    pub(crate) last_epoch: Option<i32>,
    pub(crate) in_flight: Option<(u64, Micros)>,
    pub(crate) operation: Option<Operation>,
}

impl Reader {
    pub(crate) fn new(id: PartitionId) -> Reader {
        Reader {
            id,
            position: 0,
            last_epoch: None,
            in_flight: None,
            operation: None,
        }
    }

    /// Rewinds the consumer to at most `end` after data loss, and abandons its pending fetch.
    pub(crate) fn fall_back_to(&mut self, end: i64) {
        *self = Reader {
            position: self.position.min(end),
            ..Reader::new(self.id)
        };
    }
}

/// Lifecycle state of the clients' topic.
#[derive(Default)]
pub(crate) struct Topics {
    /// Number of times the topic has been created.
    pub(crate) created: u64,
    /// When to recreate the deleted topic; `None` while it exists.
    pub(crate) next: Option<Micros>,
    /// Whether this or another topic is deleted, and an operator is about to undelete it.
    pub(crate) is_undeleting: bool,
    /// Whether the controllers have forgotten the topic, and an operator is about to import it.
    pub(crate) is_importing: bool,
}

pub(crate) const TOPIC: &str = "t";

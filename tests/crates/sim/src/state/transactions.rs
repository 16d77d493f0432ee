//! The state of the transactional clients, and of the share group that reads their output.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, mpsc},
};

use futures::{FutureExt as _, channel::oneshot, future::BoxFuture};

use ottla_broker::{BrokerHandle, Isolation};
use ottla_coordinator_runtime::{
    TopicSpec,
    share::{
        DeadLetterTopic, OffsetReset, PeerReply, PeerRequest, ShareConfig, ShareHandle, ShareHost,
        ShareRules,
    },
};
use ottla_metadata::Image;
use ottla_types::{BrokerId, PartitionId};

use crate::{
    models::ledger::{Ledger, partition::PartitionHistory},
    params::Micros,
};

/// The topic to which the transactions write.
pub const OUTPUT_TOPIC: &str = "x";
pub(crate) const DEAD_LETTER_TOPIC: &str = "dead";
pub(crate) const LOCK_MS: u64 = 1_000;
pub(crate) const DELIVERY_LIMIT: u8 = 3;

pub(crate) type RecordId = (PartitionId, i64);

/// What the share group's members know about its records.
#[derive(Default)]
pub(crate) struct ShareQueue {
    /// The earliest expiry of each unacknowledged lock, by the leader epoch that granted it.
    pub(crate) locks: BTreeMap<(RecordId, i32), Micros>,
    /// The arrival time of the last acknowledgement of each record.
    pub(crate) acknowledged: BTreeMap<RecordId, Micros>,
    /// The records that a member has tried to accept.
    pub(crate) processed: BTreeSet<RecordId>,
    /// The time at which each record's acceptance succeeded.
    pub(crate) accepted: BTreeMap<RecordId, Micros>,
    /// The records with a committed copy in the dead-letter topic.
    pub(crate) dead_letters: BTreeSet<RecordId>,
    /// The highest log start offset of any replica.
    pub(crate) log_starts: BTreeMap<PartitionId, i64>,
    pub(crate) draining_since: Option<Micros>,
}

pub(crate) enum Work {
    Task(BoxFuture<'static, ()>),
    Call(BrokerId, PeerRequest, oneshot::Sender<Option<PeerReply>>),
}

struct Host(mpsc::Sender<Work>);

impl ShareHost for Host {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        drop(self.0.send(Work::Task(task)));
    }

    fn call(&self, broker: BrokerId, request: PeerRequest) -> BoxFuture<'_, Option<PeerReply>> {
        let (sender, reply) = oneshot::channel();
        drop(self.0.send(Work::Call(broker, request, sender)));
        reply.map(Result::unwrap_or_default).boxed()
    }
}

/// The share groups of one broker process.
pub(crate) struct SimShares {
    pub(crate) handle: ShareHandle,
    pub(crate) work: mpsc::Receiver<Work>,
}

impl SimShares {
    pub(crate) fn new(broker: BrokerHandle, offsets_topic: TopicSpec) -> SimShares {
        let (sender, work) = mpsc::channel();
        SimShares {
            handle: ShareHandle::new(
                broker,
                Arc::new(Host(sender)),
                offsets_topic,
                10,
                Box::new(config),
            ),
            work,
        }
    }
}

fn config(_: &Image, _group_id: &str) -> ShareConfig {
    ShareConfig {
        rules: ShareRules {
            lock_duration_ms: LOCK_MS,
            delivery_limit: DELIVERY_LIMIT,
            record_locks_max: 100,
            renew_enabled: true,
            has_dead_letter_topic: true,
        },
        isolation: Isolation::ReadCommitted,
        offset_reset: OffsetReset::Earliest,
        dead_letter_topic: Box::new(|_, _| {
            Ok(Some(DeadLetterTopic {
                name: DEAD_LETTER_TOPIC.to_owned(),
                copies_record: true,
                creation: None,
            }))
        }),
    }
}

/// Client-side and checker state for transactions.
#[derive(Default)]
pub(crate) struct Transactions {
    pub(crate) output: Vec<PartitionId>,
    /// The partitions of `__transaction_state`.
    pub(crate) state: Vec<PartitionId>,
    pub(crate) ledger: Ledger,
    pub(crate) queue: ShareQueue,
    /// The offset up to which each partition's committed batches are in the ledger.
    pub(crate) folded: BTreeMap<PartitionId, i64>,
    /// Number of producer processes that have not exited.
    pub(crate) running: usize,
    /// The time since which only open transactions have kept the run from ending.
    pub(crate) draining_since: Option<Micros>,
}

impl Transactions {
    /// Returns a partition's history, if the ledger has all its batches below `end`.
    pub(crate) fn history(&self, id: PartitionId, end: i64) -> Option<&PartitionHistory> {
        self.ledger
            .partitions
            .get(&id)
            .filter(|_| self.folded.get(&id) >= Some(&end))
    }
}

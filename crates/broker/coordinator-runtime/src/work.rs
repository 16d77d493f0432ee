//! The interface between the sans-IO runtime and its driver: events in, work out.

use std::sync::Arc;

use ottla_broker::{Acks, ProduceEntry, ProduceError, Produced};
use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, MonotonicMs, PartitionId};

use crate::{
    call::Request,
    checkpoint::{DiskJob, DiskResult},
    machine::StateMachine,
    replay_read::{ReplayRead, ReplayResult},
};

/// The id that matches an asynchronous result to the [`Work`] that started it. Ids are never
/// reused, so the runtime can ignore a result that belongs to an earlier leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The partition of the internal topic that started the work.
    pub partition: PartitionId,
    pub(crate) number: u64,
}

/// An input to the coordinator runtime: new metadata, requests, a timer, or the result of its own
/// I/O.
pub enum Event<S: StateMachine> {
    Image(Arc<Image>),
    /// The result of a [`Work::Append`].
    Appended(Ticket, Result<Produced, ProduceError>),
    /// The result of a [`Work::Confirm`]: true if the leadership was confirmed.
    Confirmed(Ticket, bool),
    /// The result of a [`Work::Send`].
    Completed(Ticket, S::Completion),
    /// The result of a [`Work::Disk`].
    Disk(DiskResult<S::Record>),
    /// The results of the latest [`Work::Read`], one per partition.
    Replayed(Vec<ReplayResult<S::Record>>),
    /// Requests arrived. The records that they write are batched together.
    Requests {
        requests: Vec<Request<S>>,
        /// The broker's image, loaded after they arrived. A client that has seen a new topic can be
        /// faster than the wake-up that leads to [`Event::Image`].
        image: Arc<Image>,
    },
    /// The runtime's wake-up time was reached.
    Time,
}

/// I/O that the runtime requests from its driver. The driver must start items in order.
pub enum Work<S: StateMachine> {
    /// Produce a batch to the local leader replica, and wait for the acks until the deadline.
    Append(Ticket, ProduceEntry, Acks, MonotonicMs),
    /// Confirm, before the deadline, that this broker still leads the partition in this epoch.
    Confirm(Ticket, LeaderEpoch, MonotonicMs),
    /// Perform an outbound request of the state machine.
    Send(Ticket, S::Outbound),
    /// Read or write a checkpoint on a thread that may block.
    Disk(DiskJob),
    /// Cancel the log read in progress, and start the given one if there is one.
    Read(Option<ReplayRead>),
    Metrics(S::Metrics),
}

//! Serves share consumers on the partition leaders (KIP-932,
//! docs/internals/coordinators.md#share-state).
//!
//! This module drives the state machines of [`ottla_coordinator::share`] with log reads, timers and
//! calls to other brokers. It uses only the broker's clock and a [`ShareHost`], so the simulator
//! runs it unchanged. Start at [`ShareHandle::exchange`].

mod dead_letter;
mod exchange;
mod group;
mod handle;
mod host;
mod messages;
mod metrics;
mod service;

pub(crate) use self::service::serve_message;
pub use self::{
    exchange::{Delivery, FetchLimits, PartitionError, PartitionOutcome, ShareRequest},
    handle::ShareHandle,
    host::{
        DeadLetterTopic, DeadLetterTopicOf, OffsetReset, PeerReply, PeerRequest, ShareConfig,
        ShareConfigOf, ShareHost,
    },
    metrics::{ShareCounters, ShareMetrics},
};
pub use ottla_coordinator::share::{
    AckBatch, AckType, AcquireLimit, Acquired, ConnectionId, SessionKey, SessionUpdate,
    SessionView, ShareError, ShareRules, ShareState,
};

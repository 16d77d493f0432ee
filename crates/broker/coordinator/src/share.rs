//! Record delivery in share groups (KIP-932, docs/internals/coordinators.md#share-state).
//!
//! A share partition is one group's view of one topic partition. The partition's leader locks its
//! records and applies acknowledgements ([`SharePartition`]), and synchronizes the result with the
//! group coordinator ([`ShareLeader`]), which stores it in `__consumer_offsets`.
//!
//! # Invariants
//! * A record has at most one live lock (guarantee `share-group-delivery`).
//! * An acknowledgement succeeds, and a record is delivered, only after a later *sync* has
//!   succeeded: a call that stores the state at the group coordinator. The sync fails for a
//!   replaced leader, and for a state from before an offset reset (guarantee
//!   `share-group-delivery`).
//! * The start offset moves past a record only when that record is accepted, rejected, at the
//!   delivery limit, aborted or no longer in the log (guarantee `share-group-delivery`).

mod api;
mod leader;
mod mirrored;
mod partition;
mod sessions;
mod state;
pub(crate) mod store;
mod window;

pub use self::{
    api::{
        AckBatch, AckType, AcquireLimit, Acquired, DeadLetterCause, DeadLetters, LogBatch,
        SessionId, ShareError, ShareRules,
    },
    leader::{ShareLeader, SyncTicket},
    mirrored::MirroredShare,
    partition::SharePartition,
    sessions::{ConnectionId, SessionKey, SessionUpdate, SessionView, ShareSessions},
    state::{ShareRecord, ShareState, StateEpoch, SyncItem, SyncResult, SyncShareState},
};

#[cfg(test)]
mod tests;

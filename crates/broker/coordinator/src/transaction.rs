//! The transaction coordinator (KIP-98, KIP-360, KIP-890) for one partition of
//! `__transaction_state`.
//!
//! `rules.rs` decides each request from the state of its transactional id. [`TxnCoordinator`]
//! persists the new state, orders responses after it, and sends the markers (`markers.rs`).
//!
//! # Invariants
//! * A response is sent only after the state that it depends on is committed (guarantee
//!   `atomic-transactions`).
//! * Markers are sent only after the decision is committed, and the next transaction starts only
//!   after all markers are committed (guarantee `atomic-transactions`).
//! * A transition is never rolled back. A failed write may still commit, so it is repeated until it
//!   succeeds or the leadership ends.

mod api;
mod committed;
mod coordinator;
mod live;
mod markers;
mod metadata;
mod record;
mod rules;

pub use ottla_types::TxnState;

pub use self::{
    api::{
        AddPartitions, Cluster, EndTxn, ImportProducer, InitProducer, Marker, MarkerResult, Route,
        TxnCompletion, TxnError, TxnOutbound, TxnReply, TxnRequest, TxnRules,
    },
    coordinator::TxnCoordinator,
    metadata::{Producer, TxnMetadata},
    record::TxnRecord,
};

#[cfg(test)]
mod tests;

//! The state that outgoing and incoming raft calls share.

use std::sync::{Arc, atomic::AtomicU64};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::freshness::{Freshness, Report};
use super::guards::Acknowledged;
use super::quorum_state::QuorumState;
use super::traffic::RaftTraffic;
use super::types::ReplicaKey;

pub(super) struct Shared {
    pub(super) state: watch::Receiver<Arc<QuorumState>>,
    pub(super) freshness: Mutex<Freshness>,
    pub(super) acknowledged: Mutex<Acknowledged>,
    pub(super) log_reversions: AtomicU64,
    pub(super) traffic: Mutex<RaftTraffic>,
}

impl Shared {
    pub(super) fn state(&self) -> Arc<QuorumState> {
        self.state.borrow().clone()
    }

    pub(super) fn report(&self) -> Report {
        let state = self.state();
        self.freshness.lock().report(&state)
    }

    pub(super) fn on_report(&self, from: ReplicaKey, report: Report) {
        let state = self.state();
        self.freshness.lock().on_report(from, report, &state);
    }
}

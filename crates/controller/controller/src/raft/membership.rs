//! Changes of the raft membership, one at a time, on the leader.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;

use super::quorum::{ProposeError, Quorum, propose_error};
use super::types::{Address, ReplicaKey};

impl Quorum {
    /// Removes a voter from the quorum, and keeps it as a learner if `retain` is set.
    pub(crate) async fn remove_voter(
        &self,
        key: ReplicaKey,
        retain: bool,
    ) -> Result<(), ProposeError> {
        self.change(ChangeMembers::RemoveVoters(BTreeSet::from([key])), retain)
            .await
    }

    /// Adds a learner, which replicates the log without voting.
    pub(crate) async fn add_learner(
        &self,
        key: ReplicaKey,
        address: Address,
    ) -> Result<(), ProposeError> {
        self.change(
            ChangeMembers::AddNodes(BTreeMap::from([(key, address)])),
            true,
        )
        .await
    }

    pub(crate) async fn remove_learner(&self, key: ReplicaKey) -> Result<(), ProposeError> {
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([key])), true)
            .await
    }

    pub(crate) async fn promote(&self, key: ReplicaKey) -> Result<(), ProposeError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([key])), true)
            .await
    }

    /// Completes a joint-consensus membership change that a crash interrupted. Changes of one voter
    /// take a single step, so only a log from level 1 holds such a configuration.
    pub(crate) async fn finish_change(&self) -> Result<(), ProposeError> {
        let Some(goal) = self.state().voters.last().cloned() else {
            return Ok(());
        };
        self.change(ChangeMembers::ReplaceAllVoters(goal), true)
            .await
    }

    async fn change(
        &self,
        change: ChangeMembers<ReplicaKey, Address>,
        retain: bool,
    ) -> Result<(), ProposeError> {
        self.raft
            .change_membership(change, retain)
            .await
            .map(|_| ())
            .map_err(propose_error)
    }
}

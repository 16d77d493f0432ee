//! Validates AddRaftVoter, RemoveRaftVoter and UnregisterController on the active controller, with
//! Kafka's errors (KIP-853). An accepted request is committed to the metadata, and `reconcile`
//! carries it out.

use std::collections::BTreeSet;

use uuid::Uuid;

use ottla_metadata::{CommandError, QuorumCommand};
use ottla_types::BrokerId;

use super::{Formation, plan::without};
use crate::raft::{Address, ReplicaKey};

impl Formation {
    /// Checks a request to change the voters against the membership and the nodes themselves. The
    /// caller must not check another request before this request is committed.
    pub(crate) async fn check_request(&self, request: &QuorumCommand) -> Result<(), CommandError> {
        match request {
            QuorumCommand::AddVoter {
                node_id,
                directory_id,
                address,
            } => self.check_addition(*node_id, *directory_id, address).await,
            QuorumCommand::RemoveVoter {
                node_id,
                directory_id,
            } => self.check_removal(*node_id, *directory_id).await,
            QuorumCommand::Unregister(node_id) => self.check_unregistration(*node_id),
            QuorumCommand::SetVoters(_) | QuorumCommand::Recover { .. } => {
                invalid("this command is for controllers only".to_owned())
            }
        }
    }

    async fn check_addition(
        &self,
        node_id: BrokerId,
        directory_id: Option<Uuid>,
        address: &Address,
    ) -> Result<(), CommandError> {
        if node_id.get() < 0 || address.host.is_empty() || address.port == 0 {
            return invalid(format!("{node_id}@{address} is not a valid voter"));
        }
        if self
            .staying_voters()
            .iter()
            .any(|key| key.node_id == node_id)
        {
            return Err(CommandError::DuplicateVoter(node_id));
        }
        let node = self.identify(node_id, address).await?;
        let own_ids = [Some(node.key.directory_id), node.log_directory_id];
        if directory_id.is_some() && !own_ids.contains(&directory_id) {
            return invalid(format!(
                "the controller at {address} has another directory id"
            ));
        }
        let state = self.quorum.state();
        let is_member = state.learners.contains(&node.key) || state.is_voter(node.key);
        if !(node.blank || node.former_member || is_member) {
            return invalid(format!(
                "the controller at {address} has metadata of another quorum: start it with an \
                 empty metadata directory, and with the current voters and itself in \
                 controller.quorum.voters"
            ));
        }
        // A configured address takes precedence, so it must lead to the same store.
        if let Some(voter) = self.peers.voters().get(&node_id)
            && let listed = voter.address()
            && !self
                .identify(node_id, &listed)
                .await
                .is_ok_and(|identity| identity.key == node.key)
        {
            return invalid(format!(
                "controller.quorum.voters of the active controller has node {node_id} at {listed}: \
                 correct it first"
            ));
        }
        Ok(())
    }

    async fn check_removal(
        &self,
        node_id: BrokerId,
        directory_id: Option<Uuid>,
    ) -> Result<(), CommandError> {
        let not_found = |reason: String| Err(CommandError::VoterNotFound(reason));
        let voters = self.quorum.state().all_voters();
        let Some(key) = voters.into_iter().find(|key| key.node_id == node_id) else {
            // Removing a node that is still being added cancels that request.
            return match self.requests().last_request(node_id) {
                Some(true) => Ok(()),
                Some(false) | None => not_found(format!("node {node_id} is not a voter")),
            };
        };
        if directory_id.is_some_and(|id| id != key.directory_id) {
            return not_found(format!("voter {node_id} has another directory id"));
        }
        let remaining = without(&self.staying_voters(), key);
        if remaining.is_empty() {
            return not_found(format!("node {node_id} is the only voter"));
        }
        self.confirm_majority(&remaining).await.or_else(|lagging| {
            invalid(format!(
                "removing voter {node_id} would leave the quorum without a majority: voters \
                 {lagging:?} are unreachable or have not caught up"
            ))
        })
    }

    fn check_unregistration(&self, node_id: BrokerId) -> Result<(), CommandError> {
        let state = self.quorum.state();
        let requests = self.requests();
        let has_node = |keys: &BTreeSet<ReplicaKey>| keys.iter().any(|key| key.node_id == node_id);
        if has_node(&state.all_voters()) || requests.added.contains_key(&node_id) {
            return invalid(format!(
                "node {node_id} is a voter: remove it from the quorum first"
            ));
        }
        let is_known = has_node(&state.learners) || requests.removed.contains(&node_id);
        if !is_known || requests.unregistered.contains(&node_id) {
            return Err(CommandError::ControllerNotRegistered(node_id));
        }
        Ok(())
    }

    /// Returns the voters whose removal has not been requested.
    fn staying_voters(&self) -> BTreeSet<ReplicaKey> {
        let mut voters = self.quorum.state().all_voters();
        let removed = self.requests().removed;
        voters.retain(|key| !removed.contains(&key.node_id));
        voters
    }
}

fn invalid<T>(reason: String) -> Result<T, CommandError> {
    Err(CommandError::InvalidRequest(reason))
}

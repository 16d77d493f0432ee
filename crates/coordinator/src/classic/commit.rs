//! Validates offset commits against group membership and tracks in-flight commits.

use ottla_mutants::{Mutant, active};
use ottla_types::PartitionIndex;

use crate::{CommitKind, CommitRequest, CommittedTopic, GroupError, Topics};

use super::{Group, GroupState, Now};

impl Group {
    /// Checks that the sender may commit offsets now (G-2). A valid plain commit also extends the
    /// member's session.
    pub(crate) fn check_commit(
        &mut self,
        now: Now,
        request: &CommitRequest,
        kind: CommitKind,
        topics: &dyn Topics,
    ) -> Result<(), GroupError> {
        if self.state == GroupState::Dead {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        if active(Mutant::RevokedKept) {
            return Ok(());
        }
        if let Some(membership) = &self.membership {
            return membership.check_commit(request, kind, topics);
        }
        if request.generation.is_none() && self.state == GroupState::Empty {
            // The commit comes from an admin tool or a consumer with manual assignment.
            return Ok(());
        }
        let anonymous = request.generation.is_none()
            && request.member_id.is_none()
            && request.group_instance_id.is_none();
        if anonymous {
            // TxnOffsetCommit names no member before version 3; only the producer epoch fences it.
            return match kind {
                CommitKind::Plain => Err(GroupError::UnknownMemberId),
                CommitKind::Transactional => Ok(()),
            };
        }
        let member_id = request.member_id.as_deref().unwrap_or_default();
        self.check_member(member_id, request.group_instance_id.as_deref())?;
        self.check_generation(request.generation)?;
        if kind == CommitKind::Transactional {
            // The record precedes the next assignment in the log, so a partition's next owner
            // finds the offset unstable (KIP-447).
            return Ok(());
        }
        if self.state == GroupState::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        if let Some(member) = self.members.get_mut(member_id) {
            member.renew_session(now.monotonic);
        }
        Ok(())
    }

    /// Records the accepted offsets of a commit as in flight.
    pub(crate) fn add_pending_offsets(&mut self, topics: &[CommittedTopic]) {
        for key in accepted(topics) {
            *self.pending_offsets.entry(key).or_default() += 1;
        }
    }

    /// Removes a commit's offsets from the in-flight set after its write succeeded or failed.
    pub(crate) fn remove_pending_offsets(&mut self, topics: &[CommittedTopic]) {
        for key in accepted(topics) {
            if let Some(count) = self.pending_offsets.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.pending_offsets.remove(&key);
                }
            }
        }
    }

    pub(crate) fn pending_offsets(&self) -> impl Iterator<Item = &(String, PartitionIndex)> {
        self.pending_offsets.keys()
    }

    pub(crate) fn has_pending_offset(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.pending_offsets
            .contains_key(&(topic.to_owned(), partition))
    }
}

/// Returns the partitions of a commit that passed validation.
pub(crate) fn accepted(
    topics: &[CommittedTopic],
) -> impl Iterator<Item = (String, PartitionIndex)> {
    topics.iter().flat_map(|topic| {
        let accepted = topic.partitions.iter().filter(|(_, result)| result.is_ok());
        accepted.map(|(partition, _)| (topic.name.clone(), *partition))
    })
}

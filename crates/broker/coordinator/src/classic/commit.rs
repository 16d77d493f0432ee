//! Validates offset commits against the group's members and generation.

use crate::{CommitKind, CommitRequest, GroupError};

use super::{ClassicGroup, ClassicState, Now};

impl ClassicGroup {
    /// Checks that the sender may commit offsets now (guarantee `one-owner-per-partition`). A valid
    /// plain commit also extends the member's session.
    pub(crate) fn check_commit(
        &mut self,
        now: Now,
        request: &CommitRequest,
        kind: CommitKind,
    ) -> Result<(), GroupError> {
        if request.generation.is_none() && self.state == ClassicState::Empty {
            // The commit comes from an admin tool or a consumer with manual assignment.
            return Ok(());
        }
        let anonymous = request.generation.is_none()
            && request.member_id.is_none()
            && request.group_instance_id.is_none();
        if anonymous {
            // TxnOffsetCommit names no member before version 3; only the producer epoch fences it.
            return match kind {
                CommitKind::Plain | CommitKind::Mirrored => Err(GroupError::UnknownMemberId),
                CommitKind::Transactional | CommitKind::Rewind => Ok(()),
            };
        }
        let member_id = request.member_id.as_deref().unwrap_or_default();
        self.check_member(member_id, request.group_instance_id.as_deref())?;
        self.check_generation(request.generation)?;
        if kind == CommitKind::Transactional {
            // Allow the commit even during a rebalance. Its record precedes the next assignment in
            // the log, so the partition's next owner sees the offset as unstable and waits
            // (KIP-447).
            return Ok(());
        }
        if self.state == ClassicState::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        if let Some(member) = self.members.get_mut(member_id) {
            member.renew_session(now.monotonic);
        }
        Ok(())
    }
}

//! The first step of a heartbeat: joining, leaving, fencing and profile changes.

use crate::{GroupError, MembershipKey, Now, RebalanceCause};

use super::{
    GroupType, JOIN_EPOCH, LEAVE_EPOCH, Member, MemberHeartbeat, Membership, Profile,
    STATIC_LEAVE_EPOCH, Subscription, memory::member_bytes, storage,
};

/// Maximum total size of one group's member profiles, which bounds the assignor's run time. Each
/// profile counts at least 1 KiB, so this allows 65,536 members.
const PROFILE_BYTES_MAX: usize = 64 << 20;

impl Membership {
    /// Adds, removes or updates the sender and renews its session. `declare` sets the profile
    /// fields that are specific to the group type. An error leaves the group unchanged.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        declare: impl FnOnce(&mut Profile),
    ) -> Result<(), GroupError> {
        if beat.epoch == JOIN_EPOCH {
            let profile = Profile {
                instance_id: beat.instance_id.clone(),
                process_id: beat.process_id.clone(),
                ..Profile::default()
            };
            return self.join(now, beat, updated(profile, beat, declare));
        }
        let member = self.member(&beat.member_id, beat.instance_id.as_deref())?;
        match beat.epoch {
            _ if member.profile.classic.is_some() => return Err(GroupError::UnknownMemberId),
            LEAVE_EPOCH => self.remove(&beat.member_id, RebalanceCause::Left),
            STATIC_LEAVE_EPOCH => self.suspend(&beat.member_id),
            _ if !self.is_current(member, beat) => return Err(GroupError::FencedMemberEpoch),
            _ => {
                let profile = updated(member.profile.clone(), beat, declare);
                if profile != member.profile {
                    self.replace(now, &beat.member_id, &beat.member_id, profile)?;
                } else if let Some(member) = self.members.get_mut(&beat.member_id) {
                    member.renew_session(now);
                }
            }
        }
        Ok(())
    }

    /// Admits a consumer or share consumer. Fails with `StalePattern` if the member's regular
    /// expression was resolved before `metadata_index`.
    pub(crate) fn subscribe(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        changes: &Subscription,
        metadata_index: u64,
    ) -> Result<(), GroupError> {
        if beat.epoch > JOIN_EPOCH
            && changes.pattern.is_none()
            && let Some(member) = self.members.get(&beat.member_id)
            && !member.profile.regex.is_empty()
            && member.matched_at < Some(metadata_index)
        {
            return Err(GroupError::StalePattern(member.profile.regex.clone()));
        }
        self.admit(now, beat, |profile| {
            profile.assignor = changes.assignor.or(profile.assignor);
            if let Some(topics) = &changes.topics {
                profile.topics.clone_from(topics);
            }
            if let Some(pattern) = &changes.pattern {
                profile.regex.clone_from(&pattern.regex);
                profile.matches.clone_from(&pattern.matches);
            }
        })?;
        if let Some(pattern) = &changes.pattern
            && let Some(member) = self.members.get_mut(&beat.member_id)
        {
            member.matched_at = Some(pattern.metadata_index);
        }
        Ok(())
    }

    /// Returns a member, unless it is unknown or another member has its instance id.
    pub(super) fn member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&Member, GroupError> {
        if let Some(instance) = instance_id
            && self
                .instances
                .get(instance)
                .ok_or(GroupError::UnknownMemberId)?
                != member_id
        {
            return Err(GroupError::FencedInstanceId);
        }
        self.members
            .get(member_id)
            .ok_or(GroupError::UnknownMemberId)
    }

    /// Returns whether the heartbeat's epoch is acceptable: it is the member's epoch, or the
    /// previous epoch of a client that only missed the response with the new one.
    fn is_current(&self, member: &Member, beat: &MemberHeartbeat) -> bool {
        let owns_nothing_else = || match &beat.owned {
            Some(owned) => owned.iter().all(|unit| member.held_since(unit).is_some()),
            None => self.header.group_type == GroupType::Share,
        };
        let is_previous =
            beat.epoch == member.holding.previous_epoch && beat.epoch < member.epoch();
        beat.epoch == member.epoch() || (is_previous && owns_nothing_else())
    }

    fn join(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        profile: Profile,
    ) -> Result<(), GroupError> {
        let member_id = &beat.member_id;
        if member_id.is_empty() || member_id.len() > storage::MEMBER_ID_BYTES_MAX {
            return Err(GroupError::InvalidRequest(
                "the member id is empty or too long",
            ));
        }
        let holder = beat
            .instance_id
            .as_ref()
            .and_then(|id| self.instances.get(id));
        let old_id = holder.unwrap_or(member_id).clone();
        match self.members.get(&old_id) {
            None if self.members.len() >= beat.settings.size_max => {
                return Err(GroupError::GroupMaxSizeReached);
            }
            Some(old) if old_id != *member_id => {
                // A classic member has no way to release its instance id. So if either member is
                // classic, the new member takes the id over.
                let is_released = old.epoch() == STATIC_LEAVE_EPOCH
                    || old.profile.classic.is_some()
                    || profile.classic.is_some();
                if !is_released || self.members.contains_key(member_id) {
                    return Err(GroupError::UnreleasedInstanceId);
                }
            }
            Some(_) | None => {}
        }
        self.replace(now, &old_id, member_id, profile)
    }

    /// Stores a member that inherits the epoch and assignment of `old_id`, if that exists.
    fn replace(
        &mut self,
        now: Now,
        old_id: &str,
        member_id: &str,
        profile: Profile,
    ) -> Result<(), GroupError> {
        let bytes = storage::charge(self.check_size(&profile)?);
        let freed = self.members.get(old_id).map_or(0, |old| old.profile_bytes);
        if self.profile_bytes - freed + bytes > PROFILE_BYTES_MAX {
            return Err(GroupError::GroupMaxSizeReached);
        }
        let old = self.members.get(old_id);
        let others = self.member_bytes - old.map_or(0, |old| member_bytes(old_id, &old.profile));
        self.check_memory(self.bytes_with(
            self.members.len() + usize::from(old.is_none()),
            others + member_bytes(member_id, &profile),
            self.target_units,
        ))?;
        let cause = old.map_or(RebalanceCause::Joined, |_| {
            RebalanceCause::SubscriptionChanged
        });
        let mut member = self.take(old_id).unwrap_or_default();
        if member.profile.assignor_input() != profile.assignor_input() {
            self.bump_epoch(cause.of([member_id]));
        }
        if old_id != member_id {
            member.holding.expect_report();
        }
        member.profile = profile;
        member.profile_bytes = bytes;
        member.holding.epoch = member.epoch().max(JOIN_EPOCH);
        member.renew_session(now);
        self.insert(member_id, member);
        Ok(())
    }

    /// Handles a static member's temporary leave. Its assignment is kept for the next member with
    /// its instance id, until the session times out.
    fn suspend(&mut self, member_id: &str) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.finish_revocation(&mut self.unit_locks);
            member.holding.epoch = STATIC_LEAVE_EPOCH;
            self.changes
                .insert(MembershipKey::Assignment(member_id.to_owned()));
        }
    }
}

fn updated(
    mut profile: Profile,
    beat: &MemberHeartbeat,
    declare: impl FnOnce(&mut Profile),
) -> Profile {
    profile.client_id.clone_from(&beat.client_id);
    profile.client_host.clone_from(&beat.client_host);
    profile.rack_id = beat.rack_id.clone().or(profile.rack_id);
    profile.session_timeout_ms = beat.settings.session_timeout_ms;
    profile.rebalance_timeout_ms = beat
        .rebalance_timeout_ms
        .unwrap_or(profile.rebalance_timeout_ms);
    declare(&mut profile);
    profile
}

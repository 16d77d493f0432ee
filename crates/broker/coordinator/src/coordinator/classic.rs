//! Routes the requests of the classic group protocol.

use crate::{
    GroupError, GroupType, HeartbeatRequest, JoinRequest, LeaveRequest, Now, Reply, ReplyToken,
    SyncRequest, Topics,
    classic::{ClassicGroup, Step, check_size},
    committed::costs,
    group::Group,
    memory::Cost,
};

use super::{Coordinator, check_group_id};

impl Coordinator {
    /// Handles a JoinGroup request. `unique` is the suffix for the member id if one has to be
    /// generated.
    pub fn join(
        &mut self,
        now: Now,
        request: &JoinRequest,
        unique: &str,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        if let Err(error) = self
            .check_join(request)
            .and_then(|()| self.admit_join(request))
        {
            self.outbox.join(token, Err(error));
            return;
        }
        let group_id = &request.group_id;
        let group = self
            .groups
            .entry(group_id.clone())
            .or_insert_with(|| Group::new(group_id, now));
        if group.membership().is_some() && !group.is_dead() {
            if !group.can_change_type() {
                return self.join_other_type(now, request, unique, topics, token);
            }
            group.convert(now, None);
        }
        match (group.is_dead(), self.classic_step(now, group_id)) {
            (false, Some((group, mut step))) => group.join(&mut step, request, unique, token),
            _ => self
                .outbox
                .join(token, Err(GroupError::CoordinatorNotAvailable)),
        }
        self.reschedule_or_remove(group_id);
    }

    pub(super) fn classic_step(
        &mut self,
        now: Now,
        group_id: &str,
    ) -> Option<(&mut ClassicGroup, Step<'_>)> {
        let group = self.groups.get_mut(group_id)?;
        group.classic_step(now, &self.rules, &mut self.outbox)
    }

    /// Checks that a JoinGroup request fits into the memory share of the group's owner. A consumer
    /// group with members is skipped, because it checks its own growth.
    fn admit_join(&mut self, request: &JoinRequest) -> Result<(), GroupError> {
        let group = self.groups.get(&request.group_id);
        if group.is_some_and(|group| group.membership().is_some() && !group.can_change_type()) {
            return Ok(());
        }
        let classic = group.and_then(Group::classic);
        let old_type = classic
            .and_then(ClassicGroup::protocol_type)
            .unwrap_or_default();
        let names = costs::protocol_type(&request.protocol_type) - costs::protocol_type(old_type);
        // Let an existing group take a protocol type of normal length (128 bytes of memory) for
        // free, so that it can be joined even if its owner is at the memory limit.
        let growth = names - Cost::stored(group.map_or(0, |_| 128));
        let members = Cost::active(ClassicGroup::join_growth(classic, request));
        self.admit(&request.group_id, growth + members)
    }

    fn check_join(&self, request: &JoinRequest) -> Result<(), GroupError> {
        check_group_id(&request.group_id)?;
        let allowed = self.rules.session_timeout_min_ms..=self.rules.session_timeout_max_ms;
        if !allowed.contains(&request.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        // Only a join without a member id may create the group.
        if request.member_id.is_some() && !self.groups.contains_key(&request.group_id) {
            return Err(GroupError::UnknownMemberId);
        }
        check_size(&self.rules, request)
    }

    /// Handles a SyncGroup request. The reply is emitted once the leader's assignment is committed.
    pub fn sync(
        &mut self,
        now: Now,
        request: &SyncRequest,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        if let Some(group) = self.membership_mut(&request.group_id, GroupType::Consumer) {
            let reply = Reply::Sync(group.classic_sync(now, request, topics));
            return self.reply_to_member(now, &request.group_id, &request.member_id, token, reply);
        }
        let group = self.groups.get(&request.group_id);
        let alive = group.map(Group::check_alive);
        let classic = group.and_then(Group::classic);
        let growth = classic.map_or(0, |group| group.sync_growth(request));
        let mut result = check_group_id(&request.group_id);
        if growth > 0 {
            result = self.admit(&request.group_id, Cost::active(growth));
        }
        let alive = match result.and(alive.ok_or(GroupError::UnknownMemberId)) {
            Ok(alive) => alive,
            Err(error) => return self.outbox.sync(token, Err(error)),
        };
        match (alive, self.classic_step(now, &request.group_id)) {
            (Ok(()), Some((group, mut step))) => group.sync(&mut step, request, token),
            (Ok(()), None) => self.outbox.sync(token, Err(GroupError::UnknownMemberId)),
            (Err(error), _) => self.outbox.sync(token, Err(error)),
        }
        self.reschedule_or_remove(&request.group_id);
    }

    /// Handles a Heartbeat request of the classic protocol, which renews the member's session.
    ///
    /// # Errors
    /// Fails with `RebalanceInProgress` if the member must rejoin; its session is still renewed.
    /// Also fails if the group id is invalid, the group is being deleted, the member is unknown or
    /// fenced, or the generation is wrong.
    pub fn heartbeat(&mut self, now: Now, request: &HeartbeatRequest) -> Result<(), GroupError> {
        check_group_id(&request.group_id)?;
        let group = self
            .groups
            .get_mut(&request.group_id)
            .ok_or(GroupError::UnknownMemberId)?;
        let result = group.heartbeat(now, request);
        if group.membership().is_some() {
            self.schedule(&request.group_id); // The member's rebalance timeout may have started.
        }
        result
    }

    /// Handles a LeaveGroup request, and returns one result per member, in request order.
    ///
    /// # Errors
    /// Fails with `InvalidGroupId`, or with `CoordinatorNotAvailable` if the group is being
    /// deleted. No member is removed then. An unknown or fenced member fails only its own result.
    pub fn leave(
        &mut self,
        now: Now,
        request: &LeaveRequest,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        check_group_id(&request.group_id)?;
        let Some(group) = self.groups.get_mut(&request.group_id) else {
            return Ok(vec![
                Err(GroupError::UnknownMemberId);
                request.members.len()
            ]);
        };
        let response = group.leave(now, &self.rules, &request.members, &mut self.outbox);
        self.reschedule_or_remove(&request.group_id);
        response
    }
}

//! Routes requests to consumer, share and streams groups, whose assignment the broker computes.

use crate::{
    GroupError, GroupType, JOIN_EPOCH, JoinRequest, MemberHeartbeat, Membership, MembershipKey,
    Now, Reply, ReplyToken, TopicHeartbeat,
    assignor::assign,
    group::Group,
    memory::Cost,
    streams::{DescriptionUpdate, StreamsRequest},
};

use super::{Coordinator, Topics, check_group_id};

impl Coordinator {
    /// Handles ConsumerGroupHeartbeat or ShareGroupHeartbeat. The reply is emitted once the
    /// member's state is committed.
    pub fn topic_heartbeat(
        &mut self,
        now: Now,
        request: &TopicHeartbeat,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        let beat = &request.member;
        let index = self.metadata_index;
        let default = self.rules.consumer.assignor;
        self.serve_member(now, beat, topics, token, Reply::Assigned, |group| {
            group.subscribe(now, beat, &request.subscription, index)?;
            if beat.epoch >= JOIN_EPOCH {
                let interval_ms = beat.settings.assignment_interval_ms;
                group.update_target(now, interval_ms, |group| assign(group, default, topics))?;
                group.revoke_unsubscribed(now, &beat.member_id, topics);
            }
            group.reconcile(now, beat)
        });
    }

    /// Handles StreamsGroupHeartbeat. The reply is emitted once the member's state is committed.
    pub fn streams_heartbeat(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        request: &StreamsRequest,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        self.serve_member(now, beat, topics, token, Reply::Streams, |group| {
            group.streams_heartbeat(now, beat, request, topics)
        });
    }

    /// Handles StreamsGroupTopologyDescriptionUpdate.
    ///
    /// # Errors
    /// Fails if the streams group or the member is unknown, the topology epoch is wrong, or the
    /// description is too large or does not fit into memory. The previous description is then kept.
    pub fn update_description(&mut self, update: DescriptionUpdate) -> Result<(), GroupError> {
        let group_id = update.group_id.clone();
        let group = self.membership_mut(&group_id, GroupType::Streams);
        group
            .ok_or(GroupError::GroupIdNotFound)?
            .update_description(update)?;
        self.update_charge_with_members(&group_id);
        Ok(())
    }

    /// Runs `serve` on the heartbeat's group, which a successful join creates or converts.
    pub(crate) fn serve_member<T>(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        topics: &dyn Topics,
        token: ReplyToken,
        reply: fn(Result<T, GroupError>) -> Reply,
        serve: impl FnOnce(&mut Membership) -> Result<T, GroupError>,
    ) {
        let group_id = &beat.group_id;
        if beat.epoch == JOIN_EPOCH
            && let Err(error) = self.admit(group_id, Cost::default())
        {
            return self.outbox.reply(token, reply(Err(error)));
        }
        let result = match self.membership_mut(group_id, beat.group_type) {
            Some(membership) => serve(membership),
            None if beat.epoch != JOIN_EPOCH => Err(GroupError::GroupIdNotFound),
            None => self
                .membership_for_join(now, group_id, beat.group_type, topics)
                .and_then(|mut membership| {
                    membership.allow(self.accounts.allowance(group_id));
                    let response = serve(&mut membership)?;
                    self.install(now, group_id, membership);
                    Ok(response)
                }),
        };
        self.reply_to_member(now, group_id, &beat.member_id, token, reply(result));
    }

    /// Returns the state that a group would start with if a member of `group_type` joined. The id
    /// must be unused, or belong to a group that can be converted to that type.
    pub(crate) fn membership_for_join(
        &self,
        now: Now,
        group_id: &str,
        group_type: GroupType,
        topics: &dyn Topics,
    ) -> Result<Membership, GroupError> {
        check_group_id(group_id)?;
        match self.groups.get(group_id) {
            None => Ok(Membership::new(group_id, group_type, &self.rules)),
            Some(group) => group.converted(now, group_type, &self.rules, topics),
        }
    }

    /// Makes `membership` the state of the group. The next call of `schedule` writes it to the log.
    pub(crate) fn install(&mut self, now: Now, group_id: &str, membership: Membership) {
        let group = self.groups.entry(group_id.to_owned());
        group
            .or_insert_with(|| Group::new(group_id, now))
            .convert(now, Some(membership));
    }

    /// Returns the consumer, share or streams group with this id and type.
    ///
    /// # Errors
    /// Fails with `InvalidGroupId` if the id is empty or too long, and with `GroupIdNotFound` if
    /// there is no such group of this type.
    pub fn membership(
        &self,
        group_id: &str,
        group_type: GroupType,
    ) -> Result<&Membership, GroupError> {
        check_group_id(group_id)?;
        let group = self
            .groups
            .get(group_id)
            .filter(|group| serves(group, group_type));
        group
            .and_then(Group::membership)
            .ok_or(GroupError::GroupIdNotFound)
    }

    pub(super) fn membership_mut(
        &mut self,
        group_id: &str,
        group_type: GroupType,
    ) -> Option<&mut Membership> {
        let group = self
            .groups
            .get_mut(group_id)
            .filter(|group| serves(group, group_type));
        let membership = group?.membership_mut()?;
        membership.allow(self.accounts.allowance(group_id));
        Some(membership)
    }

    pub fn memberships(&self) -> impl Iterator<Item = &Membership> {
        self.groups.values().filter_map(Group::membership)
    }

    /// Changes [`crate::GroupRules::group_bytes_max`] for later requests, also in existing groups.
    pub fn set_group_bytes_max(&mut self, bytes: usize) {
        self.rules.group_bytes_max = bytes;
        for (group_id, group) in &mut self.groups {
            if let Some(membership) = group.membership_mut() {
                membership.update_size_limit(group_id, &self.rules);
            }
        }
    }

    pub(super) fn join_other_type(
        &mut self,
        now: Now,
        request: &JoinRequest,
        unique: &str,
        topics: &dyn Topics,
        token: ReplyToken,
    ) {
        let prefix = request
            .group_instance_id
            .as_ref()
            .unwrap_or(&request.client_id);
        let member_id = request
            .member_id
            .clone()
            .unwrap_or_else(|| format!("{prefix}-{unique}"));
        let rules = self.rules.consumer;
        let assign = |group: &Membership| assign(group, rules.assignor, topics);
        let result = self
            .membership_mut(&request.group_id, GroupType::Consumer)
            .filter(|_| rules.upgrade || rules.downgrade)
            .ok_or(GroupError::InconsistentGroupProtocol)
            .and_then(|group| {
                group.classic_join(now, request, &member_id, rules.size_max, topics, assign)
            });
        self.reply_to_member(
            now,
            &request.group_id,
            &member_id,
            token,
            Reply::Join(result),
        );
    }

    pub(super) fn reply_to_member(
        &mut self,
        now: Now,
        group_id: &str,
        member_id: &str,
        token: ReplyToken,
        reply: Reply,
    ) {
        let group = self.groups.get_mut(group_id);
        let Some(group) = group.filter(|group| !group.is_dead()) else {
            return self.outbox.reply(token, reply);
        };
        group.on_departures(now, &self.rules);
        let key = MembershipKey::Assignment(member_id.to_owned());
        group.reply_after(key, token, reply, &mut self.outbox);
        self.schedule(group_id);
    }

    /// Revises the assignments after topics, partitions or ACLs changed at `metadata_index`.
    pub fn reassign(&mut self, now: Now, metadata_index: u64, topics: &dyn Topics) {
        self.metadata_index = metadata_index;
        let default = self.rules.consumer.assignor;
        let mut with_classic_members = Vec::new();
        for (group_id, group) in &mut self.groups {
            if let Some(membership) = group.membership_mut() {
                membership.recheck();
                if membership.has_classic_members() {
                    with_classic_members.push(group_id.clone());
                }
            }
        }
        // Run the assignor now for groups with classic members, whose heartbeats do not run it.
        for group_id in with_classic_members {
            if let Some(membership) = self.membership_mut(&group_id, GroupType::Consumer) {
                // If the new target assignment exceeds the memory limit, the group keeps the old
                // one. The refusal is logged elsewhere.
                let _ = membership.update_target(now, 0, |group| assign(group, default, topics));
            }
            self.update_charge_with_members(&group_id);
        }
    }
}

fn serves(group: &Group, group_type: GroupType) -> bool {
    group.group_type() == group_type && !group.is_dead()
}

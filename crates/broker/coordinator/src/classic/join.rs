//! JoinGroup handling: admits members and decides whether to rebalance (KIP-345, KIP-394, KIP-814).

use crate::{
    GroupError, GroupRules, JoinRequest, Joined, JoinedMember, RebalanceCause, ReplyToken,
    config::{NEW_MEMBER_JOIN_TIMEOUT_MS, PENDING_ID_TIMEOUT_MS, PENDING_IDS_MAX},
    outbox::Purpose,
    subscribed_topics,
};

use super::{ClassicGroup, ClassicState, Now, Step, member::Member};

impl ClassicGroup {
    /// Handles a JoinGroup request; `unique` is the suffix for a generated member id.
    pub(crate) fn join(
        &mut self,
        step: &mut Step<'_>,
        request: &JoinRequest,
        unique: &str,
        token: ReplyToken,
    ) {
        if let Err(error) = self.check_joinable(step, request) {
            step.out.join(token, Err(error));
            self.complete_if_all_joined(step);
            return;
        }
        let result = match (&request.member_id, &request.group_instance_id) {
            (None, Some(instance)) => {
                self.join_static(step, request, instance, unique, token);
                Ok(())
            }
            (None, None) => {
                let member_id = format!("{}-{unique}", request.client_id);
                if request.member_id_required {
                    self.await_id(step.now, request, &member_id);
                    Err(GroupError::MemberIdRequired { member_id })
                } else {
                    self.admit(step, request, member_id, token);
                    Ok(())
                }
            }
            (Some(member_id), None) if self.pending_members.contains_key(member_id) => {
                self.pending_members.remove(member_id);
                self.admit(step, request, member_id.clone(), token);
                Ok(())
            }
            (Some(member_id), _) => self.rejoin(step, request, member_id, token),
        };
        if let Err(error) = result {
            step.out.join(token, Err(error));
        }
    }

    fn await_id(&mut self, now: Now, request: &JoinRequest, member_id: &str) {
        let session = u64::try_from(request.session_timeout_ms).unwrap_or(0);
        let until = now.monotonic.plus_ms(session.min(PENDING_ID_TIMEOUT_MS));
        // Evict the pending member id that expires first. Its client gets UNKNOWN_MEMBER_ID and
        // joins again.
        if self.pending_members.len() >= PENDING_IDS_MAX {
            let first = self.pending_members.iter().min_by_key(|(_, until)| **until);
            if let Some(evicted) = first.map(|(id, _)| id.clone()) {
                self.pending_members.remove(&evicted);
            }
        }
        self.pending_members.insert(member_id.to_owned(), until);
        self.pending_until = Some(self.pending_until.map_or(until, |at| at.min(until)));
    }

    fn check_joinable(
        &mut self,
        step: &mut Step<'_>,
        request: &JoinRequest,
    ) -> Result<(), GroupError> {
        if !self.has_capacity_for(step.rules, request) {
            // Remove the rejected member, so that a group shrinks to a lowered `group.max.size`.
            if let Some(member_id) = &request.member_id {
                self.pending_members.remove(member_id);
                self.remove_member(member_id, step.out);
            }
            return Err(GroupError::GroupMaxSizeReached);
        }
        if !self.supports_protocols(request) {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn has_capacity_for(&self, rules: &GroupRules, request: &JoinRequest) -> bool {
        let member = request
            .member_id
            .as_ref()
            .and_then(|id| self.members.get(id));
        match self.state {
            ClassicState::Empty | ClassicState::Dead => true,
            ClassicState::PreparingRebalance => {
                member.is_some_and(|member| member.awaiting_join.is_some())
                    || self.joined_count() < rules.group_size_max
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                let replaces = request.group_instance_id.as_ref();
                let replaces = replaces.is_some_and(|id| self.static_members.contains_key(id));
                member.is_some() || replaces || self.members.len() < rules.group_size_max
            }
        }
    }

    /// Returns whether the request has the group's protocol type and a protocol that all members
    /// support.
    fn supports_protocols(&self, request: &JoinRequest) -> bool {
        if self.state == ClassicState::Empty {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        let common = self.common_protocols();
        let suits = |name: &str| self.members.is_empty() || common.contains(name);
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && request
                .protocols
                .iter()
                .any(|protocol| suits(&protocol.name))
    }

    /// Adds a new member and starts or advances a rebalance.
    fn admit(
        &mut self,
        step: &mut Step<'_>,
        request: &JoinRequest,
        member_id: String,
        token: ReplyToken,
    ) {
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        let deadline = step.now.monotonic.plus_ms(NEW_MEMBER_JOIN_TIMEOUT_MS);
        let cause = RebalanceCause::Joined.of([&member_id]);
        let mut member = Member::new(member_id, request, deadline);
        member.awaiting_join = Some(token);
        self.insert_member(member);
        self.prolong_initial_delay();
        self.rebalance_or_complete(step, cause);
    }

    fn rejoin(
        &mut self,
        step: &mut Step<'_>,
        request: &JoinRequest,
        member_id: &str,
        token: ReplyToken,
    ) -> Result<(), GroupError> {
        let state = self.state;
        let generation_stored = self.generation_stored;
        let is_leader = self.is_leader(member_id);
        // Subscriptions can be large, so only a request that starts a rebalance parses them.
        self.check_member(member_id, request.group_instance_id.as_deref())?;
        let known = self.members.get(member_id).filter(|member| {
            state != ClassicState::PreparingRebalance && member.protocols != request.protocols
        });
        let cause = if known.is_none_or(|member| self.has_same_subscription(member, request)) {
            RebalanceCause::Rejoined
        } else {
            RebalanceCause::SubscriptionChanged
        };
        let member = self.check_member(member_id, request.group_instance_id.as_deref())?;
        let same = member.protocols == request.protocols;
        match state {
            ClassicState::PreparingRebalance => {}
            // The JoinGroup response may have been lost, so send it again.
            ClassicState::CompletingRebalance if same && generation_stored => {
                member.renew_session(step.now.monotonic);
                step.out.join(token, Ok(self.joined(member_id, false)));
                return Ok(());
            }
            ClassicState::CompletingRebalance if same => {
                member.hold_join(token, step.out);
                return Ok(());
            }
            ClassicState::CompletingRebalance => {}
            ClassicState::Stable if same && !is_leader => {
                member.renew_session(step.now.monotonic);
                step.out.join(token, Ok(self.joined(member_id, false)));
                return Ok(());
            }
            ClassicState::Stable => {}
            ClassicState::Empty | ClassicState::Dead => return Err(GroupError::UnknownMemberId),
        }
        member.update(request);
        member.renew_session(step.now.monotonic);
        member.hold_join(token, step.out);
        self.rebalance_or_complete(step, cause.of([member_id]));
        Ok(())
    }

    /// Handles a static member that joins without a member id, either for the first time or after a
    /// restart (KIP-345).
    fn join_static(
        &mut self,
        step: &mut Step<'_>,
        request: &JoinRequest,
        instance: &str,
        unique: &str,
        token: ReplyToken,
    ) {
        let member_id = format!("{instance}-{unique}");
        let Some(old_id) = self.static_members.get(instance).cloned() else {
            self.admit(step, request, member_id, token);
            return;
        };
        let Some(mut member) = self.members.remove(&old_id) else {
            return;
        };
        // Fence the previous holder of the instance id immediately, before its replacement is
        // stored.
        member.fail(&GroupError::FencedInstanceId, step.out);
        let was_leader = self.is_leader(&old_id);
        let same_topics = self.has_same_subscription(&member, request);
        member.member_id.clone_from(&member_id);
        member.client_id.clone_from(&request.client_id);
        member.client_host.clone_from(&request.client_host);
        member.update(request);
        member.renew_session(step.now.monotonic);
        self.static_members
            .insert(instance.to_owned(), member_id.clone());
        if was_leader {
            self.leader = Some(member_id.clone());
        }
        if self.pending_sync.remove(&old_id) {
            self.pending_sync.insert(member_id.clone());
        }
        self.members.insert(member_id.clone(), member);
        let keeps_assignment = self.state == ClassicState::Stable
            && same_topics
            && self.select_protocol() == self.protocol;
        if keeps_assignment {
            self.store_static_member(
                step,
                request,
                &member_id,
                was_leader.then_some(old_id),
                token,
            );
            return;
        }
        if let Some(member) = self.members.get_mut(&member_id) {
            member.hold_join(token, step.out);
        }
        let cause = if same_topics {
            RebalanceCause::Joined
        } else {
            RebalanceCause::SubscriptionChanged
        };
        self.rebalance_or_complete(step, cause.of([&member_id]));
    }

    /// Returns whether a restarted static member subscribes to the same topics as before. Metadata
    /// of other protocol types counts as unchanged, because it may differ on every restart.
    fn has_same_subscription(&self, member: &Member, request: &JoinRequest) -> bool {
        let Some(protocol) = &self.protocol else {
            return false;
        };
        let Some(offered) = request
            .protocols
            .iter()
            .find(|offered| &offered.name == protocol)
        else {
            return false;
        };
        let before = subscribed_topics(&member.metadata(protocol));
        let after = subscribed_topics(&offered.metadata);
        match (before, after) {
            (Some(before), Some(after)) if self.protocol_type.as_deref() == Some("consumer") => {
                before == after
            }
            _ => true,
        }
    }

    /// Stores a static member's new member id without a rebalance, and responds once it is
    /// committed.
    fn store_static_member(
        &mut self,
        step: &mut Step<'_>,
        request: &JoinRequest,
        member_id: &str,
        old_leader_id: Option<String>,
        token: ReplyToken,
    ) {
        let joined = match old_leader_id {
            Some(_) if request.skip_assignment_supported => self.joined(member_id, true),
            // Report the old member id as leader, so that a pre-KIP-814 client does not compute a
            // new assignment.
            Some(old_id) => Joined {
                leader: old_id,
                members: Vec::new(),
                ..self.joined(member_id, false)
            },
            None => self.joined(member_id, false),
        };
        let purpose = Purpose::StaticMember { token, joined };
        self.persist(step, Some(&self.assignments()), purpose);
    }

    /// Builds the JoinGroup response for a member. Only the group leader receives the member list.
    pub(super) fn joined(&self, member_id: &str, skip_assignment: bool) -> Joined {
        let protocol = self.protocol.clone().unwrap_or_default();
        let describe = |member: &Member| JoinedMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            metadata: member.metadata(&protocol),
        };
        let members = if self.is_leader(member_id) {
            self.members.values().map(describe).collect()
        } else {
            Vec::new()
        };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: member_id.to_owned(),
            skip_assignment,
            members,
            protocol,
        }
    }
}

//! Classic members of a consumer group, and the conversions between the two group types.
//!
//! For a classic member, JoinGroup is a full heartbeat, SyncGroup fetches the assignment, and the
//! generation is the member epoch. Heartbeat asks it to rejoin whenever it could make progress.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use uuid::Uuid;

use ottla_types::TopicId;

use crate::{
    GenerationId, GroupError, GroupMetadataValue, HeartbeatRequest, JoinRequest, Joined,
    LeavingMember, MemberMetadata, Now, SyncRequest, Synced, Topics,
    subscription::{
        CONSUMER, ClassicSubscription, Partitions, decode_assignment, encode_assignment,
    },
};

use super::{
    ClassicProfile, Member, MemberHeartbeat, MemberSettings, Membership, Profile, Role, Unit,
    Units, member::Holding, storage,
};

impl Membership {
    /// Fills a new group with the members of a stable classic group. Returns `None` if they are not
    /// consumers or their assignor keeps its own data, as that of Kafka Streams does.
    pub(crate) fn upgraded(
        mut self,
        now: Now,
        classic: &GroupMetadataValue,
        topics: &dyn Topics,
    ) -> Option<Membership> {
        let protocol = classic
            .protocol
            .as_ref()
            .filter(|_| classic.protocol_type == CONSUMER)?;
        let epoch = classic.generation.get();
        self.start_at_epoch(epoch);
        let mut members = Vec::new();
        let mut all_assigned = Units::new();
        for stored in &classic.members {
            let assigned = to_units(&decode_assignment(protocol, &stored.assignment)?, topics);
            all_assigned.extend(&assigned);
            members.push((
                stored,
                ClassicSubscription::decode(&stored.subscription)?,
                assigned,
            ));
        }
        for (stored, subscription, assigned) in members {
            // A member with a cooperative assignor may still be consuming partitions that the last
            // rebalance revoked from it.
            let owned = to_units(&subscription.owned, topics);
            let holding = Holding {
                epoch,
                previous_epoch: epoch,
                assigned: assigned.iter().map(|unit| (*unit, epoch)).collect(),
                revoking: owned
                    .difference(&all_assigned)
                    .map(|unit| (*unit, epoch))
                    .collect(),
                unreported: Units::new(),
            };
            let protocols = vec![(protocol.clone(), stored.subscription.clone())];
            let profile = Profile {
                instance_id: stored.group_instance_id.clone(),
                rack_id: subscription.rack_id,
                client_id: stored.client_id.clone(),
                client_host: stored.client_host.clone(),
                session_timeout_ms: unsigned(stored.session_timeout_ms),
                rebalance_timeout_ms: unsigned(stored.rebalance_timeout_ms),
                topics: Arc::new(subscription.topics),
                classic: Some(ClassicProfile { protocols }),
                ..Profile::default()
            };
            let bytes = storage::charge(self.check_size(&profile).ok()?);
            let member = Member::restore(now, profile, bytes, holding);
            if stored.member_id.len() > storage::MEMBER_ID_BYTES_MAX
                || storage::assignment_bytes_max(&member.held()) > self.value_bytes_max
            {
                return None;
            }
            self.insert(&stored.member_id, member);
        }
        self.target_units = all_assigned.len();
        self.recheck();
        Some(self)
    }

    /// Converts the group to the record of a classic group that is about to rebalance. Returns
    /// `None` unless all members are classic and fit in that record.
    pub(crate) fn downgraded(&self, now: Now) -> Option<GroupMetadataValue> {
        if self
            .members
            .values()
            .any(|member| member.profile.classic.is_none())
        {
            return None;
        }
        let first = self.members.values().next()?.profile.classic.as_ref()?;
        let protocol = self.common_protocol(first.protocols.iter().map(|(name, _)| name))?;
        let members = self
            .members
            .iter()
            .map(|(member_id, Member { profile, .. })| {
                let protocols = &profile.classic.as_ref()?.protocols;
                Some(MemberMetadata {
                    member_id: member_id.clone(),
                    group_instance_id: profile.instance_id.clone(),
                    client_id: profile.client_id.clone(),
                    client_host: profile.client_host.clone(),
                    rebalance_timeout_ms: profile.rebalance_timeout_ms.try_into().ok()?,
                    session_timeout_ms: profile.session_timeout_ms.try_into().ok()?,
                    subscription: protocols
                        .iter()
                        .find(|(name, _)| name == protocol)?
                        .1
                        .clone(),
                    assignment: Bytes::new(),
                })
            });
        let value = GroupMetadataValue {
            protocol_type: CONSUMER.to_owned(),
            generation: GenerationId(self.members.values().map(Member::epoch).max()?),
            protocol: Some(protocol.clone()),
            leader: None,
            current_state_timestamp: Some(now.wall),
            members: members.collect::<Option<_>>()?,
        };
        (value.encode().ok()?.len() <= self.value_bytes_max).then_some(value)
    }

    pub(crate) fn has_classic_members(&self) -> bool {
        self.members
            .values()
            .any(|member| member.profile.classic.is_some())
    }

    /// Returns the first of `names` that all classic members support.
    fn common_protocol<'a>(
        &self,
        mut names: impl Iterator<Item = &'a String> + Clone,
    ) -> Option<&'a String> {
        let mut common: BTreeSet<&String> = names.clone().collect();
        for classic in self
            .members
            .values()
            .filter_map(|member| member.profile.classic.as_ref())
        {
            let supported = classic.protocols.iter().map(|(name, _)| name);
            common = supported.filter(|name| common.contains(name)).collect();
        }
        names.find(|name| common.contains(name))
    }

    pub(crate) fn classic_join(
        &mut self,
        now: Now,
        request: &JoinRequest,
        member_id: &str,
        size_max: usize,
        topics: &dyn Topics,
        assign: impl FnOnce(&Membership) -> Vec<Units>,
    ) -> Result<Joined, GroupError> {
        let protocol =
            self.common_protocol(request.protocols.iter().map(|protocol| &protocol.name));
        let first = request
            .protocols
            .first()
            .filter(|_| request.protocol_type == CONSUMER);
        let subscription = first.and_then(|first| ClassicSubscription::decode(&first.metadata));
        let (protocol, subscription) = protocol
            .zip(subscription)
            .ok_or(GroupError::InconsistentGroupProtocol)?;
        match (&request.member_id, &request.group_instance_id) {
            (None, None) if request.member_id_required => {
                return Err(GroupError::MemberIdRequired {
                    member_id: member_id.to_owned(),
                });
            }
            (Some(_), Some(instance)) => self.member(member_id, Some(instance)).map(drop)?,
            // A removed cooperative member must learn that it has lost its partitions.
            (Some(_), None) if !subscription.owned.is_empty() => {
                self.member(member_id, None).map(drop)?
            }
            _ => {}
        }
        let rebalance_timeout_ms = request
            .rebalance_timeout_ms
            .unwrap_or(request.session_timeout_ms);
        let beat = MemberHeartbeat {
            member_id: member_id.to_owned(),
            instance_id: request.group_instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout_ms: Some(unsigned(rebalance_timeout_ms)),
            owned: Some(to_units(&subscription.owned, topics)),
            settings: MemberSettings {
                session_timeout_ms: unsigned(request.session_timeout_ms),
                assignment_interval_ms: 0,
                size_max,
            },
            ..MemberHeartbeat::default()
        };
        self.admit(now, &beat, |profile| {
            let protocols = request
                .protocols
                .iter()
                .map(|protocol| (protocol.name.clone(), protocol.metadata.clone()));
            profile.topics = Arc::new(subscription.topics);
            profile.classic = Some(ClassicProfile {
                protocols: protocols.collect(),
            });
        })?;
        if let Some(member) = self.members.get_mut(member_id)
            && member.holding.revoking.is_empty()
        {
            member.rebalance_deadline = None;
        }
        self.update_target(now, beat.settings.assignment_interval_ms, assign)?;
        self.revoke_unsubscribed(now, member_id, topics);
        Ok(Joined {
            generation: GenerationId(self.reconcile(now, &beat)?.epoch),
            protocol_type: CONSUMER.to_owned(),
            protocol: protocol.clone(),
            leader: String::new(),
            member_id: member_id.to_owned(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    pub(crate) fn classic_sync(
        &mut self,
        now: Now,
        request: &SyncRequest,
        topics: &dyn Topics,
    ) -> Result<Synced, GroupError> {
        let member = self.renew_classic(
            now,
            &request.member_id,
            request.group_instance_id.as_deref(),
            request.generation,
        )?;
        let mut protocols = member
            .profile
            .classic
            .iter()
            .flat_map(|classic| &classic.protocols);
        let (protocol, subscription) = protocols.next().ok_or(GroupError::UnknownMemberId)?;
        let differs = |sent: &Option<String>, own| sent.as_deref().is_some_and(|sent| sent != own);
        if differs(&request.protocol_type, CONSUMER) || differs(&request.protocol, protocol) {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let named =
            Unit::by_source(member.assigned())
                .into_iter()
                .filter_map(|(source, partitions)| {
                    Some((
                        topics
                            .topic_name(TopicId::new(Uuid::from_u128(source))?)?
                            .to_owned(),
                        partitions,
                    ))
                });
        Ok(Synced {
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment: encode_assignment(subscription, &named.collect())
                .ok_or(GroupError::RecordTooLarge)?,
        })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        self.renew_classic(
            now,
            &request.member_id,
            request.group_instance_id.as_deref(),
            request.generation,
        )?;
        let member = self
            .members
            .get_mut(&request.member_id)
            .ok_or(GroupError::UnknownMemberId)?;
        let must_rejoin = member.epoch() < self.header.epoch
            || !member.holding.revoking.is_empty()
            || member
                .target
                .iter()
                .any(|unit| self.unit_locks.is_free(*unit, &None));
        if must_rejoin {
            let deadline = member.start_rebalance(now);
            self.wake_by(deadline);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Removes one member for a LeaveGroup request. Admin clients send it for members of either
    /// protocol.
    pub(crate) fn classic_leave(&mut self, leaving: &LeavingMember) -> Result<(), GroupError> {
        let instance = leaving.group_instance_id.as_deref();
        let member_id = leaving
            .member_id
            .as_ref()
            .or_else(|| self.instances.get(instance?));
        let member_id = member_id.cloned().ok_or(GroupError::UnknownMemberId)?;
        self.member(&member_id, instance)?;
        self.remove(&member_id, crate::RebalanceCause::Left);
        Ok(())
    }

    /// Checks a classic member's identity and generation, and renews its session.
    fn renew_classic(
        &mut self,
        now: Now,
        member_id: &str,
        instance_id: Option<&str>,
        generation: Option<GenerationId>,
    ) -> Result<&Member, GroupError> {
        self.member(member_id, instance_id)?;
        let member = self
            .members
            .get_mut(member_id)
            .filter(|member| member.profile.classic.is_some())
            .ok_or(GroupError::UnknownMemberId)?;
        if generation != Some(GenerationId(member.epoch())) {
            return Err(GroupError::IllegalGeneration);
        }
        member.renew_session(now);
        Ok(member)
    }
}

fn unsigned(ms: i32) -> u64 {
    u64::try_from(ms).unwrap_or(0)
}

fn to_units(partitions: &Partitions, topics: &dyn Topics) -> Units {
    let known = partitions
        .iter()
        .filter_map(|(name, indexes)| Some((topics.topic_id(name)?, indexes)));
    known
        .flat_map(|(id, indexes)| {
            indexes
                .iter()
                .map(move |index| Unit::of_topic(Role::Active, id, *index))
        })
        .collect()
}

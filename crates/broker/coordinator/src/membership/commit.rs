//! Checks offset commits and fetches against the member epochs (guarantee
//! `one-owner-per-partition`).

use std::collections::BTreeSet;

use crate::{CommitKind, CommitRequest, GenerationId, GroupError, Topics};

use super::{GroupType, Membership, Role, Unit};

impl Membership {
    /// Checks that the sender may commit. An older epoch is enough for partitions that the member
    /// has held since then, so a commit can overlap a heartbeat that raises the epoch (KIP-1251).
    pub(crate) fn check_commit(
        &self,
        request: &CommitRequest,
        kind: CommitKind,
        topics: &dyn Topics,
    ) -> Result<(), GroupError> {
        self.check_has_offsets()?;
        let is_transactional = kind == CommitKind::Transactional;
        let is_anonymous = request.member_id.is_none() && request.group_instance_id.is_none();
        if request.generation.is_none()
            && (self.members.is_empty()
                || kind == CommitKind::Rewind
                || (is_transactional && is_anonymous))
        {
            return Ok(());
        }
        let member = self.member(request.member_id.as_deref().unwrap_or_default(), None)?;
        let uses_generations = member.profile.classic.is_some();
        if !uses_generations && !request.member_epoch_supported {
            return Err(GroupError::UnsupportedVersion);
        }
        let epoch = request.generation.map_or(-1, GenerationId::get);
        let held_all_since = || {
            request.topics.iter().all(|topic| {
                let source = self.source_of(&topic.name, topics);
                topic.partitions.iter().all(|committed| {
                    let role = Role::Active;
                    let partition = committed.partition.get();
                    let since = source.and_then(|source| {
                        member.held_since(&Unit {
                            role,
                            source,
                            partition,
                        })
                    });
                    since.is_some_and(|since| since <= epoch)
                })
            })
        };
        if epoch == member.epoch() || (epoch < member.epoch() && held_all_since()) {
            Ok(())
        } else if uses_generations {
            Err(GroupError::IllegalGeneration)
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    /// Returns the [`Unit::source`] of a topic: its id or, in a streams group, the index of the
    /// subtopology that reads it.
    fn source_of(&self, topic: &str, topics: &dyn Topics) -> Option<u128> {
        if self.header.group_type == GroupType::Streams {
            return self.header.topology.reader_of(topic);
        }
        topics.topic_id(topic).map(|id| id.uuid().as_u128())
    }

    pub(crate) fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), GroupError> {
        if self.check_has_offsets().is_err() {
            return Ok(());
        }
        match self.member(member_id, None)? {
            member if member.epoch() == epoch => Ok(()),
            member if member.profile.classic.is_some() => Err(GroupError::IllegalGeneration),
            _ => Err(GroupError::StaleMemberEpoch),
        }
    }

    /// Fails for a share group, which has no committed offsets.
    pub(crate) fn check_has_offsets(&self) -> Result<(), GroupError> {
        if self.header.group_type == GroupType::Share {
            return Err(GroupError::GroupIdNotFound);
        }
        Ok(())
    }

    /// Returns the topics whose offsets must neither expire nor be deleted.
    pub(crate) fn subscribed_topics(&self) -> BTreeSet<String> {
        let names = self
            .members
            .values()
            .flat_map(|member| member.profile.subscribed());
        let inputs = self
            .header
            .topology
            .inputs()
            .filter(|_| !self.members.is_empty());
        BTreeSet::from_iter(names.chain(inputs))
            .into_iter()
            .cloned()
            .collect()
    }

    pub(crate) fn subscription_bytes(&self) -> usize {
        let inputs = self.header.topology.inputs();
        let inputs = inputs.take_while(|_| !self.members.is_empty());
        self.profile_bytes + inputs.map(String::len).sum::<usize>()
    }
}

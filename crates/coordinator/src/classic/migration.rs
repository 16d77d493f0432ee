//! Changes of a group's type. The committed offsets stay with the group id.

use crate::{CommittedGroup, GroupError, GroupRules, GroupType, Membership, Now, Topics};

use super::{Group, GroupState};

impl Group {
    /// Restores a group of any type from its committed records.
    pub(crate) fn restore(
        id: &str,
        now: Now,
        rules: &GroupRules,
        stored: &CommittedGroup,
    ) -> Group {
        let mut membership = Membership::load(now, id, rules, &stored.membership);
        let mut group = match (&membership, &stored.metadata) {
            (None, Some((seen_at, value))) => Group::load(id, now, *seen_at, value),
            _ => Group::new(id, now),
        };
        match &mut membership {
            Some(membership) => membership.stamp_if_empty(now),
            None => group.writes.add(stored.membership.keys().cloned()), // Left by a partial write.
        }
        group.membership = membership.map(Box::new);
        group
    }

    pub(crate) fn group_type(&self) -> GroupType {
        self.membership
            .as_ref()
            .map_or(GroupType::Classic, |membership| {
                membership.header().group_type
            })
    }

    pub(crate) fn member_count(&self) -> usize {
        self.membership
            .as_ref()
            .map_or(self.members.len(), |membership| membership.members().len())
    }

    /// Returns whether the first member to join decides the group's type.
    pub(crate) fn is_vacant(&self) -> bool {
        self.member_count() == 0 && self.group_type() != GroupType::Share
    }

    /// Returns what this group would become if a member of another type joined.
    pub(crate) fn converted(
        &self,
        now: Now,
        group_type: GroupType,
        rules: &GroupRules,
        topics: &dyn Topics,
    ) -> Result<Membership, GroupError> {
        let empty = Membership::new(&self.id, group_type, rules);
        if self.is_vacant() && group_type != GroupType::Share {
            return Ok(empty);
        }
        if !(self.is_consumer_group()
            && group_type == GroupType::Consumer
            && rules.consumer.upgrade)
        {
            return Err(GroupError::GroupIdNotFound);
        }
        if self.state != GroupState::Stable {
            // The owners are unknown until the rebalance ends. Clients retry this error.
            return Err(GroupError::CoordinatorLoadInProgress);
        }
        let classic = self.metadata(Some(&self.assignments()));
        empty
            .upgraded(now, &classic, topics)
            .ok_or(GroupError::GroupIdNotFound)
    }

    /// Replaces the members by `membership`, or with `None` by an empty classic group.
    pub(crate) fn convert(&mut self, now: Now, membership: Option<Membership>) {
        self.replace(Group {
            generation: self.generation,
            membership: membership.map(Box::new),
            ..Group::new(&self.id, now)
        });
    }

    /// Restarts the offset retention, and downgrades a group that has only classic members left.
    pub(crate) fn on_departures(&mut self, now: Now, rules: &GroupRules) {
        if let Some(membership) = &mut self.membership
            && membership.take_departure()
        {
            self.state_since = now.monotonic;
            membership.stamp_if_empty(now);
            if rules.consumer.downgrade
                && let Some(classic) = membership.downgraded(now)
            {
                self.replace(Group::load(&self.id, now, now.monotonic, &classic));
            }
        }
    }

    fn replace(&mut self, successor: Group) {
        self.collect_changes();
        let old = std::mem::replace(self, successor);
        self.pending_offsets = old.pending_offsets;
        self.writes = old.writes;
        self.writes.add(
            old.membership
                .iter()
                .flat_map(|membership| membership.keys()),
        );
    }
}

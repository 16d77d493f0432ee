//! Changes of a group's type. The committed offsets stay with the group id.

use crate::{
    ClassicState, CommittedGroup, GenerationId, GroupError, GroupRules, GroupType, Membership, Now,
    Topics, classic::ClassicGroup,
};

use super::{Group, Kind};

impl Group {
    /// Restores a group of any type from its committed records.
    pub(crate) fn restore(
        id: &str,
        now: Now,
        rules: &GroupRules,
        stored: &CommittedGroup,
    ) -> Group {
        if let Some(mut membership) = Membership::load(now, id, rules, &stored.membership) {
            membership.stamp_if_empty(now);
            return Group::with_kind(id, Kind::managed(now, membership, GenerationId::default()));
        }
        let mut group = match &stored.metadata {
            Some((seen_at, value)) => {
                Group::with_kind(id, Kind::classic(ClassicGroup::load(now, *seen_at, value)))
            }
            None => Group::new(id, now),
        };
        // Delete any membership records that a partly committed write left without a header.
        group.writes.add(stored.membership.keys().cloned());
        group
    }

    /// Returns what this group would become if a member of another type joined.
    pub(crate) fn converted(
        &self,
        now: Now,
        group_type: GroupType,
        rules: &GroupRules,
        topics: &dyn Topics,
    ) -> Result<Membership, GroupError> {
        self.check_alive()?;
        let empty = Membership::new(&self.id, group_type, rules);
        if self.can_change_type() && group_type != GroupType::Share {
            return Ok(empty);
        }
        let may_upgrade = group_type == GroupType::Consumer && rules.consumer.upgrade;
        let classic = self
            .classic()
            .filter(|group| may_upgrade && group.is_consumer_group())
            .ok_or(GroupError::GroupIdNotFound)?;
        if classic.state() != ClassicState::Stable {
            // The partitions' owners are unknown until the rebalance ends. Clients retry this
            // error.
            return Err(GroupError::CoordinatorLoadInProgress);
        }
        empty
            .upgraded(now, &classic.metadata(Some(&classic.assignments())), topics)
            .ok_or(GroupError::NotUpgradable)
    }

    /// Converts the group to `membership`, or to an empty classic group if that is `None`.
    pub(crate) fn convert(&mut self, now: Now, membership: Option<Membership>) {
        let generation = match &self.kind {
            Kind::Classic(group) => group.generation(),
            Kind::Managed(group) => group.classic_generation,
        };
        self.replace(match membership {
            Some(membership) => Kind::managed(now, membership, generation),
            None => Kind::classic(ClassicGroup::new(now, generation)),
        });
    }

    /// If a member has left, restarts the offset retention period, and downgrades the group to
    /// classic if only classic members remain.
    pub(crate) fn on_departures(&mut self, now: Now, rules: &GroupRules) {
        if let Kind::Managed(group) = &mut self.kind
            && group.membership.take_departure()
        {
            group.departed_at = now.monotonic;
            group.membership.stamp_if_empty(now);
            if rules.consumer.downgrade
                && let Some(value) = group.membership.downgraded(now)
            {
                self.replace(Kind::classic(ClassicGroup::load(
                    now,
                    now.monotonic,
                    &value,
                )));
            }
        }
    }

    fn replace(&mut self, successor: Kind) {
        self.collect_changes();
        if let Kind::Managed(old) = std::mem::replace(&mut self.kind, successor) {
            self.writes.add(old.membership.keys());
        }
    }
}

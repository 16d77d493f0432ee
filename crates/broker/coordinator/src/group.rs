//! A group on the active coordinator: the state that belongs to the group id, such as offsets in
//! flight, and the state of its current type (classic or broker-assigned).

mod migration;
mod pending_offsets;
mod requests;
mod writes;

use std::collections::BTreeMap;

use ottla_types::{MonotonicMs, PartitionIndex};

use crate::{
    ClassicState, GenerationId, GroupError, GroupListing, GroupType, Membership, MembershipKey,
    Now, classic::ClassicGroup, outbox::Outbox,
};

use self::pending_offsets::PendingCommits;
pub(crate) use self::pending_offsets::accepted;

use self::writes::Writes;

#[derive(Debug)]
pub(crate) struct Group {
    id: String,
    kind: Kind,
    /// The in-flight offset commit records of each partition.
    pending_offsets: BTreeMap<(String, PartitionIndex), PendingCommits>,
    /// The uncommitted membership records. They outlast a change of the group's type, after which
    /// they are written as tombstones.
    writes: Writes,
    /// When a client that is not a member last committed offsets.
    pub(crate) outside_commit_at: Option<MonotonicMs>,
    /// When a member's commit that moved an offset back was last reported.
    pub(crate) rewind_reported_at: Option<MonotonicMs>,
}

#[derive(Debug)]
pub(crate) enum Kind {
    /// One member computes the assignment. A group that only stores offsets is also classic.
    Classic(Box<ClassicGroup>),
    /// The broker computes the assignment: a consumer, share or streams group.
    Managed(Box<ManagedGroup>),
}

#[derive(Debug)]
pub(crate) struct ManagedGroup {
    pub(crate) membership: Membership,
    /// When a member last left, or else when the group was loaded or created (guarantee
    /// `no-early-expiry`).
    pub(crate) departed_at: MonotonicMs,
    /// Whether the group's tombstones are being written.
    is_dead: bool,
    /// The last classic generation of this group id. If the group becomes classic again, it
    /// continues from here, so that no generation id is reused.
    classic_generation: GenerationId,
}

impl Group {
    pub(crate) fn new(id: &str, now: Now) -> Group {
        Group::with_kind(
            id,
            Kind::classic(ClassicGroup::new(now, GenerationId::default())),
        )
    }

    fn with_kind(id: &str, kind: Kind) -> Group {
        Group {
            id: id.to_owned(),
            kind,
            pending_offsets: BTreeMap::new(),
            writes: Writes::default(),
            outside_commit_at: None,
            rewind_reported_at: None,
        }
    }

    pub(crate) fn kind(&self) -> &Kind {
        &self.kind
    }

    pub(crate) fn classic(&self) -> Option<&ClassicGroup> {
        match &self.kind {
            Kind::Classic(group) => Some(group),
            Kind::Managed(_) => None,
        }
    }

    pub(crate) fn membership(&self) -> Option<&Membership> {
        match &self.kind {
            Kind::Classic(_) => None,
            Kind::Managed(group) => Some(&group.membership),
        }
    }

    pub(crate) fn membership_mut(&mut self) -> Option<&mut Membership> {
        match &mut self.kind {
            Kind::Classic(_) => None,
            Kind::Managed(group) => Some(&mut group.membership),
        }
    }

    pub(crate) fn group_type(&self) -> GroupType {
        match &self.kind {
            Kind::Classic(_) => GroupType::Classic,
            Kind::Managed(group) => group.membership.header().group_type,
        }
    }

    pub(crate) fn member_count(&self) -> usize {
        match &self.kind {
            Kind::Classic(group) => group.member_count(),
            Kind::Managed(group) => group.membership.members().len(),
        }
    }

    pub(crate) fn member_bytes(&self) -> usize {
        match &self.kind {
            Kind::Classic(group) => group.member_bytes(),
            Kind::Managed(group) => group.membership.memory_bytes(),
        }
    }

    pub(crate) fn listing(&self) -> GroupListing {
        let group_type = self.group_type();
        let (protocol_type, state) = match &self.kind {
            Kind::Classic(group) => (group.protocol_type(), group.state().into()),
            Kind::Managed(group) => (Some(group_type.name()), group.membership.state().into()),
        };
        GroupListing {
            group_id: self.id.clone(),
            protocol_type: protocol_type.unwrap_or_default().to_owned(),
            state,
            group_type,
            members: self.member_count(),
        }
    }

    /// Returns whether the group is being deleted.
    pub(crate) fn is_dead(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.state() == ClassicState::Dead,
            Kind::Managed(group) => group.is_dead,
        }
    }

    /// Returns whether the group has no members, and is neither rebalancing nor being deleted.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.kind {
            Kind::Classic(group) => group.state() == ClassicState::Empty,
            Kind::Managed(group) => !group.is_dead && group.membership.members().is_empty(),
        }
    }

    /// Returns whether the next member to join decides the group's type: the group has no members
    /// and is not a share group.
    pub(crate) fn can_change_type(&self) -> bool {
        self.member_count() == 0 && self.group_type() != GroupType::Share
    }

    /// Returns whether the group has no members, pending member ids or in-flight writes. A share
    /// group is never idle: it lasts until it is deleted.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_empty()
            && self.can_change_type()
            && !self
                .classic()
                .is_some_and(ClassicGroup::has_pending_members)
            && self.unwritten_keys().next().is_none()
            && self.pending_offsets.is_empty()
    }

    /// Returns whether the group ever formed a generation, committed or not.
    pub(crate) fn had_generation(&self) -> bool {
        self.classic()
            .is_none_or(|group| group.generation() != GenerationId::default())
    }

    /// Marks an empty group dead while its tombstones are being written.
    pub(crate) fn kill(&mut self, now: Now, out: &mut Outbox) {
        self.writes
            .abandon(&GroupError::CoordinatorNotAvailable, out);
        match &mut self.kind {
            Kind::Classic(group) => group.kill(now),
            Kind::Managed(group) => group.is_dead = true,
        }
    }

    /// Undoes [`Group::kill`] after writing the tombstones failed.
    pub(crate) fn revive(&mut self, now: Now) {
        match &mut self.kind {
            Kind::Classic(group) => group.set_state(now, ClassicState::Empty),
            Kind::Managed(group) => {
                group.is_dead = false;
                group.departed_at = now.monotonic;
                self.writes.add([MembershipKey::Header]);
            }
        }
    }

    /// Fails all waiting requests because this broker no longer coordinates the group.
    pub(crate) fn abandon(&mut self, error: &GroupError, out: &mut Outbox) {
        self.writes.abandon(error, out);
        if let Kind::Classic(group) = &mut self.kind {
            group.abandon(error, out);
        }
    }
}

impl Kind {
    fn classic(group: ClassicGroup) -> Kind {
        Kind::Classic(Box::new(group))
    }

    fn managed(now: Now, membership: Membership, classic_generation: GenerationId) -> Kind {
        Kind::Managed(Box::new(ManagedGroup {
            membership,
            departed_at: now.monotonic,
            is_dead: false,
            classic_generation,
        }))
    }
}

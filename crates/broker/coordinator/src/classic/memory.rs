//! Estimates the memory of a classic group's members, and how much a request would add to it
//! (guarantee `tenant-fairness`).

use crate::{
    JoinRequest, Protocol, SyncRequest,
    memory::{entry, heap},
};

use super::{ClassicGroup, member::Member};

/// Subscriptions and assignments count as at least this much, so that a tenant at its limit can
/// still rebalance when they change a little.
const METADATA_BYTES_MIN: usize = 512;
/// The fixed memory of a classic group's maps: the first B-tree node of each.
const MAPS_BYTES: usize = 4 << 10;
/// The length that the coordinator appends to a client id or instance id to form a member id.
const ID_SUFFIX_BYTES: usize = 37;

/// Estimates a member's memory. Its data counts twice, because the committed record holds a copy.
/// Its id counts more often, because it is also a key in three maps.
fn member_bytes(id_bytes: usize, client_id: &str, protocols: &[Protocol]) -> usize {
    let protocols = protocols.iter().map(|protocol| {
        size_of::<Protocol>() + heap(protocol.name.len()) + heap(protocol.metadata.len())
    });
    entry::<(String, Member)>()
        + 8 * heap(id_bytes)
        + 2 * (heap(client_id.len()) + protocols.sum::<usize>().max(METADATA_BYTES_MIN))
}

fn assignment_bytes(len: usize) -> usize {
    2 * heap(len).max(METADATA_BYTES_MIN)
}

fn pending_id_bytes(id_bytes: usize) -> usize {
    entry::<(String, u64)>() + heap(id_bytes)
}

impl Member {
    fn memory_bytes(&self) -> usize {
        member_bytes(self.member_id.len(), &self.client_id, &self.protocols)
    }
}

impl ClassicGroup {
    /// Returns the estimated memory of the members in bytes. Takes time linear in their number.
    pub(crate) fn member_bytes(&self) -> usize {
        let assigned = |member: &Member| {
            let next = self.assigning.as_ref();
            let next = next.and_then(|all| all.get(&member.member_id));
            assignment_bytes(
                member
                    .assignment
                    .len()
                    .max(next.map_or(0, |assignment| assignment.len())),
            )
        };
        let members = self.members.values();
        let members = members.map(|member| member.memory_bytes() + assigned(member));
        let pending = self.pending_members.keys();
        match members
            .chain(pending.map(|id| pending_id_bytes(id.len())))
            .sum::<usize>()
        {
            0 => 0,
            bytes => MAPS_BYTES + bytes,
        }
    }

    /// Returns the bytes that a JoinGroup request would add to `group`, or to a new group if that
    /// is `None`.
    pub(crate) fn join_growth(group: Option<&ClassicGroup>, request: &JoinRequest) -> usize {
        let instance = request.group_instance_id.as_ref();
        let known = group.and_then(|group| {
            let by_instance = || group.static_members.get(instance?);
            let member_id = request.member_id.as_ref().or_else(by_instance)?;
            group.members.get(member_id)
        });
        let id_bytes = match &request.member_id {
            Some(member_id) => member_id.len(),
            None => instance.unwrap_or(&request.client_id).len() + ID_SUFFIX_BYTES,
        };
        let bytes = member_bytes(id_bytes, &request.client_id, &request.protocols);
        let is_first = group.is_none_or(|group| group.members.is_empty());
        match known {
            Some(member) => bytes.saturating_sub(member.memory_bytes()),
            None => bytes + assignment_bytes(0) + usize::from(is_first) * MAPS_BYTES,
        }
    }

    /// Returns the bytes that the assignments of a SyncGroup request would add.
    pub(crate) fn sync_growth(&self, request: &SyncRequest) -> usize {
        let given = request.assignments.iter().filter_map(|(member_id, next)| {
            let old = self.members.get(member_id)?.assignment.len();
            Some(assignment_bytes(next.len()).saturating_sub(assignment_bytes(old)))
        });
        given.sum()
    }
}

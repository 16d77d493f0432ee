//! Estimates the memory of a group's members, assignments and topology (guarantee
//! `tenant-fairness`).

use crate::{
    GroupError,
    memory::{Allowance, entry, heap, names, tree},
};

use super::{Member, Membership, Profile};

/// The memory per partition or task. Each is held five times: in the target assignment, the current
/// assignment, the unreported set, the locks and a committed record.
const UNIT_BYTES: usize = 288;
/// The fixed memory of the maps of a group with members: the first B-tree node of each.
const MAPS_BYTES: usize = 8 << 10;
/// The fixed memory of a member: the first B-tree nodes of its assignments, and its entries in the
/// committed state.
const MEMBER_BYTES: usize = entry::<(String, Member)>() + 1_800;

/// Returns the memory of a member without its assignment. Its strings count twice, because the
/// committed record holds a copy.
pub(super) fn member_bytes(member_id: &str, profile: &Profile) -> usize {
    let protocols = profile
        .classic
        .iter()
        .flat_map(|classic| &classic.protocols);
    let tags = profile.client_tags.iter();
    let texts = [
        profile.instance_id.as_deref(),
        profile.instance_id.as_deref(),
        profile.process_id.as_deref(),
        profile.rack_id.as_deref(),
        profile
            .endpoint
            .as_ref()
            .map(|endpoint| endpoint.host.as_str()),
        Some(profile.client_id.as_str()),
        Some(profile.regex.as_str()),
    ];
    let texts = texts.into_iter().flatten().map(|text| heap(text.len()));
    let protocols = protocols.map(|(name, metadata)| 64 + heap(name.len()) + heap(metadata.len()));
    let tags = tags.map(|(key, value)| heap(key.len()) + heap(value.len()));
    let declared = texts.chain(protocols).chain(tags).sum::<usize>()
        + tree::<(String, String)>(profile.client_tags.len())
        + names(profile.topics.iter())
        + names(profile.matches.iter());
    MEMBER_BYTES + 4 * heap(member_id.len()) + 2 * declared.max(512)
}

impl Membership {
    /// Returns the estimated memory of the members and their assignments, in constant time.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes_with(self.members.len(), self.member_bytes, self.target_units)
    }

    /// Returns the group's memory if it had `members` members that take `member_bytes`, and
    /// `targets` assigned partitions or tasks. Each member has two records with the group id as
    /// key.
    pub(super) fn bytes_with(&self, members: usize, member_bytes: usize, targets: usize) -> usize {
        let streams = self.streams.topology_bytes + self.streams.description_bytes;
        if members == 0 {
            return streams;
        }
        let units = targets.max(self.unit_locks.len());
        let keys = 2 * members * self.group_id_bytes;
        MAPS_BYTES + streams + self.streams.input_bytes + member_bytes + keys + units * UNIT_BYTES
    }

    /// Sets the memory limit for the request that is about to be served.
    pub(crate) fn allow(&mut self, allowance: Allowance) {
        self.allowance = Some(allowance);
    }

    /// Fails if growing the group to `bytes` would exceed its owner's share of memory.
    pub(super) fn check_memory(&self, bytes: usize) -> Result<(), GroupError> {
        match &self.allowance {
            Some(allowance) if bytes > self.memory_bytes() => Ok(allowance.check(bytes)?),
            Some(_) | None => Ok(()),
        }
    }

    /// Fails if target assignments with this many partitions or tasks would exceed the memory
    /// limit.
    pub(super) fn check_units(&self, units: usize) -> Result<(), GroupError> {
        self.check_memory(self.bytes_with(self.members.len(), self.member_bytes, units))
    }
}

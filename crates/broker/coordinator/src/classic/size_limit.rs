//! Size limits for group members. A group is stored as one record, which must fit in one batch.

use crate::{GroupError, GroupRules, JoinRequest, Protocol};

use super::{ClassicGroup, Step, member::Member};

/// Allowance for a group record's fixed fields and for the batch framing.
const GROUP_OVERHEAD_BYTES: usize = 256;
/// Allowance for a member's fixed fields in the group record.
const MEMBER_OVERHEAD_BYTES: usize = 24;

/// Maximum length of a client id or instance id. A member id adds 37 bytes to it and must fit in a
/// 32,767-byte string.
const NAME_BYTES_MAX: usize = 32_000;

/// Checks that a joining member's ids and metadata can be stored. One protocol may use at most half
/// of the group record, leaving space for other members and assignments.
pub(crate) fn check_size(rules: &GroupRules, request: &JoinRequest) -> Result<(), GroupError> {
    let instance = request.group_instance_id.as_ref().map_or(0, String::len);
    if request.client_id.len().max(instance) > NAME_BYTES_MAX {
        return Err(GroupError::RecordTooLarge);
    }
    let sizes = request.protocols.iter().map(memory_bytes);
    let largest = sizes.clone().max().unwrap_or(0);
    let all = sizes.fold(0, usize::saturating_add);
    if largest > rules.group_bytes_max / 2 || all > rules.group_bytes_max {
        return Err(GroupError::RecordTooLarge);
    }
    Ok(())
}

/// Returns a protocol's size in memory, which is non-zero even if its name and metadata are empty.
fn memory_bytes(protocol: &Protocol) -> usize {
    size_of::<Protocol>() + protocol.name.len() + protocol.metadata.len()
}

impl ClassicGroup {
    /// Evicts the members that do not fit in the group record, keeping those that joined first.
    /// Assignment sizes are estimated from the previous generation. Without this, one extra member
    /// would block the whole group's rebalance.
    pub(super) fn evict_members_over_size_limit(&mut self, step: &mut Step<'_>) {
        let protocol = self.select_protocol().unwrap_or_default();
        let names = [
            Some(step.group_id),
            self.protocol_type.as_deref(),
            Some(&protocol),
        ];
        let names: usize = names.into_iter().flatten().map(str::len).sum();
        let mut taken = GROUP_OVERHEAD_BYTES + names;
        let mut by_age: Vec<&Member> = self.members.values().collect();
        by_age.sort_unstable_by_key(|member| member.join_order);
        let mut evicted = Vec::new();
        for member in by_age {
            let size = stored_bytes(member, &protocol);
            if taken + size > step.rules.group_bytes_max {
                evicted.push(member.member_id.clone());
            } else {
                taken += size;
            }
        }
        for member_id in evicted {
            if let Some(member) = self.members.get_mut(&member_id) {
                member.fail(&GroupError::GroupMaxSizeReached, step.out);
            }
            self.remove_member(&member_id, step.out);
        }
    }
}

fn stored_bytes(member: &Member, protocol: &str) -> usize {
    let instance = member.group_instance_id.as_ref().map_or(0, String::len);
    let names = member.member_id.len() + member.client_id.len() + member.client_host.len();
    let assignment = member
        .assignment
        .len()
        .max(member.rejected_assignment_bytes);
    let given = member.metadata(protocol).len() + assignment;
    MEMBER_OVERHEAD_BYTES + instance + names + given
}

//! Reports rebalances and offset resets for the history of events.

use ottla_types::PartitionIndex;

use crate::{
    CommitKind, CommitRequest, GroupChange, Notice, Now, OffsetsRecord, OldOffset, group::Group,
};

use super::Coordinator;

/// Commits from a non-member that are closer together than this are taken to come from a consumer
/// with manual assignment, not from an offset reset. Also the minimum time between two reports of a
/// member that rewinds.
const RESET_PAUSE_MS: u64 = 60_000;
/// The maximum number of old offsets in the notice of a reset. An event has room for fewer.
const OLD_OFFSETS_MAX: usize = 256;

impl Coordinator {
    /// Removes and returns the notices since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        let mut notices = std::mem::take(&mut self.outbox.notices);
        for (group_id, rebalance) in std::mem::take(&mut self.outbox.rebalances) {
            notices.push(Notice {
                tenant: self.owner(&group_id).clone(),
                group_id,
                change: GroupChange::Rebalance(rebalance),
            });
        }
        notices
    }

    /// Returns the event to report if a commit resets or rewinds offsets.
    ///
    /// An offset reset is the same request as the commit of a consumer with manual assignment. It
    /// counts as a reset if it moves an offset back, or is an isolated commit to a group that has
    /// had members. A member's commit moves an offset back after a seek, or if it arrives late.
    pub(super) fn reset_notice(
        &mut self,
        now: Now,
        request: &CommitRequest,
        kind: CommitKind,
        records: &[OffsetsRecord],
    ) -> Option<Notice> {
        if kind != CommitKind::Plain {
            return None;
        }

        let group_id = &request.group_id;
        let stored = self.committed.group(group_id);
        let old_offset = |group: &Group, topic: &str, partition: PartitionIndex| {
            let pending = group.pending_offset(topic, partition);
            pending.or_else(|| Some(stored?.offset(topic, partition)?.offset))
        };
        let group = self.groups.get(group_id)?;
        let rewinds = |record: &OffsetsRecord| match record {
            OffsetsRecord::Offset {
                topic,
                partition,
                value: Some(new),
                ..
            } => old_offset(group, topic, *partition).is_some_and(|old| new.offset < old),
            _ => false,
        };
        let rewound = records.iter().filter(|record| rewinds(record)).count();
        let change = if request.generation.is_some() {
            if rewound == 0 {
                return None;
            }
            // Rate-limit the event, or a consumer that seeks back for each retry would flood the
            // history.
            let reported_at = &mut self.groups.get_mut(&request.group_id)?.rewind_reported_at;
            if reported_at.is_some_and(|at| now.monotonic.ms_since(at) < RESET_PAUSE_MS) {
                return None;
            }
            *reported_at = Some(now.monotonic);
            GroupChange::OffsetsRewound(rewound)
        } else {
            let group = self.groups.get_mut(&request.group_id)?;
            let last = group.outside_commit_at.replace(now.monotonic);
            let is_isolated = last.is_none_or(|at| now.monotonic.ms_since(at) >= RESET_PAUSE_MS);
            let is_reset = (is_isolated && group.had_generation()) || rewound > 0;
            if !is_reset {
                return None;
            }
            let old = records.iter().filter_map(|record| match record {
                OffsetsRecord::Offset {
                    topic, partition, ..
                } => Some(OldOffset {
                    topic: topic.clone(),
                    partition: *partition,
                    offset: old_offset(group, topic, *partition),
                }),
                _ => None,
            });
            GroupChange::OffsetsReset {
                count: records.len(),
                old: old.take(OLD_OFFSETS_MAX).collect(),
            }
        };
        Some(Notice {
            tenant: self.accounts.caller.clone()?,
            group_id: request.group_id.clone(),
            change,
        })
    }
}

//! Tracks offset commits whose write failed with an unknown outcome.
//!
//! Such a record may be in the log and become committed later. Its outcome is known as soon as any
//! later write is committed.

use std::collections::BTreeMap;

use ottla_types::PartitionIndex;

use crate::PersistToken;

/// The partitions with an in-doubt offset commit, by group, each with the token of its latest
/// failed write.
#[derive(Debug, Default)]
pub(super) struct InDoubtCommits(
    BTreeMap<String, BTreeMap<(String, PartitionIndex), PersistToken>>,
);

impl InDoubtCommits {
    pub(super) fn add(
        &mut self,
        token: PersistToken,
        group_id: &str,
        offsets: impl Iterator<Item = (String, PartitionIndex)>,
    ) {
        let group = self.0.entry(group_id.to_owned()).or_default();
        group.extend(offsets.map(|offset| (offset, token)));
    }

    /// Clears the in-doubt commits that were written before the given committed write.
    pub(super) fn resolve_before(&mut self, stored: PersistToken) {
        self.0.retain(|_, offsets| {
            offsets.retain(|_, token| *token > stored);
            !offsets.is_empty()
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_group(&self, group_id: &str) -> bool {
        self.0.contains_key(group_id)
    }

    pub(super) fn partitions_of(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = &(String, PartitionIndex)> {
        self.0.get(group_id).into_iter().flat_map(BTreeMap::keys)
    }
}

//! Bounds the member ids that were issued but not yet used to join (KIP-394).
//!
//! Any client can request ids, and each may create a group. The oldest ids are evicted first; a
//! client that joins with an evicted id gets `UNKNOWN_MEMBER_ID` and starts again.

use std::collections::VecDeque;

/// Maximum number of pending member ids, far above any legitimate number.
const COUNT_MAX: usize = 10_000;
/// Maximum total size of pending group and member ids, whose length the client controls.
const BYTES_MAX: usize = 4 << 20;

/// Issued (group id, member id) pairs, oldest first. Some may already be used or expired.
#[derive(Debug, Default)]
pub(super) struct PendingIds {
    ids: VecDeque<(String, String)>,
    bytes: usize,
}

impl PendingIds {
    pub(super) fn push(&mut self, group_id: String, member_id: String) {
        self.bytes += group_id.len() + member_id.len();
        self.ids.push_back((group_id, member_id));
    }

    pub(super) fn oldest(&self) -> Option<&(String, String)> {
        self.ids.front()
    }

    pub(super) fn pop_oldest(&mut self) -> Option<(String, String)> {
        let (group_id, member_id) = self.ids.pop_front()?;
        self.bytes -= group_id.len() + member_id.len();
        Some((group_id, member_id))
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.ids.len() > COUNT_MAX || self.bytes > BYTES_MAX
    }
}

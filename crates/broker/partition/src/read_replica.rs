//! Tracks which followers serve consumers (KIP-392,
//! docs/internals/replication.md#fetching-from-followers).
//!
//! Each follower decides whether it can serve consumers, and sends this *offer* to its leader with
//! every acknowledgement. The leader redirects consumers only to followers that have made an offer.
//!
//! # Invariant
//! A follower serves consumers only while its leader has confirmed that their logs match (guarantee
//! `only-committed-reads`).

use std::sync::Arc;

use ottla_types::{BrokerId, Offset};

use crate::{context::Context, view::ReadReplicas};

/// The offers to serve consumers, for the next published view. A follower has its own offer, and a
/// leader has those of its followers.
#[derive(Default)]
pub(crate) struct Offers(ReadReplicas);

impl Offers {
    pub(crate) fn view(&self) -> &ReadReplicas {
        &self.0
    }

    /// Updates this follower's offer to serve consumers. `is_healthy` is set if its log has no
    /// known corruption and its disk is not demoted. Returns whether the offer has changed.
    #[must_use]
    pub(crate) fn update_own(&mut self, cx: Context<'_>, is_healthy: bool) -> bool {
        let serves_from = offer(cx, is_healthy);
        std::mem::replace(&mut self.0.serves_from, serves_from) != serves_from
    }

    /// Updates the leader's list of the followers that offer to serve consumers. Returns whether
    /// the list has changed.
    #[must_use]
    pub(crate) fn update_followers<I>(&mut self, offers: impl Fn() -> I) -> bool
    where
        I: Iterator<Item = (BrokerId, Offset)>,
    {
        let is_changed = !offers().eq(self.0.offers().iter().copied());
        if is_changed {
            self.0.offers = Some(Arc::from_iter(offers()));
        }
        is_changed
    }
}

/// Returns the first offset that this follower serves to consumers. Returns `None` if it should
/// serve none, for example because it is out of sync and might not receive new records.
fn offer(cx: Context<'_>, is_healthy: bool) -> Option<Offset> {
    let is_current = cx.metadata.may_serve && cx.replica.follower()?.is_accepted();
    // Without its producer state, a log cannot compute the last stable offset for `read_committed`.
    let is_healthy = is_healthy && cx.log.get().is_none_or(|log| log.has_producer_state());
    (is_current && is_healthy).then(|| cx.replica.offsets().log_start_offset)
}

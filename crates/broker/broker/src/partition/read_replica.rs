//! Tracks which followers serve consumers (KIP-392, ADR 46).
//!
//! A follower decides for itself, and sends that offer to its leader with each acknowledgement. The
//! leader redirects consumers only to followers that have made one.
//!
//! # Invariant
//! A follower serves consumers only while its leader has confirmed that their logs match (guarantee
//! `only-committed-reads`).

use std::sync::Arc;

use ottla_types::{BrokerId, Offset};

use super::context::Context;
use crate::view::ReadReplicas;

/// This follower's offer, or this leader's list of offers, for the next view.
#[derive(Default)]
pub(super) struct Offers(ReadReplicas);

impl Offers {
    pub(super) fn view(&self) -> &ReadReplicas {
        &self.0
    }

    /// Updates this follower's offer. `is_healthy` is set if it has no known damage and no demoted
    /// disk. Returns whether the offer has changed.
    #[must_use]
    pub(super) fn update_own(&mut self, cx: Context<'_>, is_healthy: bool) -> bool {
        let serves_from = offer(cx, is_healthy);
        std::mem::replace(&mut self.0.serves_from, serves_from) != serves_from
    }

    /// Updates this leader's list of its followers' offers. Returns whether it has changed.
    #[must_use]
    pub(super) fn update_followers<I>(&mut self, offers: impl Fn() -> I) -> bool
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

/// Returns the first offset that this replica serves as a follower, or `None` if consumers might
/// wait in vain here.
fn offer(cx: Context<'_>, is_healthy: bool) -> Option<Offset> {
    let is_current = cx.metadata.may_serve && cx.replica.follower()?.is_accepted();
    // Without its producer state, a log has no stable records for `read_committed`.
    let is_healthy = is_healthy && cx.log.get().is_none_or(|log| log.has_producer_state());
    (is_current && is_healthy).then(|| cx.replica.marks().log_start_offset)
}

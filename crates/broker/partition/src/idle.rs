//! Decides how often a partition needs timer ticks: always, once a second, or never
//! (docs/internals/storage.md#idle-partitions).

use ottla_replication::Replica;

use crate::{log::LocalLog, policy::Policy};

/// How often a partition gets a timer tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// The partition had pending work after its last round, and gets every tick.
    Busy,
    /// The partition gets a tick once a second.
    Idle,
    /// The partition gets no ticks until an input wakes it.
    Asleep,
}

impl Activity {
    /// Returns the activity at the end of a round. `has_work` is set if a request, a retry or a
    /// timer is pending.
    pub(crate) fn after_round(has_work: bool, replica: &Replica) -> Activity {
        let is_behind = replica.leader().is_some()
            && replica.high_watermark() < replica.offsets().log_end_offset;
        if has_work || is_behind {
            Activity::Busy
        } else {
            Activity::Idle
        }
    }

    /// Returns whether the partition needs no tick until its next input.
    pub(crate) fn may_sleep(self, log: &LocalLog, replica: &Replica, policy: &Policy) -> bool {
        let is_settled = replica.leader().is_none_or(|leader| {
            leader.is_isr_caught_up()
                && (log.is_unwritten() || policy.owed_markers.decided.is_empty())
        });
        let has_floor = log.get().is_some_and(|log| log.has_recovery_floor());
        self == Activity::Idle && is_settled && !has_floor
    }
}

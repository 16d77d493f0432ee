//! A state machine together with its position in the log.
//!
//! The position advances only over committed records, in log order.

use ottla_broker::ReplicaStatus;
use ottla_coordinator::Now;
use ottla_types::{MonotonicMs, Offset};

use crate::{
    checkpoint::{Checkpoint, CheckpointBuilder},
    machine::StateMachine,
    replay_read::{DecodedBatch, Position},
};

use super::Env;

/// The state derived from one partition's log. A reload replaces it as a whole.
pub(crate) struct ReplayedState<S> {
    pub(crate) machine: S,
    /// The replay position; `None` until the checkpoint file has been read.
    pub(crate) position: Option<Position>,
    /// False after a checkpoint was restored, until a log read shows that the log has not diverged
    /// from the checkpoint.
    matches_log: bool,
    /// The offset below which compaction had removed tombstones when the replay from the log start
    /// began. Zero if the replay began at a checkpoint.
    purged_offset: Offset,
    pub(crate) checkpoint_builder: Option<CheckpointBuilder>,
    pub(crate) checkpoint_offset: Offset,
    /// The earliest time for the next checkpoint.
    pub(crate) checkpoint_after: MonotonicMs,
}

impl<S: StateMachine> ReplayedState<S> {
    pub(crate) fn new(env: &Env<S>) -> ReplayedState<S> {
        ReplayedState {
            machine: S::new(&env.machine_config, env.budget.clone()),
            position: None,
            matches_log: false,
            purged_offset: Offset::ZERO,
            checkpoint_builder: None,
            checkpoint_offset: Offset::ZERO,
            checkpoint_after: MonotonicMs(0),
        }
    }

    /// Starts the replay from the checkpoint if that lies within the log, else from the log start.
    pub(crate) fn restore(
        &mut self,
        now: Now,
        status: &ReplicaStatus,
        checkpoint: Option<Checkpoint<S::Record>>,
    ) {
        let usable = status.log_start_offset.max(status.purged_offset)..=status.log_end_offset;
        let position = match checkpoint.filter(|found| usable.contains(&found.position.offset)) {
            Some(Checkpoint { position, entries }) => {
                for entry in entries {
                    self.machine.apply(now, entry);
                }
                position
            }
            None => {
                self.purged_offset = status.purged_offset;
                self.matches_log = true;
                Position {
                    offset: status.log_start_offset,
                    epoch: None,
                }
            }
        };
        self.position = Some(position);
        self.checkpoint_offset = position.offset;
    }

    /// Applies batches that continue the replayed log, skipping those already applied.
    pub(crate) fn replay(
        &mut self,
        now: Now,
        batches: impl IntoIterator<Item = DecodedBatch<S::Record>>,
    ) {
        let Some(position) = &mut self.position else {
            return;
        };
        self.matches_log = true;
        for batch in batches {
            if batch.end.offset > position.offset {
                for entry in batch.entries {
                    self.machine.apply(now, entry);
                }
                *position = batch.end;
            }
        }
    }

    /// Returns the next offset to apply.
    pub(crate) fn offset(&self) -> Offset {
        self.position
            .map_or(Offset::ZERO, |position| position.offset)
    }

    /// Returns whether all records of earlier leader epochs are committed, and all committed
    /// records are applied (guarantee `committed-offsets-survive`). A state that is ahead of the log
    /// has records that an unclean election has removed, so the next read discards it.
    pub(crate) fn is_loaded(&self, status: &ReplicaStatus) -> bool {
        let committed = status.high_watermark;
        self.matches_log
            && status
                .epoch_start_offset
                .is_some_and(|start| committed >= start)
            && (committed..=status.log_end_offset).contains(&self.offset())
    }

    /// Returns whether compaction may have removed tombstones that were not applied yet. Continuing
    /// the replay could then keep deleted state.
    pub(crate) fn may_miss_tombstones(&self, status: &ReplicaStatus) -> bool {
        status.purged_offset != self.purged_offset && self.offset() < status.purged_offset
    }

    /// Returns the number of records applied since the latest checkpoint.
    pub(crate) fn since_checkpoint(&self) -> i64 {
        self.offset().since(self.checkpoint_offset)
    }
}

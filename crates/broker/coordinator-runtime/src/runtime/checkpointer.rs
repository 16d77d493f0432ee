//! Schedules checkpoints: one at a time, the partition with the most new records first.

use std::collections::BTreeMap;

use tracing::warn;

use ottla_types::{MonotonicMs, PartitionId};

use crate::{
    checkpoint::{CheckpointBuilder, DiskJob},
    machine::StateMachine,
    partition::{Env, Partition},
    work::Work,
};

#[derive(Clone, Copy)]
pub(super) enum Checkpointer {
    /// No checkpoint is due before this time.
    Idle(MonotonicMs),
    Encoding(PartitionId),
    /// The driver is writing a checkpoint file.
    Writing,
}

impl Checkpointer {
    pub(super) fn next_deadline(self, now: MonotonicMs) -> Option<MonotonicMs> {
        match self {
            Checkpointer::Idle(until) => Some(until),
            Checkpointer::Encoding(_) => Some(now),
            Checkpointer::Writing => None,
        }
    }

    /// Starts a checkpoint if one is due, and encodes one slice of the checkpoint in progress.
    pub(super) fn advance<S: StateMachine>(
        &mut self,
        env: &mut Env<S>,
        partitions: &mut BTreeMap<PartitionId, Partition<S>>,
    ) {
        let now = env.now.monotonic;
        if matches!(*self, Checkpointer::Idle(until) if until <= now) {
            let due = partitions
                .values_mut()
                .filter(|partition| partition.state.checkpoint_after <= now)
                .max_by_key(|partition| partition.state.since_checkpoint());
            let idle = Checkpointer::Idle(now.plus_ms(env.config.checkpoint_interval_ms));
            *self = due
                .and_then(|partition| begin(env, partition))
                .map_or(idle, Checkpointer::Encoding);
        }
        let Checkpointer::Encoding(id) = *self else {
            return;
        };
        *self = Checkpointer::Idle(now);
        if let Some(partition) = partitions.get_mut(&id) {
            if let Some(job) = encode_slice(partition) {
                env.work.push(Work::Disk(job));
                *self = Checkpointer::Writing;
            } else if partition.state.checkpoint_builder.is_some() {
                *self = Checkpointer::Encoding(id);
            }
        }
    }
}

/// Encodes a whole checkpoint at shutdown, if one is in progress or enough records are new.
pub(super) fn final_checkpoint<S: StateMachine>(
    env: &Env<S>,
    partition: &mut Partition<S>,
) -> Option<DiskJob> {
    begin(env, partition);
    let mut job = None;
    while partition.state.checkpoint_builder.is_some() {
        job = encode_slice(partition);
    }
    job
}

/// Starts a checkpoint if the partition has enough new records, and returns the partition's id.
fn begin<S: StateMachine>(env: &Env<S>, partition: &mut Partition<S>) -> Option<PartitionId> {
    let state = &mut partition.state;
    if state.since_checkpoint() < env.config.checkpoint_records_min {
        return None;
    }
    state.checkpoint_builder = Some(CheckpointBuilder::begin(
        partition.id,
        state.position?,
        &state.machine,
    )?);
    state.checkpoint_offset = state.offset();
    state.checkpoint_after = env.now.monotonic.plus_ms(env.config.checkpoint_interval_ms);
    Some(partition.id)
}

/// Encodes the next slice of a checkpoint, and returns the job that writes it once it is complete.
fn encode_slice<S: StateMachine>(partition: &mut Partition<S>) -> Option<DiskJob> {
    let mut checkpoint_builder = partition.state.checkpoint_builder.take()?;
    match checkpoint_builder.add(&partition.state.machine) {
        Some(true) => return Some(DiskJob::write(partition.id, checkpoint_builder)),
        Some(false) => partition.state.checkpoint_builder = Some(checkpoint_builder),
        None => warn!(partition = %partition.id, "coordinator state is too large to checkpoint"),
    }
    None
}
